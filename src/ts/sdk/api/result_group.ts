/**
 * Chooses the group for a call that waits for a message and names none. The call asks for the group `default` first, which
 * normally has the message. If that has skipped it or does not exist, the call turns to the one group that has it.
 * No group skips a delayed message before it falls due. Without `default`, the call waits in any group until then.
 */
import { argumentError, asPhxQueueError } from '../base/errors.js';

/** The part of a status that the choice needs. */
interface GroupOutcome {
  readonly group: string;
  readonly outcome?: string | undefined;
  readonly waiting_for?: string | undefined;
}

/** The outcomes with which a delayed message can end in all groups before it falls due. */
const EARLY_OUTCOMES: readonly (string | undefined)[] = ['purged', 'aborted', 'replaced'];

/** The statuses of the groups that have the message. A queue without groups has one status, whose group has no name. */
function takersAmong(groups: readonly GroupOutcome[]): GroupOutcome[] {
  return groups.filter(({ group, outcome }) => group !== '' && outcome !== 'skipped');
}

/** Returns the group in which to wait, if there is no `default` and the message has not fallen due. */
function groupUntilDue(groups: readonly GroupOutcome[]): string | undefined {
  if (groups.some(({ group }) => group === 'default')) return undefined;
  const takers = takersAmong(groups);
  const is_early = takers.every(
    ({ outcome, waiting_for }) => waiting_for === 'delay' || EARLY_OUTCOMES.includes(outcome),
  );
  return is_early && takers.length > 1 ? takers[0]?.group : undefined;
}

/** Returns the group to turn to, if there is one. Throws `invalid_argument` if `default` has skipped what several have. */
function groupInsteadOfDefault(groups: readonly GroupOutcome[]): string | undefined {
  const takers = takersAmong(groups).map(({ group }) => group);
  if (takers.includes('default')) return undefined;
  if (takers.length <= 1) return takers[0];
  if (!groups.some(({ group }) => group === 'default')) return undefined;
  throw argumentError(
    `group "default" has skipped the message, so name one of the groups that have it: ${takers.join(', ')}`,
  );
}

/** The requests of one call, and the group for which they ask. */
export class ResultGroup {
  #name: string;
  #may_change: boolean;

  constructor(named: string | undefined) {
    this.#name = named ?? 'default';
    this.#may_change = named === undefined;
  }

  /** The group that the last reply was about. */
  get name(): string {
    return this.#name;
  }

  /**
   * Makes a request for the group. If the choice changes, it makes it again for the new one.
   * @param outcomeOf Finds the group's outcome in the reply.
   * @param readMessage Reads the message with its status in each group, without waiting.
   */
  async ask<Reply>(
    request: (group: string) => Promise<Reply>,
    outcomeOf: (reply: Reply) => string | undefined,
    readMessage: () => Promise<{ readonly groups: readonly GroupOutcome[] }>,
  ): Promise<Reply> {
    if (!this.#may_change) return request(this.#name);
    this.#name = 'default';
    const reply = request(this.#name);
    const lacks_message = await reply.then(
      (value) => outcomeOf(value) === 'skipped',
      (error: unknown) => asPhxQueueError(error).code === 'group_not_found',
    );
    if (!lacks_message) return reply;
    let { groups } = await readMessage();
    const interim = groupUntilDue(groups);
    if (interim !== undefined) {
      this.#name = interim;
      const early = await request(interim);
      const outcome = outcomeOf(early);
      if (outcome === undefined || EARLY_OUTCOMES.includes(outcome)) return early;
      ({ groups } = await readMessage());
    }
    const other = groupInsteadOfDefault(groups);
    if (other === undefined) return reply;
    this.#name = other;
    this.#may_change = false;
    return request(other);
  }
}
