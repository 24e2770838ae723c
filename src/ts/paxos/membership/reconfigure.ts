/**
 * What an operator asks for: that a place of the configuration gets a voter, a learner or no member at all. Each call makes at
 * most one change in each group that this replica leads; nothing of it is remembered, so whoever asks repeats it at all replicas
 * until every group is as wanted. Replicas that come in the place of lost ones need nobody to ask (`succession.ts`).
 */
import type { Logger } from '../../common/logger.js';
import { assert, PhxError } from '../../errors.js';
import type { Group } from '../core/group.js';
import { memberWithIncarnation, replicaNumberOf } from '../core/member_ids.js';
import type { Configuration } from '../core/members.js';
import type { MembersChange } from '../core/types.js';
import { type Joiner, sentenceOf, settleAt } from './auto_replace.js';

/** What is to be at a place, in all groups. */
export type TargetRole = 'voter' | 'learner' | 'none';

/** How a group that this replica leads stands after a call. */
export type ReconfigureOutcome =
  /** It is as wanted. */
  | { readonly type: 'done' }
  /** One change more was made. */
  | { readonly type: 'changed'; readonly what: string }
  /** Nothing could be done now. */
  | { readonly type: 'waits'; readonly why: string }
  /** Nothing can be done unless somebody does something about it. */
  | { readonly type: 'refused'; readonly why: string };

/** What is looked at in a group. */
type LedGroup = Pick<Group, 'role' | 'configurations' | 'appliedAt' | 'isResponsive' | 'isMaster'>;

export interface PlacementParts {
  /** Place of this replica. */
  readonly place: number;
  readonly groups: readonly LedGroup[];
  readonly joiners: () => readonly Joiner[];
  readonly isConfigured: (place: number) => boolean;
  /** Whether the replica at another place is connected. */
  readonly isConnected: (place: number) => boolean;
  readonly logger: Logger;
  readonly monotonic_ms: () => number;
  /** Resolves once the change is chosen. Rejects with PhxError. */
  readonly change: (group: number, change: MembersChange) => Promise<unknown>;
  /** Lets others lead what this replica leads; resolves to how many groups they lead now. */
  readonly handOver: () => Promise<number>;
}

/** A call begins no further change after this time. */
const CALL_MS = 2_000;

export class Placement {
  readonly #parts: PlacementParts;
  #busy = false;

  constructor(parts: PlacementParts) {
    this.#parts = parts;
  }

  /**
   * Makes the next change in each group that this replica leads; resolves to how these groups stand. Rejects with
   * MEMBERS_PENDING while another call is under way.
   */
  async bring(place: number, wanted: TargetRole): Promise<ReadonlyMap<number, ReconfigureOutcome>> {
    if (this.#busy) throw new PhxError('MEMBERS_PENDING', 'another call changes the members', { retryable: true });
    this.#busy = true;
    try {
      return await this.#bring(place, wanted);
    } finally {
      this.#busy = false;
    }
  }

  async #bring(place: number, wanted: TargetRole): Promise<ReadonlyMap<number, ReconfigureOutcome>> {
    const { groups, handOver, monotonic_ms } = this.#parts;
    const outcomes = new Map<number, ReconfigureOutcome>();
    if (place === this.#parts.place && wanted === 'none') {
      // Another one removes this replica: what it leads has another leader before, without a gap.
      const led = [...groups.keys()].filter((group) => this.#leads(group) && this.#isAt(group, place));
      if (led.length > 0) await handOver();
      for (const group of led) {
        outcomes.set(group, { type: 'waits', why: `replica ${place} hands the leadership over before it goes` });
      }
      return outcomes;
    }
    const until_ms = monotonic_ms() + CALL_MS;
    for (const group of groups.keys()) {
      if (!this.#leads(group)) continue;
      const outcome: ReconfigureOutcome =
        monotonic_ms() < until_ms
          ? await this.#bringGroup(group, place, wanted)
          : { type: 'waits', why: 'other groups come first' };
      outcomes.set(group, outcome);
    }
    return outcomes;
  }

  async #bringGroup(group: number, place: number, wanted: TargetRole): Promise<ReconfigureOutcome> {
    const { logger, change, joiners, isConfigured, monotonic_ms } = this.#parts;
    const core = this.#parts.groups[group];
    const newest = core?.configurations.at(-1);
    assert(core !== undefined && newest !== undefined, 'a group has members');
    const joiner = joiners().find(({ replica }) => replica.id === place) ?? null;
    const next = nextChange(newest, place, wanted, joiner);
    // Whoever led before another one did may have missed the newest members.
    if (next.type === 'done' && !core.isMaster(monotonic_ms())) {
      return { type: 'waits', why: 'its leader does not know whether it still leads' };
    }
    if (next.type !== 'change') return next;
    if (wanted !== 'none' && !isConfigured(place)) {
      return { type: 'refused', why: `replica ${place} is not in the configuration of this store` };
    }
    const { change: wanted_change } = next;
    // One that has not seen yet that it is a learner is no help to anybody as a voter.
    if (wanted_change.type === 'promote' && core.appliedAt(wanted_change.id) < newest.from) {
      return { type: 'waits', why: `replica ${place} has not caught up` };
    }
    const voters = newest.members.flatMap(({ id, role }) => (role === 'voter' ? [id] : []));
    // Two need both for everything, and the second one votes only as a voter of all groups.
    if (wanted_change.type === 'promote' && voters.length === 1 && (joiner === null || !this.#followsAll(joiner))) {
      return { type: 'waits', why: `replica ${place} has not caught up in all groups` };
    }
    // One that granted a heartbeat a moment ago may have gone since.
    const present = new Set(voters.filter((id) => core.isResponsive(id) && this.#isHere(replicaNumberOf(id))));
    // What was begun has to be done: it votes only as a voter of all groups.
    const begun = wanted_change.type === 'promote' && this.#votesSomewhere(place);
    if (!begun && !keepsMajority(voters, present, wanted_change)) {
      return {
        type: 'waits',
        why: `only ${present.size} of ${voters.length} voters answer: the group might stand still`,
      };
    }
    try {
      await change(group, wanted_change);
    } catch (error) {
      return refusalOf(error);
    }
    const what = sentenceOf(wanted_change);
    logger.info(`group ${group}: ${what}, as an operator asked`);
    return { type: 'changed', what };
  }

  #isHere(place: number): boolean {
    return place === this.#parts.place || this.#parts.isConnected(place);
  }

  /** Whether a replica that joins has caught up in all groups, or was given a vote in them. */
  #followsAll({ birth }: Joiner): boolean {
    return this.#parts.groups.every((core) => {
      const newest = core.configurations.at(-1);
      const member = newest === undefined ? undefined : memberWithIncarnation(birth, newest);
      if (newest === undefined || member === undefined) return false;
      return member.role === 'voter' || core.appliedAt(member.id) >= newest.from;
    });
  }

  #votesSomewhere(place: number): boolean {
    return this.#parts.groups.some(({ configurations }) => {
      const members = configurations.at(-1)?.members ?? [];
      return members.some(({ id, role }) => role === 'voter' && replicaNumberOf(id) === place);
    });
  }

  #leads(group: number): boolean {
    return this.#parts.groups[group]?.role === 'leader';
  }

  #isAt(group: number, place: number): boolean {
    const newest = this.#parts.groups[group]?.configurations.at(-1);
    return newest?.members.some(({ id }) => replicaNumberOf(id) === place) ?? false;
  }
}

/**
 * Whether a group goes on whatever becomes of the voter that comes or goes: those that stay and answer have to be a majority before
 * and after. Who comes may take a while until it votes in all groups, who goes may give up its votes before all have let it go. A
 * single voter may get a second one all the same.
 */
export function keepsMajority(voters: readonly number[], present: ReadonlySet<number>, change: MembersChange): boolean {
  if (change.type === 'promote') return voters.length === 1 || 2 * present.size > voters.length + 1;
  if (change.type !== 'remove' || !voters.includes(change.id)) return true;
  return 2 * (present.size - (present.has(change.id) ? 1 : 0)) > voters.length;
}

type Next =
  | Exclude<ReconfigureOutcome, { type: 'changed' }>
  | { readonly type: 'change'; readonly change: MembersChange };

/** The next change of a group's members towards what is wanted at a place, where `joiner` may be. */
export function nextChange(newest: Configuration, place: number, wanted: TargetRole, joiner: Joiner | null): Next {
  const here = newest.members.filter(({ id }) => replicaNumberOf(id) === place);
  const voter = here.find(({ role }) => role === 'voter');
  const learner = here.find(({ role }) => role === 'learner');
  // The voter first: nobody comes in its place then by itself.
  const [first] = voter === undefined ? here : [voter];
  if (wanted === 'none')
    return first === undefined ? { type: 'done' } : { type: 'change', change: { type: 'remove', id: first.id } };
  if (voter !== undefined) {
    if (wanted === 'voter') return { type: 'done' };
    return { type: 'refused', why: `replica ${place} votes: remove it, then add it as a learner` };
  }
  if (wanted === 'learner' && learner !== undefined) return { type: 'done' };
  if (joiner === null) {
    return {
      type: 'waits',
      why: `replica ${place} is not connected as one that joins: is it started, on an empty folder?`,
    };
  }
  if (learner !== undefined && learner.birth === joiner.birth) {
    return { type: 'change', change: { type: 'promote', id: learner.id } };
  }
  const change = settleAt(newest, joiner);
  if (change === null) return { type: 'refused', why: `the member ids of place ${place} are used up` };
  return { type: 'change', change };
}

function refusalOf(error: unknown): ReconfigureOutcome {
  if (!(error instanceof PhxError)) throw error;
  const { code, message, retryable } = error;
  return { type: retryable || code === 'CLOSED' ? 'waits' : 'refused', why: `${code}: ${message}` };
}
