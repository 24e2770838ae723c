/** Checks each step of a core against what `Group` promises its caller: its limits, its answers and its quiet ticks. */
import type { Group } from '../../../src/ts/paxos/core/group.js';
import { EXTRA_TIME_MS_MAX } from '../../../src/ts/paxos/core/leader.js';
import { MEMBERS_DELAY } from '../../../src/ts/paxos/core/members.js';
import type { CoreOptions, Effect, Input } from '../../../src/ts/paxos/core/types.js';
import { commandsOf } from '../../../src/ts/paxos/core/value.js';

/** The size of every command of the simulator. */
const COMMAND_BYTES = 4;

/** Follows the requests of one process. */
export class Contract {
  readonly #group: Group;
  readonly #options: CoreOptions;
  /** The deadlines of the unanswered proposals and changes, by id, oldest first. */
  readonly #open = new Map<number, number>();
  #transfers = 0;
  /** A leader may extend the deadlines once a proposal has timed out, because its commit may have been slow. */
  #extra_ms = 0;

  constructor(group: Group, options: CoreOptions) {
    this.#group = group;
    this.#options = options;
  }

  /** Runs a step, and calls `onBreach` if it breaks a promise. */
  step(now_ms: number, input: Input, onBreach: (problem: string) => void): Effect[] {
    const [group, options] = [this.#group, this.#options];
    const require = (holds: boolean, problem: string): void => (holds ? undefined : onBreach(problem));
    const is_quiet = input.type === 'tick' && now_ms < group.quiet_until_ms;
    const waiting_max = Math.min(options.waiting_max, Math.floor(options.waiting_bytes_max / COMMAND_BYTES));
    const is_full = group.waiting === waiting_max;
    if (input.type === 'propose') this.#open.set(input.proposal.id, input.proposal.deadline_ms);
    if (input.type === 'change_members') this.#open.set(input.id, input.deadline_ms);
    if (input.type === 'transfer') this.#transfers += 1;
    const effects = group.step(now_ms, input);

    require(!is_quiet || effects.length === 0, 'a tick has effects although the core was quiet');
    require(group.waiting <= waiting_max, 'too many proposals wait');
    for (const effect of effects) {
      if (effect.type === 'apply') for (const id of effect.proposals ?? []) this.#open.delete(id);
      else if (effect.type === 'members') this.#open.delete(effect.proposal ?? 0);
      else if (effect.type === 'transferred' || effect.type === 'transfer_refused') this.#transfers -= 1;
      else if (effect.type === 'stepped_down') this.#transfers = 0;
      else if (effect.type === 'refuse') {
        const is_early = now_ms < (this.#open.get(effect.proposal) ?? 0) && input.type !== 'snapshot_installed';
        require(effect.reason !== 'PROPOSE_TIMEOUT' || !is_early, 'a proposal times out before its deadline');
        require(effect.reason !== 'PROPOSE_FAST_REJECT' || is_full, 'a proposal is rejected although there is room');
        if (effect.reason === 'PROPOSE_TIMEOUT') this.#extra_ms = EXTRA_TIME_MS_MAX;
        this.#open.delete(effect.proposal);
      } else if (effect.type === 'send' && effect.message.type === 'accept') {
        const { instance, value } = effect.message;
        require(instance <= group.chosen_through + MEMBERS_DELAY, 'a leader proposes beyond the known members');
        require(COMMAND_BYTES * commandsOf(value).length <= options.batch_bytes_max, 'a value is too large');
      }
    }
    // A leader also reports the transfers that it has begun by itself.
    this.#transfers = Math.max(0, this.#transfers);
    require(this.#transfers === 0 || group.quiet_until_ms === Number.NEGATIVE_INFINITY, 'a transfer gets no answer');
    const [oldest_ms = Number.POSITIVE_INFINITY] = input.type === 'tick' ? this.#open.values() : [];
    const due_ms = oldest_ms + options.lease_max_ms / 2 + this.#extra_ms;
    require(due_ms > now_ms, 'a proposal has no answer after its deadline');
    return effects;
  }
}
