import type { LogFields, Logger } from '../../common/logger.js';
import { ThrottledLogger } from '../../common/throttled_logger.js';
import { isSecret } from '../../protocol/queues/keys.js';
import type { Problem } from '../api/problem.js';
import type { KeyCaller } from './caller.js';

const REFUSALS: readonly string[] = ['unauthorized', 'forbidden', 'rate_limited'];
/** How much of a text from the request a line repeats. */
const TEXT_LENGTH_MAX = 100;

/** Writes the lines with the message "audit". They never hold a body, a query or the Authorization header. */
export class AuditLog {
  readonly #logger: Logger;
  readonly #refusals: ThrottledLogger;
  readonly #isKnownSecret: (text: string) => boolean;

  constructor(logger: Logger, isKnownSecret: (text: string) => boolean) {
    this.#logger = logger;
    this.#refusals = new ThrottledLogger(logger);
    this.#isKnownSecret = isKnownSecret;
  }

  /** Records an administrative action, and its failure if it has failed. */
  acted(caller: KeyCaller, problem: Problem | null): void {
    const outcome = problem?.outcome_unknown ? 'unknown' : (problem?.code ?? 'ok');
    this.#logger.info(this.#fields(caller, outcome), 'audit');
  }

  /**
   * Records a problem if it is a refusal of the caller, and returns whether it is. Each key gets one line per second
   * and kind of refusal, and all unknown keys count as one.
   */
  refused(caller: KeyCaller, { code, detail }: Problem): boolean {
    if (!REFUSALS.includes(code)) return false;
    // The detail of a 403 repeats names from the request.
    const reason = code === 'unauthorized' ? detail : undefined;
    this.#refusals.warn(`${code} ${caller.key?.id}`, { ...this.#fields(caller, code), reason }, 'audit');
    return true;
  }

  #fields({ request, route, key, address, subject }: KeyCaller, outcome: string): LogFields {
    const params = Object.entries(Object(request.params)).map(([name, value]) => [name, this.#shown(String(value))]);
    const forwarded = request.headers['x-forwarded-for'];
    return {
      action: route?.name,
      ...Object.fromEntries(params),
      subject,
      outcome,
      key_id: key?.id,
      key_name: key?.name,
      address,
      forwarded_for: forwarded === undefined ? undefined : this.#shown(String(forwarded)),
    };
  }

  /** A user may paste a secret where a name belongs. */
  #shown(text: string): string {
    if (isSecret(text) && (text.startsWith('phx_') || this.#isKnownSecret(text))) return '[secret]';
    return text.slice(0, TEXT_LENGTH_MAX).replace(/[^ -~]/g, '?');
  }
}
