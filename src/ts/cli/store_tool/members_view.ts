/** What the replicas of a store say of its members, put together. */
import type { Addr, GroupMembers, MembersResponse } from '../../protocol/messages.js';

/** What one replica said, or why it said nothing. */
export interface Said {
  readonly place: number;
  readonly addr: Addr;
  readonly response: MembersResponse | null;
  readonly reason: string;
}

/** A place of the configuration or of the members. */
export interface PlaceView {
  readonly place: number;
  /** `ip:port`, empty if it is not in the configuration. */
  readonly address: string;
  readonly voter_in: number;
  readonly learner_in: number;
  readonly leads: number;
  /** Whether it takes part in votes; null if it does not answer. */
  readonly votes: boolean | null;
  /** What is wrong with it, or keeps it from voting; empty if nothing is. */
  readonly state: string;
}

export interface MembersView {
  readonly groups: number;
  readonly places: readonly PlaceView[];
  /** Groups of which nobody says that it leads them. */
  readonly masterless: readonly number[];
  /** What somebody should do something about. */
  readonly problems: readonly string[];
}

/** Each group by the replica that has seen its newest members. */
export function newestGroups(said: readonly Said[]): GroupMembers[] {
  const newest: GroupMembers[] = [];
  for (const { response } of said) {
    for (const group of response?.groups ?? []) {
      const known = newest[group.group_id];
      if (known === undefined || group.chosen_at > known.chosen_at) newest[group.group_id] = group;
    }
  }
  return newest;
}

export function viewOf(said: readonly Said[]): MembersView {
  const newest = newestGroups(said);
  const leads = (place: number): number[] =>
    said
      .filter((each) => each.place === place)
      .flatMap(({ response }) => response?.groups ?? [])
      .flatMap(({ group_id, master }) => (master === place ? [group_id] : []));
  const led = new Set(said.flatMap(({ place }) => leads(place)));
  const masterless = newest.flatMap(({ group_id }) => (led.has(group_id) ? [] : [group_id]));
  const numbers = new Set([...said.map(({ place }) => place), ...newest.flatMap(placesOf)]);
  const places = [...numbers]
    .sort((a, b) => a - b)
    .map((place) => {
      const replica = said.find((each) => each.place === place);
      const as = (votes: boolean): number =>
        newest.filter(({ members }) => members.some((member) => member.place === place && member.votes === votes))
          .length;
      const address = replica === undefined ? '' : `${replica.addr.ip}:${replica.addr.port}`;
      return {
        place,
        address,
        voter_in: as(true),
        learner_in: as(false),
        leads: leads(place).length,
        votes: replica?.response?.votes ?? null,
        state: stateOf(replica),
      };
    });
  return { groups: newest.length, places, masterless, problems: problemsOf(said, places, masterless) };
}

function placesOf({ members }: GroupMembers): number[] {
  return members.map(({ place }) => place);
}

function stateOf(replica: Said | undefined): string {
  if (replica === undefined) return 'not in the configuration';
  const { response, reason, place } = replica;
  if (response === null) return `no answer: ${reason}`;
  if (response.place !== place)
    return `it takes itself for replica ${response.place}: its configuration is another one`;
  return response.obstacle;
}

function problemsOf(said: readonly Said[], places: readonly PlaceView[], masterless: readonly number[]): string[] {
  const problems = places.flatMap(({ place, state }) => (state === '' ? [] : [`replica ${place}: ${state}`]));
  const mismatches = new Map<string, number[]>();
  for (const { place, response } of said) {
    if (response === null || response.mismatch === '') continue;
    mismatches.set(response.mismatch, [...(mismatches.get(response.mismatch) ?? []), place]);
  }
  for (const [mismatch, by] of mismatches)
    problems.push(`by the configuration of replica ${by.join(', ')}: ${mismatch}`);
  if (masterless.length > 0) problems.push(`groups without a master: ${masterless.join(', ')}`);
  return problems;
}
