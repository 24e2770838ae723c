import type { Logger } from '../../common/diagnostics/logger.js';
import { formatAddress } from '../../common/net/address.js';
import { paxos_events } from '../../paxos/events.js';
import type { Mastership, Replica, ReplicatedLog } from '../../paxos/replicated_log.js';

/** Logs and publishes each change of a Paxos group's master. Call `check` periodically. */
export class MasterWatch {
  readonly #log: Pick<ReplicatedLog, 'groups' | 'mastership' | 'replicas'>;
  readonly #logger: Logger;
  readonly #known: string[];

  constructor(log: Pick<ReplicatedLog, 'groups' | 'mastership' | 'replicas'>, logger: Logger) {
    this.#log = log;
    this.#logger = logger;
    this.#known = new Array<string>(log.groups).fill('no master');
  }

  /** Reports the changes since the last call. Groups with the same new master share one log line. */
  check(): void {
    const changed = new Map<string, number[]>();
    for (let group = 0; group < this.#log.groups; group += 1) {
      const leader = this.#log.mastership(group);
      const state = describe(leader, this.#log.replicas);
      if (this.#known[group] === state) continue;
      this.#known[group] = state;
      paxos_events.leader.publish({ group, leader });
      const groups = changed.get(state);
      if (groups === undefined) changed.set(state, [group]);
      else groups.push(group);
    }
    for (const [state, groups] of changed) this.#logger.info(`MASTERSTAT: INFO: ${groupList(groups)}: ${state}`);
  }

  /** Returns the groups that have no known master. */
  masterless(): number[] {
    const masterless: number[] = [];
    for (let group = 0; group < this.#log.groups; group += 1) {
      if (this.#log.mastership(group).role === 'unknown') masterless.push(group);
    }
    return masterless;
  }
}

/** Formats ascending group numbers as ranges, e.g. `groups 0-3, 7`. */
export function groupList(groups: readonly number[]): string {
  const spans: string[] = [];
  let from = 0;
  for (let i = 1; i <= groups.length; i += 1) {
    const last = groups[i - 1] ?? 0;
    if (groups[i] === last + 1) continue;
    const first = groups[from] ?? last;
    spans.push(first === last ? `${first}` : `${first}-${last}`);
    from = i;
  }
  return `${groups.length === 1 ? 'group' : 'groups'} ${spans.join(', ')}`;
}

function describe(mastership: Mastership, replicas: readonly Replica[]): string {
  switch (mastership.role) {
    case 'master':
      return 'this replica is master';
    case 'unknown':
      return 'no master';
    case 'follower': {
      const master = replicas.find((replica) => replica.id === mastership.master);
      const address = master === undefined ? '' : ` (paxos ${formatAddress(master.host, master.paxos_port)})`;
      return `replica ${mastership.master}${address} is master`;
    }
  }
}
