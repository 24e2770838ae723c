import { Backoff } from '../../common/time/backoff.js';
import type { PushReport } from '../../protocol/messages.js';
import { isPadded, REPORTED_ERROR_LENGTH_MAX } from '../../protocol/queues/push.js';
import type { WebhookReply } from './webhook_reply.js';

/** After this many consecutive failures of more than one message, the receiver counts as down. */
const DOWN_AFTER_FAILURES = 10;
/** These statuses blame the message. Others, such as 401, 404 and 429, usually apply to every request. */
const REJECTIONS: ReadonlySet<number> = new Set([400, 409, 413, 415, 422]);
const PROBE_BACKOFF = { first_ms: 500, longest_ms: 20_000 };

/** Tells a receiver that is down from messages that fail, and says when to probe the receiver. */
export class ReceiverHealth {
  /** When the next probe is due, on the monotonic clock. */
  probe_ms = 0;
  readonly #backoff = new Backoff(PROBE_BACKOFF);
  #failures = 0;
  /** The failures since the receiver last acknowledged or rejected a message. */
  #outage_failures = 0;
  #last_failed_id = '';
  #have_several_failed = false;
  #last_success_ms = 0;
  #last_failure_ms = 0;
  #last_error = '';

  readonly #warning: string;

  /** `secret` is the one that signs the requests. */
  constructor(secret = '') {
    this.#warning = isPadded(secret) ? '' : 'warning: bad secret padding';
  }

  get is_down(): boolean {
    return this.#outage_failures >= DOWN_AFTER_FAILURES && this.#have_several_failed;
  }

  succeeded(now_ms: number): void {
    this.#failures = 0;
    this.#last_success_ms = now_ms;
    this.#endOutage();
  }

  /** Records a failed request. `is_probe` tells a probe from a request that began before the receiver counted as down. */
  failed(
    message_id: string,
    { status, summary }: Pick<WebhookReply, 'status' | 'summary'>,
    is_probe: boolean,
    now_ms: number,
  ): void {
    this.#failures += 1;
    this.#last_failure_ms = now_ms;
    this.#last_error = summary.slice(0, REPORTED_ERROR_LENGTH_MAX).replace(/[^ -~]/g, '?');
    if (REJECTIONS.has(status)) {
      this.#endOutage();
      return;
    }
    const was_down = this.is_down;
    this.#have_several_failed ||= this.#outage_failures > 0 && message_id !== this.#last_failed_id;
    this.#outage_failures += 1;
    this.#last_failed_id = message_id;
    if (this.is_down && (is_probe || !was_down)) this.probe_ms = performance.now() + this.#backoff.next();
  }

  report(): Omit<PushReport, 'queue_uid' | 'group_id' | 'revision'> {
    return {
      is_down: this.is_down,
      consecutive_failures: this.#failures,
      last_success_ms: this.#last_success_ms,
      last_failure_ms: this.#last_failure_ms,
      last_error: [this.#warning, this.#last_error].filter(Boolean).join('; ').slice(0, REPORTED_ERROR_LENGTH_MAX),
    };
  }

  #endOutage(): void {
    this.#outage_failures = 0;
    this.#have_several_failed = false;
    this.#backoff.reset();
  }
}
