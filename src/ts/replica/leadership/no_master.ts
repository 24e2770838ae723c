/** Logs why Paxos groups have no master, and what to do. */
import type { Logger } from '../../common/logger.js';
import type { PaxosNode } from '../../paxos/node.js';
import { groupList } from './master_watch.js';

/** An unchanged reason to wait is logged again at this interval. */
const REMINDER_MS = 60_000;

/** The view of a replica that cannot serve some Paxos groups. */
export interface NoMaster {
  /** The groups without a known master. Empty if the replica follows a master everywhere but has no vote. */
  readonly groups: readonly number[];
  /** How many replicas it knows now, itself and learners included. */
  readonly replicas: number;
  /** How many of them vote. */
  readonly voters: number;
  readonly connected_peers: number;
  /** Why this replica does not vote; empty if it does, or if it is a learner. */
  readonly obstacle: string;
  /** The replica is new and has not seen its cluster form yet. */
  readonly is_new: boolean;
  /** The consequence for clients, as the end of a sentence. */
  readonly until_then: string;
}

/** Reads the current membership from the node, because replicas may have been added or removed since the start. */
export function mastersView(
  node: PaxosNode,
  suspected: readonly number[],
): Pick<NoMaster, 'groups' | 'replicas' | 'voters'> {
  const groups = suspected.filter((group) => node.mastership(group).role === 'unknown');
  const { address_book, newest } = node.membership;
  const voters = newest[groups[0] ?? 0]?.members.filter(({ role }) => role === 'voter').length;
  return { groups, replicas: address_book.length, voters: voters ?? address_book.length };
}

/** Logs a missing master as an error, and the normal waits of a new or joining replica at a lower level and less often. */
export class NoMasterLog {
  readonly #logger: Logger;
  #last = { line: '', at_ms: 0 };

  constructor(logger: Logger) {
    this.#logger = logger;
  }

  /** Call it every few seconds while the replica cannot serve. */
  report(state: NoMaster, now_ms: number): void {
    const { groups, obstacle, is_new, until_then } = state;
    if (is_new) {
      this.#waiting(`this replica is new and does not serve yet: ${obstacle}; until then ${until_then}`, now_ms);
    } else if (groups.length > 0) {
      this.#logger.error(noMasterLine(state));
    } else if (obstacle !== '') {
      this.#waiting(`this replica follows the masters but does not vote yet: ${obstacle}`, now_ms);
    }
  }

  /** A wait is information at first, and a warning when it makes no progress. */
  #waiting(line: string, now_ms: number): void {
    const is_repeat = line === this.#last.line;
    if (is_repeat && now_ms - this.#last.at_ms < REMINDER_MS) return;
    this.#last = { line, at_ms: now_ms };
    this.#logger[is_repeat ? 'warn' : 'info'](line);
  }
}

/** The line begins as in the C++ original, because alerts match on it. */
function noMasterLine({ groups, replicas, voters, connected_peers, obstacle, until_then }: NoMaster): string {
  const majority = Math.floor(voters / 2) + 1;
  const connected = connected_peers + 1;
  const reachable = `${connected} of ${replicas} replicas are connected`;
  const meaning =
    obstacle !== ''
      ? `this replica does not vote: ${obstacle} (${reachable})`
      : connected < majority
        ? `fewer than a majority of the replicas can be reached (${connected} of ${replicas}, ${majority} ` +
          `are needed): start the others or look at the network; until then ${until_then}`
        : `${reachable}, but none has won an election; if this lasts, check /readyz and the load of each replica`;
  return `MASTERSTAT: ERR: Propose err. paxos_ret 404: no master for ${groupList(groups)}: ${meaning}`;
}
