/** The reports of relays on the catalog's master. Only a relay's id, its name and a coarse time are replicated. */

import { RELAY_ID_PATTERN, RELAYS_MAX, REPORT_LIMITS } from '../../../../common/queue_api/restore_hold.js';
import { PhxError } from '../../../../errors.js';
import type { Init, RelayCommand, RelayEntry, RelayReport, RelayRequest } from '../../../../protocol/messages.js';
import { checkArgument, QueueError } from '../../../../protocol/queues/errors.js';
import { CATALOG_GROUP } from '../../../cluster/catalog/state/feature.js';
import { admit } from '../../../host/changes/change_admission.js';
import type { QueueContext } from '../../../host/context.js';
import type { Handlers } from '../../../host/handlers.js';
import { BackgroundTasks } from '../../../host/upkeep/background.js';
import { encodeRelayCommand, type RelayTable } from '../state/relay_table.js';

/** The replicated time of a relay is renewed this often. */
export const RELAY_RENEWAL_MS = 3_600_000;
/** A relay that has been silent for this long is forgotten. */
export const RELAY_EXPIRY_MS = 7 * 24 * 3_600_000;
const RELAY_ID = new RegExp(RELAY_ID_PATTERN);

/** The RPC methods of relays. */
export type RelayMethod = 'ReportRelay' | 'ListRelays' | 'ForgetRelay';

/** Serves the RPC methods of relays, and expires the silent ones. */
export class RelayReports {
  readonly handlers: Pick<Handlers, RelayMethod> = {
    ReportRelay: (_target, request) => this.#report(request).then(() => ({})),
    ListRelays: () => {
      this.#context.checkMaster(CATALOG_GROUP);
      return { relays: Array.from(this.#table.values(), (relay) => this.#latest.get(relay.id) ?? relay) };
    },
    ForgetRelay: async (_target, { id, change }) => {
      this.#context.checkMaster(CATALOG_GROUP);
      // A late request is refused. A timely repetition needs no record, because a running relay reports again.
      admit(this.#context, CATALOG_GROUP, { stamp: change, name: `ForgetRelay ${id}` });
      if (this.#table.has(id)) await this.#propose({ forget: id });
      return {};
    },
  };
  readonly #context: QueueContext;
  readonly #tasks: BackgroundTasks;
  /** The last report of each relay of the table, since this replica has become the master. */
  readonly #latest = new Map<string, RelayEntry>();

  constructor(context: QueueContext) {
    this.#context = context;
    this.#tasks = new BackgroundTasks(context, 'cannot forget the silent relays; will retry');
  }

  /** Call it once per sweep, on every replica. */
  sweep(): void {
    const { environment, hasSpace } = this.#context.options;
    if (!this.#context.leads(CATALOG_GROUP)) {
      this.#latest.clear();
      return;
    }
    for (const id of this.#latest.keys()) if (!this.#table.has(id)) this.#latest.delete(id);
    const [silent_longest] = this.#table.values();
    if (silent_longest === undefined || this.#context.hasRestoreHold(CATALOG_GROUP)) return;
    const expire_before_ms = Math.floor(environment.wall_ms()) - RELAY_EXPIRY_MS;
    if (silent_longest.seen_ms < expire_before_ms && hasSpace(CATALOG_GROUP))
      this.#tasks.start('', () => this.#propose({ expire_before_ms }));
  }

  get #table(): RelayTable {
    return this.#context.options.machine.features(CATALOG_GROUP).relays;
  }

  async #report({ id, report }: RelayRequest): Promise<void> {
    checkArgument(RELAY_ID.test(id) && report !== undefined && fitsLimits(report), 'the report is malformed');
    this.#context.checkMaster(CATALOG_GROUP);
    const entry = { id, name: report.name, seen_ms: Math.floor(this.#context.options.environment.wall_ms()) };
    const known = this.#table.get(id);
    if (known === undefined) await this.#add(entry);
    this.#latest.set(id, { ...entry, report });
    if (known === undefined || Math.abs(entry.seen_ms - known.seen_ms) < RELAY_RENEWAL_MS) return;
    // The report counts although a full disk refuses the renewal, which the next report repeats.
    await this.#propose({ put: entry }).catch((error: unknown) => {
      if (!(error instanceof PhxError)) throw error;
    });
  }

  async #add(entry: Omit<RelayEntry, 'report'>): Promise<void> {
    const has_restore_hold = this.#context.hasRestoreHold(CATALOG_GROUP);
    if (!has_restore_hold || this.#table.size < RELAYS_MAX) await this.#propose({ put: entry });
    if (!this.#table.has(entry.id))
      throw new QueueError('no_room', `the held cluster already waits for ${RELAYS_MAX} relays: forget some`);
  }

  async #propose(command: Init<RelayCommand>): Promise<void> {
    await this.#context.propose(CATALOG_GROUP, encodeRelayCommand(command));
  }
}

/** The HTTP API counts characters, each of which may take two places in a string. */
function fitsLimits({ name, state, incarnation, problems }: RelayReport): boolean {
  const fits = (text: string, limit: keyof typeof REPORT_LIMITS): boolean => text.length <= 2 * REPORT_LIMITS[limit];
  return (
    fits(name, 'name') &&
    fits(state, 'code') &&
    fits(incarnation, 'incarnation') &&
    problems.length <= REPORT_LIMITS.problems &&
    problems.every(({ queue, code, detail }) => fits(queue, 'queue') && fits(code, 'code') && fits(detail, 'detail'))
  );
}
