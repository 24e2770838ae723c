/** Helpers for unit tests of the Paxos core. */
import { crc32 } from 'node:zlib';
import { ballotFrom, NO_BALLOT } from '../../../src/ts/paxos/core/ballot.js';
import { Group } from '../../../src/ts/paxos/core/group.js';
import { type Configuration, initialConfiguration } from '../../../src/ts/paxos/core/members.js';
import type { Member } from '../../../src/ts/paxos/core/members_codec.js';
import type { GroupConfig, Restored } from '../../../src/ts/paxos/core/state.js';
import {
  type AcceptedEntry,
  type CoreOptions,
  DEFAULT_CORE_OPTIONS,
  type Effect,
  type Input,
  type LogWrite,
  type MembersChange,
  type Message,
  type MessageOf,
} from '../../../src/ts/paxos/core/types.js';
import { batchValue, commandsOf, membersValue } from '../../../src/ts/paxos/core/value.js';

/** The member record for `id`, without a role. */
export function memberOf(id: number): Omit<Member, 'role'> {
  return { id, incarnation: id.toString(16).padStart(16, '0'), host: '127.0.0.1', port: 5_000 + id, site: '' };
}

/** An initial configuration in which all of `ids` are voters. */
export function configurationOf(ids: readonly number[]): Configuration {
  return initialConfiguration(ids.map((id) => ({ ...memberOf(id), role: 'voter' })));
}

/** The state of a replica that starts with an empty log, in a group of members 1, 2 and 3. */
export const EMPTY: Restored = {
  promised: NO_BALLOT,
  longest_grant_ms: 0,
  chosen_through: 0,
  // `chain` is the running checksum of all applied values, which replicas compare to detect divergence.
  chain: 0,
  configurations: [configurationOf([1, 2, 3])],
  entries: [],
  retained_from: 1,
};

/** Like `EMPTY`, with `ids` as the initial members. */
export function emptyOf(...ids: readonly number[]): Restored {
  return { ...EMPTY, configurations: [configurationOf(ids)] };
}

/** Options under which every election starts at a known time. */
export const NO_JITTER = { election_jitter_ms: 0 } as const;

/** The settings of member 1 in group 0. */
export function configOf(options: Partial<CoreOptions>): GroupConfig {
  const all = { ...DEFAULT_CORE_OPTIONS, ...options };
  return { group: 0, self: 1, options: all, voting: true, checksum: crc32, seed: 7 };
}

/** Drives the Paxos core of member 1 and records its effects. The test plays the peers, the disk and the clock. */
export class Probe {
  readonly group: Group;
  readonly written: LogWrite[] = [];
  readonly applied: { readonly instance: number; readonly texts: readonly string[] }[] = [];
  /** Ids of the proposals that were acknowledged. */
  readonly answered: number[] = [];
  /** The refused proposals, as "ID REASON". */
  readonly refused: string[] = [];
  /** The outcomes of leadership transfers, and the times that the leader stepped down, as text. */
  readonly transfers: string[] = [];
  /** The reported checksum chain mismatches, as "PEER at INSTANCE". */
  readonly differences: string[] = [];
  /** Peers that need a snapshot. */
  readonly snapshots: number[] = [];
  /** The applied membership changes, with learners in parentheses. */
  readonly members: string[] = [];
  #sent: { readonly to: number; readonly message: Message }[] = [];
  #appended = 0;
  #durable = 0;
  /**
   * Starts at 1 ms. The replica may vote by then, unless `restored.longest_grant_ms` makes it wait for a lease that it
   * granted before the restart.
   */
  now_ms = 1;

  constructor(options: Partial<CoreOptions> = {}, restored: Restored = EMPTY) {
    this.group = new Group(configOf(options), restored, 0);
  }

  step(input: Input): void {
    for (const effect of this.group.step(this.now_ms, input)) this.#perform(effect);
  }

  receive(from: number, message: Message): void {
    this.step({ type: 'message', from, message });
  }

  propose(id: number, text: string, deadline_ms = this.now_ms + 5_000): void {
    const bytes = Buffer.from(text);
    this.step({ type: 'propose', proposal: { id, parts: [bytes], bytes: bytes.length, deadline_ms } });
    this.step({ type: 'flush' });
  }

  change(id: number, change: MembersChange, deadline_ms = this.now_ms + 5_000): void {
    this.step({ type: 'change_members', id, deadline_ms, change });
  }

  /** Advances the clock in ticks of 20 ms. */
  pass(duration_ms: number): void {
    for (const until_ms = this.now_ms + duration_ms; this.now_ms < until_ms; ) {
      this.now_ms += 20;
      this.step({ type: 'tick' });
    }
  }

  /** Makes all appends durable. */
  sync(): void {
    while (this.#durable < this.#appended) {
      this.#durable = this.#appended;
      this.step({ type: 'durable', append: this.#durable });
    }
  }

  /** Makes only the oldest unfinished append durable. */
  syncOldest(): void {
    this.#durable += 1;
    this.step({ type: 'durable', append: this.#durable });
  }

  /** Removes and returns the sent messages of one type. */
  take<Type extends Message['type']>(type: Type): MessageOf<Type>[] {
    const taken = this.#sent.flatMap(({ message }) => (isOf(message, type) ? [message] : []));
    this.#sent = this.#sent.filter(({ message }) => message.type !== type);
    return taken;
  }

  /** Removes the sent fetches and returns their recipients. */
  askedToFetch(): number[] {
    const asked = this.#sent.flatMap(({ to, message }) => (message.type === 'fetch' ? [to] : []));
    this.take('fetch');
    return asked;
  }

  /** Removes the sent heartbeats and returns their recipients. */
  askedForLease(): number[] {
    const asked = this.#sent.flatMap(({ to, message }) => (message.type === 'heartbeat' ? [to] : []));
    this.take('heartbeat');
    return asked;
  }

  /** Removes the sent accepts and returns their instances, each once. */
  proposed(): number[] {
    return [...new Set(this.take('accept').map(({ instance }) => instance))];
  }

  /** Advances the clock until an election starts. Returns the reply that grants its pre-vote. */
  awaitPreVote(): Message {
    while (this.group.role === 'follower') this.pass(20);
    const round = this.take('pre_vote').at(-1)?.round ?? 0;
    return { type: 'pre_vote_reply', round, granted: true, promised: NO_BALLOT };
  }

  /** Advances the clock until an election starts, and grants the pre-vote of member 2. Returns the prepared ballot. */
  prepare(): number {
    this.take('prepare');
    this.receive(2, this.awaitPreVote());
    this.sync();
    const ballot = this.take('prepare').at(-1)?.ballot;
    if (ballot === undefined) throw new Error('no prepare was sent');
    return ballot;
  }

  /** Makes the replica leader with a promise from member 2. Returns its ballot. */
  lead(entries: readonly AcceptedEntry[] = [], chosen_through = 0): number {
    const ballot = this.prepare();
    this.receive(2, { type: 'promise', ballot: ballotFrom(ballot), chosen_through, entries });
    this.sync();
    return ballot;
  }

  /** Delivers member 2's lease grant for the newest heartbeat. */
  grant(): void {
    const heartbeat = this.take('heartbeat').at(-1);
    if (heartbeat === undefined) throw new Error('no heartbeat was sent');
    this.receive(2, replyTo(heartbeat));
  }

  get master(): boolean {
    return this.group.isMaster(this.now_ms);
  }

  #perform(effect: Effect): void {
    switch (effect.type) {
      case 'send':
        this.#sent.push(effect);
        break;
      case 'append':
        this.#appended = effect.append;
        this.written.push(...effect.writes);
        break;
      case 'apply':
        this.applied.push({ instance: effect.instance, texts: textsOf(effect.value) });
        this.answered.push(...(effect.proposals ?? []));
        break;
      case 'refuse':
        this.refused.push(`${effect.proposal} ${effect.reason}`);
        break;
      case 'members': {
        const { chosen_at, from, members } = effect.configuration;
        const names = members.map(({ id, role }) => (role === 'voter' ? `${id}` : `(${id})`));
        // For example "1 2 (4) chosen at 5 from 9": voters 1 and 2 and learner 4, chosen at instance 5 and in effect
        // from instance 9.
        this.members.push(`${names.join(' ')} chosen at ${chosen_at} from ${from}`);
        if (effect.proposal !== null) this.answered.push(effect.proposal);
        break;
      }
      case 'removed':
        this.members.push('removed');
        break;
      case 'transferred':
        this.transfers.push(`to ${effect.to}`);
        break;
      case 'stepped_down':
        // `to` is the intended successor. `missing` counts the chosen values that the leader could not fetch from it.
        this.transfers.push(`stepped down for ${effect.to}, missing ${effect.missing}`);
        break;
      case 'chain_mismatch':
        this.differences.push(`${effect.peer} at ${effect.instance}`);
        break;
      case 'transfer_refused':
        this.transfers.push(effect.reason);
        break;
      case 'serve_snapshot':
        this.snapshots.push(effect.to);
        break;
      case 'serve_fetch':
        break;
    }
  }
}

function isOf<Type extends Message['type']>(message: Message, type: Type): message is MessageOf<Type> {
  return message.type === type;
}

/** The commands of a value, as strings. */
export function textsOf(value: Uint8Array): string[] {
  return commandsOf(value).map(({ offset, length }) => Buffer.from(value.subarray(offset, offset + length)).toString());
}

/** A value with one command, first proposed at `ballot`. */
export function valueAt(ballot: number, text: string): Uint8Array {
  return batchValue(ballotFrom(ballot), [[Buffer.from(text)]]);
}

/** An entry with one command, proposed and accepted at `ballot`. */
export function entryAt(instance: number, ballot: number, text: string): AcceptedEntry {
  return { instance, ballot: ballotFrom(ballot), value: valueAt(ballot, text) };
}

/** An accept message for a value with one command. */
export function acceptAt(ballot: number, instance: number, text: string, chosen_through = 0): Message {
  return { type: 'accept', ballot: ballotFrom(ballot), instance, chosen_through, value: valueAt(ballot, text) };
}

/** A prepare of a candidate that knows no chosen value. */
export function prepareAt(ballot: number): Message {
  return { type: 'prepare', ballot: ballotFrom(ballot), chosen_through: 0 };
}

/** An entry that makes `ids` the voters, in place of the initial members. */
export function membersEntryAt(instance: number, ballot: number, ids: readonly number[]): AcceptedEntry {
  const membership = { based_on: 0, next_id: 9, members: configurationOf(ids).members };
  return { instance, ballot: ballotFrom(ballot), value: membersValue(ballotFrom(ballot), membership) };
}

/** A heartbeat that requests a lease of 400 ms. */
export function heartbeatAt(ballot: number, chosen_through: number, sent_at_ms = 0): Message {
  const applied_through = chosen_through;
  return { type: 'heartbeat', ballot: ballotFrom(ballot), chosen_through, applied_through, sent_at_ms, lease_ms: 400 };
}

/** A reply that grants a heartbeat's lease and reports the empty checksum chain. */
export function replyTo({ ballot, sent_at_ms }: Pick<MessageOf<'heartbeat'>, 'ballot' | 'sent_at_ms'>): Message {
  return { type: 'heartbeat_reply', ballot, sent_at_ms, granted: true, instance: 0, chain: 0 };
}

/** The ballot of member `replica` in `round`. */
export function ballotOf(round: number, replica: number): number {
  return round * 65_536 + replica;
}
