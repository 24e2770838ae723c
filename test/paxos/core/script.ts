import { crc32 } from 'node:zlib';
import { PhxError } from '../../../src/ts/errors.js';
import { Group } from '../../../src/ts/paxos/core/group.js';
import { NO_ID } from '../../../src/ts/paxos/core/member_ids.js';
import {
  type AcceptedEntry,
  type CoreOptions,
  DEFAULT_CORE_OPTIONS,
  type Effect,
  type Input,
  type MembersChange,
  type Message,
} from '../../../src/ts/paxos/core/types.js';
import { textsOf } from './probe.js';
import { ScriptNode } from './script_node.js';
import {
  ballotText,
  changeText,
  concernsOnly,
  isNoop,
  membersText,
  messageText,
  valueText,
  writeText,
} from './script_text.js';

const PROPOSE_TIMEOUT_MS = 1_500;

interface Envelope {
  readonly from: number;
  readonly to: number;
  readonly message: Message;
}

/**
 * A scripted cluster, initially of three Paxos cores. The test decides which messages arrive, when writes become
 * durable and when time passes. Each event adds a line to a readable trace.
 */
export class Script {
  readonly lines: string[] = [];
  readonly #options: CoreOptions;
  readonly #nodes: ScriptNode[] = [];
  #now_ms = 0;
  #in_flight: Envelope[] = [];
  #lost: (envelope: Envelope) => boolean = () => false;
  #held: (envelope: Envelope) => boolean = () => false;
  readonly #waiting: Envelope[] = [];
  readonly #noops = new Set<number>();
  #hide_noops = false;
  #snapshots_lost = false;
  readonly #heartbeats = new Map<number, Message>();
  readonly #replies = new Map<number, Message>();
  #slow_disks = new Set<number>();
  #proposals = 0;

  constructor(options: Partial<CoreOptions> = {}) {
    this.#options = { ...DEFAULT_CORE_OPTIONS, ...options };
    for (const id of [1, 2, 3]) this.join(id);
  }

  get text(): string {
    return `${this.lines.join('\n')}\n`;
  }

  /** Adds a heading to the trace. */
  say(text: string): void {
    this.lines.push('', `# ${text}`);
  }

  applied(id: number): readonly string[] {
    return this.#node(id).applied;
  }

  isMaster(id: number): boolean {
    return this.#node(id).group?.isMaster(this.#now_ms) === true;
  }

  /** The core of `id`, or null while it is down. */
  group(id: number): Group | null {
    return this.#node(id).group;
  }

  /** Drops all further messages that match `lost`. */
  lose(lost: (envelope: Envelope) => boolean): void {
    this.#lost = lost;
  }

  /** Stops dropping messages. */
  heal(): void {
    this.#lost = () => false;
  }

  /** Drops all messages to and from `id`. */
  isolate(id: number): void {
    this.lose(({ from, to }) => from === id || to === id);
  }

  /** Keeps the appends of `id` pending until `syncDisk`. */
  holdDisk(id: number): void {
    this.#slow_disks.add(id);
  }

  syncDisk(id: number): void {
    this.#slow_disks.delete(id);
    this.settle();
  }

  /** Starts a replica with an empty disk. The initial members are 1, 2 and 3. */
  join(id: number): void {
    this.#nodes.push(new ScriptNode(id));
    this.start(id);
  }

  change(id: number, change: MembersChange): void {
    this.#proposals += 1;
    this.#line(`${id} is asked to ${changeText(change)} (proposal ${this.#proposals})`);
    const deadline_ms = this.#now_ms + PROPOSE_TIMEOUT_MS;
    this.#step(id, { type: 'change_members', id: this.#proposals, deadline_ms, change });
  }

  role(id: number): string {
    return this.#node(id).group?.role ?? 'dead';
  }

  voting(id: number, allowed: boolean): void {
    this.#line(`${id} ${allowed ? 'may vote' : 'may not vote'}`);
    this.#node(id).voting = allowed;
    this.#step(id, { type: 'voting', allowed });
  }

  mayLead(id: number, allowed: boolean): void {
    this.#step(id, { type: 'may_lead', allowed });
  }

  /** Gives a removed replica a new member id, without a restart. Messages to its old id are lost. */
  rejoin(id: number, new_id: number): void {
    this.voting(id, false);
    this.#node(id).id = new_id;
    this.#nodes.push(new ScriptNode(id));
    this.#in_flight = this.#in_flight.filter(({ to }) => to !== id);
    for (const self of [NO_ID, new_id]) this.#step(new_id, { type: 'set_member_id', self });
    this.voting(new_id, true);
  }

  /** Omits no-ops from the rest of the trace. A membership change produces dozens of them. */
  hideNoops(): void {
    this.#hide_noops = true;
  }

  /** Stalls the process: it gets no ticks, and messages to it are held. */
  pause(id: number): void {
    this.#line(`${id} is paused`);
    this.#node(id).paused = true;
    this.hold(({ to }) => to === id);
  }

  resume(id: number): void {
    this.#line(`${id} resumes`);
    this.#node(id).paused = false;
    this.release();
  }

  /** Reports a clock jump, as after the machine was suspended. */
  jumpClock(id: number): void {
    this.#line(`${id} detects a clock jump`);
    this.#step(id, { type: 'clock_jump' });
  }

  /**
   * Simulates an undetected corrupt value on the disk of `id`: once restarted, the replica has a wrong checksum chain.
   */
  corrupt(id: number): void {
    this.#node(id).corrupt = true;
  }

  /** Takes a checkpoint on `id` and trims its log. */
  checkpoint(id: number): void {
    const node = this.#node(id);
    const { group } = node;
    if (group === null) throw new Error(`${id} is down`);
    const { applied_through: through, chain, configurations } = group;
    this.#line(`${id} takes a checkpoint through ${through} and trims its log`);
    node.rebase({
      snapshot: { through, chain, configurations, retained_from: through + 1 },
      applied: [...node.applied],
    });
    this.#step(id, { type: 'retained', from: through + 1 });
  }

  /** Sets whether snapshot transfers fail. */
  loseSnapshots(lost: boolean): void {
    this.#snapshots_lost = lost;
  }

  /** Erases the disk of `id`. The replica may not vote afterwards, because its promises are lost. */
  wipe(id: number): void {
    this.#line(`the disk of ${id} is lost`);
    const empty = new ScriptNode(id);
    this.#nodes[this.#nodes.findIndex((each) => each.id === id)] = empty;
    empty.voting = false;
  }

  crash(id: number): void {
    const node = this.#node(id);
    this.#line(`${id} crashes; ${node.pending.length} appends are lost`);
    node.group = null;
    node.pending = [];
    this.#in_flight = this.#in_flight.filter(({ to }) => to !== id);
  }

  start(id: number): void {
    const node = this.#node(id);
    const restored = node.restore();
    if (this.#now_ms > 0) {
      this.#line(`${id} starts: promised ${ballotText(restored.promised)}, chosen through ${restored.chosen_through}`);
    }
    const config = { group: 0, self: id, options: this.#options, checksum: crc32, voting: node.voting, seed: id };
    node.group = new Group(config, restored, this.#now_ms);
  }

  propose(id: number, ...texts: string[]): void {
    for (const text of texts) {
      this.#proposals += 1;
      const bytes = Buffer.from(text);
      const proposal = {
        id: this.#proposals,
        parts: [bytes],
        bytes: bytes.length,
        deadline_ms: this.#now_ms + PROPOSE_TIMEOUT_MS,
      };
      this.#line(`${id} is asked to propose "${text}" (proposal ${proposal.id})`);
      this.#step(id, { type: 'propose', proposal });
    }
    this.#step(id, { type: 'flush' });
  }

  transfer(id: number, to: number | null): void {
    this.#line(`${id} is asked to transfer the leadership${to === null ? '' : ` to ${to}`}`);
    this.#step(id, { type: 'transfer', to });
  }

  /** Advances the clock in ticks of 20 ms, and calls `settle` after each. */
  pass(duration_ms: number): void {
    for (const until_ms = this.#now_ms + duration_ms; this.#now_ms < until_ms; ) {
      this.#now_ms += 20;
      for (const { id, paused } of this.#nodes) if (!paused) this.#step(id, { type: 'tick' });
      this.settle();
    }
  }

  /** Injects a message from a peer. With `immediately`, it bypasses the queue and the `lose` and `hold` filters. */
  deliver(from: number, to: number, message: Message, immediately = false): void {
    if (immediately) this.#arrive({ from, to, message });
    else this.#in_flight.push({ from, to, message });
    this.settle();
  }

  /** The newest heartbeat that `id` sent. */
  lastHeartbeat(id: number): Message {
    const heartbeat = this.#heartbeats.get(id);
    if (heartbeat === undefined) throw new Error(`${id} has sent no heartbeat`);
    return heartbeat;
  }

  /** The newest heartbeat reply that `id` sent. */
  lastReply(id: number): Message {
    const reply = this.#replies.get(id);
    if (reply === undefined) throw new Error(`${id} has answered no heartbeat`);
    return reply;
  }

  /** Delays the messages that match `held` until `release`. */
  hold(held: (envelope: Envelope) => boolean): void {
    this.#held = held;
  }

  release(): void {
    this.#held = () => false;
    this.#in_flight.push(...this.#waiting.splice(0));
  }

  /** Delivers messages and syncs disks until the cluster is idle. */
  settle(): void {
    for (;;) {
      const envelope = this.#in_flight.shift();
      if (envelope !== undefined) {
        if (this.#lost(envelope)) continue;
        if (this.#held(envelope)) this.#waiting.push(envelope);
        else this.#arrive(envelope);
        continue;
      }
      if (!this.#syncOne()) return;
    }
  }

  #arrive({ from, to, message }: Envelope): void {
    const beat = message.type === 'heartbeat' || message.type === 'heartbeat_reply';
    if (!beat && !(this.#hide_noops && concernsOnly(message, this.#noops))) {
      this.#line(`${from} → ${to}  ${messageText(message)}`);
    }
    this.#step(to, { type: 'message', from, message });
  }

  #syncOne(): boolean {
    for (const node of this.#nodes) {
      if (this.#slow_disks.has(node.id)) continue;
      const last = node.pending.at(-1);
      if (last === undefined) continue;
      node.sync();
      this.#step(node.id, { type: 'durable', append: last.append });
      return true;
    }
    return false;
  }

  #step(id: number, input: Input): void {
    const { group } = this.#node(id);
    if (group === null) return;
    const before = group.role;
    const effects = this.#effects(id, group, input);
    if (group.role !== before) this.#line(`${id} becomes ${group.role}`);
    for (const effect of effects) this.#perform(this.#node(id), effect);
  }

  /** Runs one step and returns its effects. A `PhxError`, such as LOG_DIVERGED, stops the replica. */
  #effects(id: number, group: Group, input: Input): Effect[] {
    try {
      return group.step(this.#now_ms, input);
    } catch (error) {
      if (!(error instanceof PhxError)) throw error;
      this.#line(`${id} stops: ${error.code}`);
      this.#node(id).group = null;
      return [];
    }
  }

  #perform(node: ScriptNode, effect: Effect): void {
    switch (effect.type) {
      case 'send':
        if (effect.message.type === 'heartbeat_reply') this.#replies.set(node.id, effect.message);
        if (effect.message.type === 'heartbeat') this.#heartbeats.set(node.id, effect.message);
        this.#in_flight.push({ from: node.id, to: effect.to, message: effect.message });
        break;
      case 'append':
        node.pending.push(effect);
        for (const write of effect.writes) {
          if (write.type === 'entry' && isNoop(write.value)) this.#noops.add(write.instance);
          if (write.type !== 'entry' || !this.#hides(write.instance))
            this.#line(`${node.id} writes ${writeText(write)}`);
        }
        break;
      case 'apply': {
        const commands = textsOf(effect.value);
        node.applied.push(...commands);
        const answers = effect.proposals === null ? '' : `, acknowledges proposal ${effect.proposals.join(', ')}`;
        if (!this.#hides(effect.instance))
          this.#line(`${node.id} applies ${effect.instance} ${valueText(effect.value)}${answers}`);
        break;
      }
      case 'refuse':
        this.#line(`${node.id} refuses proposal ${effect.proposal}: ${effect.reason}`);
        break;
      case 'members': {
        const asked = effect.proposal === null ? '' : `, acknowledges proposal ${effect.proposal}`;
        this.#line(`${node.id} learns of members ${membersText(effect.configuration)}${asked}`);
        break;
      }
      case 'removed':
        this.#line(`${node.id} learns that it was removed`);
        break;
      case 'serve_snapshot':
        this.#sendSnapshot(node, effect.to);
        break;
      case 'transferred':
        this.#line(`${node.id} has transferred the leadership to ${effect.to}`);
        break;
      case 'stepped_down':
        this.#line(`${node.id} steps down for ${effect.to}, missing ${effect.missing} chosen values`);
        break;
      case 'chain_mismatch':
        this.#line(`${node.id} finds that ${effect.peer} differs at ${effect.instance}`);
        break;
      case 'transfer_refused':
        this.#line(`${node.id} does not transfer the leadership: ${effect.reason}`);
        break;
      case 'serve_fetch': {
        const entries: AcceptedEntry[] = [];
        for (let instance = effect.from; instance <= effect.through; instance += 1) {
          const entry = node.disk.get(`entry ${instance}`);
          if (entry?.type === 'entry') entries.push(entry);
        }
        this.#in_flight.push({ from: node.id, to: effect.to, message: { type: 'learn', entries } });
        break;
      }
    }
  }

  #hides(instance: number): boolean {
    return this.#hide_noops && this.#noops.has(instance);
  }

  /** Transfers a snapshot in a single step, or nothing if `loseSnapshots` is set. */
  #sendSnapshot(from: ScriptNode, to: number): void {
    const { snapshot, applied } = from.base;
    if (this.#snapshots_lost) {
      this.#line(`${from.id} → ${to}  snapshot through ${snapshot.through}, interrupted`);
      return;
    }
    this.#line(`${from.id} → ${to}  snapshot through ${snapshot.through}`);
    const node = this.#node(to);
    node.rebase(from.base);
    node.applied.splice(0, node.applied.length, ...applied);
    this.#step(to, { type: 'snapshot_installed', snapshot });
  }

  #node(id: number): ScriptNode {
    const node = this.#nodes.find((each) => each.id === id);
    if (node === undefined) throw new Error(`no replica ${id}`);
    return node;
  }

  #line(text: string): void {
    this.lines.push(`${String(this.#now_ms).padStart(5)} ms  ${text}`);
  }
}
