/** The client's side of the restore hold and of the relays' reports. */
import { hash } from 'node:crypto';
import { allEnded } from '../../../common/promises/all_ended.js';
import type {
  Init,
  JournalPlace,
  ListRestoredWorkflowsResponse,
  QueueTarget,
  RelayEntry,
  RelayReport,
  RestoreState,
} from '../../../protocol/messages.js';
import { QueueError } from '../../../protocol/queues/errors.js';
import type { CallOptions, QueueConnection } from '../connection/connection.js';

const INCARNATION_DIGITS = 16;
/** The most Paxos groups of a store whose restore holds are being ended at once. */
const RESUMED_AT_ONCE_MAX = 8;

/** The last restore of one store. */
export interface StoreRestore extends RestoreState {
  readonly store_id: number;
}

/** The last restores of all stores. */
export interface ClusterRestore {
  /** Changes with every restore or recovery of any store. */
  readonly incarnation: string;
  readonly stores_with_restore_hold: readonly StoreRestore[];
}

/** Shows and ends the restore hold, and passes on the reports of relays. */
export class RestoreClient {
  readonly #connection: QueueConnection;

  constructor(connection: QueueConnection) {
    this.#connection = connection;
  }

  /** Asks every store. Its Paxos group 0 answers for it, because that group's restore hold ends last. */
  async state(options: CallOptions = {}): Promise<ClusterRestore> {
    const ids = this.#connection.topology().stores.map(({ store_id }) => store_id);
    if (ids.length === 0) throw new QueueError('unavailable', 'the gateway knows no store yet');
    const stores = await allEnded(ids.sort((a, b) => a - b).map((id) => readRestore(this.#connection, id, options)));
    const restore_ids = stores.flatMap(({ restore_id }) => restore_id || []);
    return {
      incarnation: hash('sha256', restore_ids.join()).slice(0, INCARNATION_DIGITS),
      stores_with_restore_hold: stores.filter(({ is_held }) => is_held),
    };
  }

  /**
   * Ends the restore holds that `state` has found. After a failure, `state` still lists every store with a held group.
   */
  async resume({ stores_with_restore_hold }: ClusterRestore, options: CallOptions = {}): Promise<void> {
    for (const { store_id, restore_id, paxos_groups } of stores_with_restore_hold) {
      const end = async (paxos_group: number): Promise<void> => {
        const target = paxosGroupTarget(store_id, paxos_group);
        const { is_held } = await this.#connection.callAddress('EndRestoreHold', target, { restore_id }, options);
        if (is_held) throw new QueueError('unavailable', `store ${store_id} has been restored again meanwhile`);
      };
      const later_groups = Array.from({ length: paxos_groups - 1 }, (_, index) => index + 1);
      for (let at = 0; at < later_groups.length; at += RESUMED_AT_ONCE_MAX)
        await allEnded(later_groups.slice(at, at + RESUMED_AT_ONCE_MAX).map(end));
      await end(0);
    }
  }

  /**
   * Counts the workflows of the held stores that may have run in the lost time, and those that have only waited,
   * and lists the first `limit` of each. With `without_steps`, it does so for the messages that may have begun then.
   */
  async workflows(
    { stores_with_restore_hold }: ClusterRestore,
    { limit, without_steps }: { readonly limit: number; readonly without_steps?: boolean | undefined },
    options: CallOptions = {},
  ): Promise<Omit<ListRestoredWorkflowsResponse, 'next'>> {
    const found: Omit<ListRestoredWorkflowsResponse, 'next'> = {
      count: 0,
      workflows: [],
      waiting_count: 0,
      waiting: [],
    };
    for (const { store_id, paxos_groups } of stores_with_restore_hold) {
      for (let paxos_group = 0; paxos_group < paxos_groups; paxos_group += 1) {
        const target = paxosGroupTarget(store_id, paxos_group);
        let from: JournalPlace | undefined;
        do {
          const request = {
            from,
            without_steps,
            limit: limit - Math.min(found.workflows.length, found.waiting.length),
          };
          const page = await this.#connection.callAddress('ListRestoredWorkflows', target, request, options);
          found.count += page.count;
          found.workflows = [...found.workflows, ...page.workflows].slice(0, limit);
          found.waiting_count += page.waiting_count;
          found.waiting = [...found.waiting, ...page.waiting].slice(0, limit);
          from = page.next;
        } while (from !== undefined);
      }
    }
    return found;
  }

  /** Stores the latest report of the relay of an outbox. */
  async report(id: string, report: Init<RelayReport>, options: CallOptions = {}): Promise<void> {
    await this.#connection.callCatalog('ReportRelay', { id, report }, options);
  }

  /** Lists the relays that the cluster knows. */
  async relays(options: CallOptions = {}): Promise<RelayEntry[]> {
    return (await this.#connection.callCatalog('ListRelays', {}, options)).relays;
  }

  /** Forgets a relay until its next report. */
  async forgetRelay(id: string, options: CallOptions = {}): Promise<void> {
    await this.#connection.callCatalog('ForgetRelay', { id }, options);
  }

  /** Makes every store forget the continuous backup, until a follower reports again. */
  async retireBackup(options: CallOptions = {}): Promise<void> {
    for (const { store_id } of this.#connection.topology().stores)
      await this.#connection.callAddress('RetireBackup', paxosGroupTarget(store_id, 0), {}, options);
  }
}

/** Resolves to the last restore of a store. */
export async function readRestore(
  connection: QueueConnection,
  store_id: number,
  options: CallOptions,
): Promise<StoreRestore> {
  return { store_id, ...(await connection.callAddress('GetRestoreState', paxosGroupTarget(store_id, 0), {}, options)) };
}

/** A partition number below the number of Paxos groups addresses the group of that number. */
function paxosGroupTarget(store_id: number, paxos_group: number): Omit<QueueTarget, 'topic_id' | 'group_id'> {
  return { store_id, queue_id: paxos_group, queue_uid: 0, cluster_id: 0 };
}
