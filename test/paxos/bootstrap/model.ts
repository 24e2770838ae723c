/**
 * A model of a cluster around `BootstrapMachine`, with simulated disks and network. Voters cast dummy votes, so that a
 * lost disk loses something. Each Paxos group is reduced to a map from replica number to member.
 */
import { isDeepStrictEqual } from 'node:util';
import { BootstrapMachine } from '../../../src/ts/paxos/bootstrap/machine.js';
import { newOwnRecord } from '../../../src/ts/paxos/bootstrap/node_records.js';
import type { Incarnation, NodeReport } from '../../../src/ts/paxos/bootstrap/node_report.js';
import type { BootstrapOutput, HelloDecision, KnownPeer, OwnRecord } from '../../../src/ts/paxos/bootstrap/types.js';

interface Disk {
  readonly own: OwnRecord;
  readonly peers: readonly KnownPeer[];
  readonly votes: number;
}

/** The in-memory state of a running replica. */
interface Process {
  /** The number of replicas in its configuration. */
  readonly configured: number;
  readonly machine: BootstrapMachine;
  readonly writes: { readonly record: number; readonly own: OwnRecord; readonly peers: readonly KnownPeer[] }[];
  /** Whether the first record is durable, so that the replica may connect. */
  may_connect: boolean;
}

type Packet =
  | { readonly type: 'hello'; readonly from: number; readonly to: number; readonly report: NodeReport }
  | {
      readonly type: 'reply';
      readonly from: number;
      readonly to: number;
      readonly decision: HelloDecision;
      readonly sent: NodeReport;
      readonly report: NodeReport;
    }
  | { readonly type: 'status'; readonly from: number; readonly to: number; readonly report: NodeReport };

/**
 * One step of a scenario. `pick` selects a packet, write, peer or group, modulo their number. `copy` and `restore` back
 * up and restore a disk, `sync` completes writes, `settle` runs the cluster until it is idle, `replace` makes a joining
 * replica a voter in one group, and `grow` adds all replicas to a replica's configuration.
 */
export type Fault =
  | {
      readonly type:
        | 'start'
        | 'wipe'
        | 'damage'
        | 'copy'
        | 'restore'
        | 'form_with_majority'
        | 'vote'
        | 'join_progress'
        | 'grow';
      readonly replica: number;
    }
  | { readonly type: 'hello'; readonly replica: number; readonly peer: number }
  | { readonly type: 'deliver' | 'lose' | 'duplicate'; readonly pick: number }
  | { readonly type: 'settle' }
  | { readonly type: 'crash' | 'sync' | 'disconnect' | 'replace'; readonly replica: number; readonly pick: number };

/** Applies faults to a cluster, and records every broken safety rule in `violations`. */
export class Model {
  readonly replicas: number;
  readonly replica_numbers: readonly number[];
  readonly disks = new Map<number, Disk>();
  readonly copies = new Map<number, Disk>();
  readonly processes = new Map<number, Process>();
  packets: Packet[] = [];
  /** Every list of initial members that any disk has held, as JSON. */
  readonly clusters = new Set<string>();
  /** The incarnations that have voted, by replica number. */
  readonly voters = new Map<number, Set<Incarnation>>();
  /** The replicas whose disk was lost or replaced by an older copy. */
  readonly lost = new Set<number>();
  /** The incarnations that must not vote, each with the reason. */
  readonly forbidden = new Map<Incarnation, string>();
  readonly violations: string[] = [];
  /** For each Paxos group, the members that joined after bootstrap, by replica number. */
  readonly groups: readonly Map<number, { readonly incarnation: Incarnation; readonly id: number }>[] = [
    new Map(),
    new Map(),
  ];
  /** The incarnations that were, at some point, voters in all groups. */
  readonly admitted = new Set<Incarnation>();
  /** By replica number: the size of its configuration at its next start, and the voter count in its log. */
  readonly #configured = new Map<number, number>();
  readonly #known_voters = new Map<number, number>();
  readonly #restored = new Set<Disk>();
  #ids = 0;
  #incarnations = 0;
  #pending_hellos = new Map<number, { readonly to: number; readonly from: number; readonly sent: NodeReport }>();
  #hello_id = 0;

  /** Each replica is configured with the first `configured` replicas until a `grow` fault. */
  constructor(replicas: number, configured = replicas) {
    this.replicas = replicas;
    this.replica_numbers = Array.from({ length: replicas }, (_, index) => index + 1);
    for (const replica of this.replica_numbers) this.#configured.set(replica, configured);
  }

  apply(fault: Fault): void {
    switch (fault.type) {
      case 'crash':
        this.#crash(fault.replica, fault.pick);
        break;
      case 'start':
        this.start(fault.replica);
        break;
      case 'wipe':
        this.#lose(fault.replica);
        this.disks.delete(fault.replica);
        break;
      case 'damage':
        this.#damage(fault.replica);
        break;
      case 'copy':
        this.#copy(fault.replica);
        break;
      case 'restore':
        this.restore(fault.replica);
        break;
      case 'form_with_majority':
        this.#step(fault.replica, { type: 'form_with_majority' });
        break;
      case 'hello':
        this.sendHello(fault.replica, fault.peer);
        break;
      case 'deliver':
        this.#deliver(this.#take(fault.pick));
        break;
      case 'lose':
        this.#take(fault.pick);
        break;
      case 'duplicate': {
        const packet = this.packets[fault.pick % Math.max(1, this.packets.length)];
        if (packet !== undefined) this.packets.push(packet);
        break;
      }
      case 'sync':
        this.#sync(fault.replica, fault.pick);
        break;
      case 'vote':
        this.#vote(fault.replica);
        break;
      case 'replace':
        this.#replace(fault.replica, fault.pick);
        break;
      case 'join_progress':
        this.#updateJoinProgress(fault.replica);
        break;
      case 'settle':
        this.settle();
        break;
      case 'grow':
        this.#configured.set(fault.replica, this.replicas);
        break;
      case 'disconnect':
        this.#step(fault.replica, { type: 'disconnected', replica: 1 + (fault.pick % this.replicas) });
        break;
    }
  }

  start(replica: number): void {
    if (this.processes.has(replica)) return;
    const disk = this.disks.get(replica);
    const configured = this.#configured.get(replica) ?? this.replicas;
    // A replica that is missing from its own configuration cannot start.
    if (replica > configured) return;
    // Peers detect a restored copy by its low boot count. A copy that restarted without contacting them may have raised
    // its count far enough to pass.
    const has_restarted = disk !== undefined && !this.#restored.has(disk);
    if (has_restarted && !this.#isStaleToAll(replica, disk)) this.forbidden.delete(disk.own.incarnation);
    const own: OwnRecord =
      disk === undefined
        ? { ...newOwnRecord(this.#newIncarnation(), 'empty'), boot_count: 1 }
        : { ...disk.own, boot_count: disk.own.boot_count + 1 };
    const config = { replica, replicas: configured, boot_id: this.#newIncarnation(), nameOf: String };
    const machine = new BootstrapMachine(config, own, disk?.peers ?? []);
    this.processes.set(replica, { machine, configured, writes: [], may_connect: false });
    const voters = this.#known_voters.get(replica);
    if (voters !== undefined) this.#step(replica, { type: 'voter_count', voters });
    if ((disk?.votes ?? 0) > 0) this.#step(replica, { type: 'progress', durable_progress: disk?.votes ?? 0 });
    this.#step(replica, { type: 'start' });
  }

  sendHello(from: number, to: number): void {
    const process = this.processes.get(from);
    if (process === undefined || !process.may_connect || from === to || to > process.configured) return;
    this.packets.push({ type: 'hello', from, to, report: this.#reportOf(from, process) });
  }

  /** Exchanges hellos, delivers all packets and completes all writes, until the cluster is idle. */
  settle(): void {
    for (let round = 0; round < 4; round += 1) {
      for (const from of this.replica_numbers) for (const to of this.replica_numbers) this.sendHello(from, to);
      for (let steps = 0; steps < 10_000; steps += 1) {
        const before = this.packets.length;
        const packet = this.packets.shift();
        if (packet !== undefined) this.#deliver(packet);
        let wrote = false;
        for (const replica of this.replica_numbers) wrote = this.#sync(replica, 1_000) || wrote;
        if (before === 0 && !wrote) break;
      }
    }
  }

  restore(replica: number): void {
    const copy = this.copies.get(replica);
    const disk = this.disks.get(replica);
    if (copy === undefined || this.processes.has(replica)) return;
    this.#lose(replica);
    this.disks.set(replica, copy);
    this.#restored.add(copy);
    if (disk === undefined || disk.own.incarnation !== copy.own.incarnation || copy.own.initial_members === null)
      return;
    if (this.#isStaleToAll(replica, copy))
      this.forbidden.set(copy.own.incarnation, 'every peer knows that its folder is stale');
  }

  /** Whether every peer remembers a newer state than the disk holds. */
  #isStaleToAll(replica: number, copy: Disk): boolean {
    const as_voter = copy.own.member_id === null ? 0 : 1 + copy.votes;
    const durable_progress =
      as_voter + (copy.own.agreed_members === null ? 0 : 1) + (copy.own.initial_members === null ? 0 : 1);
    const knowing = this.replica_numbers.filter((peer) => {
      const known = this.disks.get(peer)?.peers.find(({ incarnation }) => incarnation === copy.own.incarnation);
      return (
        peer !== replica &&
        known !== undefined &&
        (copy.own.boot_count < known.boot_count || durable_progress < known.durable_progress)
      );
    });
    // If all peers know, then any peer that is asked to confirm the folder detects the copy, unless that peer loses its
    // own disk.
    return knowing.length === this.replicas - 1;
  }

  /** Makes every joining replica a voter in all groups, provided that a majority is voting. */
  admitJoiners(): void {
    for (const replica of this.replica_numbers) {
      for (const group of this.groups.keys()) this.#replace(replica, group);
      this.#updateJoinProgress(replica);
    }
    this.settle();
  }

  /** Shows a joining replica the member ids of an earlier configuration, as replaying the log would. */
  replayMembership(replica: number, ids: readonly number[]): void {
    this.#step(replica, { type: 'join_progress', progress: { ids, learner_groups: 0, has_predecessor: true } });
  }

  voting(): number[] {
    return this.replica_numbers.filter((replica) => this.processes.get(replica)?.machine.may_vote === true);
  }

  /** Stops a process. A prefix of its in-flight writes reaches the disk without being acknowledged. */
  #crash(replica: number, pick: number): void {
    const process = this.processes.get(replica);
    if (process === undefined) return;
    this.processes.delete(replica);
    const reached = process.writes[(pick % (process.writes.length + 1)) - 1];
    if (reached !== undefined) this.#persist(replica, reached);
  }

  #lose(replica: number): void {
    this.processes.delete(replica);
    this.lost.add(replica);
    // The lost disk may have held the evidence against a stale peer.
    this.forbidden.clear();
  }

  /** The not-ready reasons of all running replicas, for failure messages. */
  notReadyReasons(): string {
    return [...this.processes].map(([replica, { machine }]) => `${replica}: ${machine.not_ready_reason}`).join('; ');
  }

  /** Replaces a replica's log with a new one, as a server does after quarantining a corrupt log. */
  #damage(replica: number): void {
    if (!this.disks.has(replica)) return;
    this.#lose(replica);
    const own = newOwnRecord(this.#newIncarnation(), 'damage');
    this.disks.set(replica, { own, peers: [], votes: 0 });
  }

  #copy(replica: number): void {
    const disk = this.disks.get(replica);
    if (disk !== undefined) this.copies.set(replica, disk);
  }

  #newIncarnation(): Incarnation {
    this.#incarnations += 1;
    return this.#incarnations.toString(16).padStart(16, '0');
  }

  #take(pick: number): Packet | undefined {
    if (this.packets.length === 0) return undefined;
    return this.packets.splice(pick % this.packets.length, 1)[0];
  }

  #deliver(packet: Packet | undefined): void {
    // A replica listens only after its first record is durable.
    if (packet === undefined || this.processes.get(packet.to)?.may_connect !== true) return;
    const { from, to, report } = packet;
    switch (packet.type) {
      case 'hello':
        if (!this.#acceptsHello(to, from, report)) return;
        this.#hello_id += 1;
        this.#pending_hellos.set(this.#hello_id, { to, from, sent: packet.report });
        this.#step(to, { type: 'hello', hello_id: this.#hello_id, replica: from, report });
        break;
      case 'status':
        this.#step(to, { type: 'status', replica: from, report });
        break;
      case 'reply': {
        const own = this.processes.get(to)?.machine;
        // A reply uses the hello's connection, so it never reaches a restarted process.
        if (own === undefined || own.report.boot_id !== packet.sent.boot_id) return;
        const { sent } = packet;
        if (packet.decision.type === 'accepted')
          this.#step(to, { type: 'hello_accepted', replica: from, sent, report });
        if (packet.decision.type === 'stale') {
          this.#step(to, {
            type: 'new_incarnation',
            previous: sent.incarnation,
            incarnation: this.#newIncarnation(),
            origin: 'old',
          });
        }
        break;
      }
    }
  }

  #sync(replica: number, up_to: number): boolean {
    const process = this.processes.get(replica);
    if (process === undefined || process.writes.length === 0) return false;
    const written = process.writes.splice(0, 1 + up_to);
    const last = written.at(-1);
    if (last === undefined) return false;
    this.#persist(replica, last);
    this.#step(replica, { type: 'durable', record: last.record });
    return true;
  }

  #persist(replica: number, { own, peers }: Pick<Disk, 'own' | 'peers'>): void {
    this.disks.set(replica, { own, peers, votes: this.disks.get(replica)?.votes ?? 0 });
    if (own.origin === 'damage' && own.agreed_members !== null)
      this.violations.push(`replica ${replica} agreed to initial members after log damage`);
    if (own.initial_members !== null) this.clusters.add(JSON.stringify(own.initial_members));
  }

  #vote(replica: number): void {
    const process = this.processes.get(replica);
    const disk = this.disks.get(replica);
    if (process === undefined || disk === undefined || !process.machine.may_vote) return;
    this.#checkVoter(replica);
    this.disks.set(replica, { ...disk, votes: disk.votes + 1 });
    this.#step(replica, { type: 'progress', durable_progress: disk.votes + 1 });
    this.#broadcastStatus(replica);
  }

  #checkVoter(replica: number): void {
    const disk = this.disks.get(replica);
    if (disk === undefined) return;
    const { incarnation, initial_members } = disk.own;
    const reason = this.forbidden.get(incarnation);
    if (reason !== undefined) this.violations.push(`${incarnation} votes: ${reason}`);
    const is_member = initial_members?.[replica - 1] === incarnation || this.admitted.has(incarnation);
    if (!is_member) this.violations.push(`${incarnation} votes without being a member`);
    const incarnations = this.voters.get(replica) ?? new Set();
    this.voters.set(replica, incarnations.add(incarnation));
  }

  /** Mirrors the transport's check of a hello against the configuration. */
  #acceptsHello(to: number, from: number, sent: NodeReport): boolean {
    const [listener, dialer] = [this.processes.get(to), this.processes.get(from)];
    if (listener === undefined || from > listener.configured) return false;
    const is_bootstrapped = sent.initial_members !== null || listener.machine.report.initial_members !== null;
    return is_bootstrapped || listener.configured === dialer?.configured;
  }

  /** The replicas that are voters in at least one group. */
  #voterReplicas(): number[] {
    const initial_count = Math.max(0, ...[...this.clusters].map((list) => (JSON.parse(list) as unknown[]).length));
    return this.replica_numbers.filter(
      (replica) => replica <= initial_count || this.groups.some((group) => group.has(replica)),
    );
  }

  /** Makes a joining replica a voter in one group, if a majority is voting. */
  #replace(replica: number, pick: number): void {
    const machine = this.processes.get(replica)?.machine;
    const group = this.groups[pick % this.groups.length];
    if (machine?.joining !== true || 2 * this.voting().length <= this.#voterReplicas().length) return;
    const { incarnation } = machine.report;
    if (group === undefined || group.get(replica)?.incarnation === incarnation) return;
    this.#ids += this.replicas;
    group.set(replica, { incarnation, id: replica + this.#ids });
  }

  #updateJoinProgress(replica: number): void {
    const machine = this.processes.get(replica)?.machine;
    if (machine?.joining !== true) return;
    const { incarnation } = machine.report;
    const ids = this.groups.map((group) => {
      const member = group.get(replica);
      return member?.incarnation === incarnation ? member.id : null;
    });
    if (ids.every((id) => id !== null)) this.admitted.add(incarnation);
    this.#learn(replica);
    this.#known_voters.set(replica, this.#voterReplicas().length);
    this.#step(replica, { type: 'voter_count', voters: this.#voterReplicas().length });
    this.#step(replica, { type: 'join_progress', progress: { ids, learner_groups: 0, has_predecessor: true } });
  }

  /** Lets a joining replica catch up with the votes of the others. */
  #learn(replica: number): void {
    const disk = this.disks.get(replica);
    const votes = Math.max(...[...this.disks.values()].map((other) => other.votes));
    if (disk === undefined || disk.votes >= votes) return;
    this.disks.set(replica, { ...disk, votes });
    this.#step(replica, { type: 'progress', durable_progress: votes });
  }

  #broadcastStatus(replica: number): void {
    const process = this.processes.get(replica);
    if (process === undefined || !process.may_connect) return;
    const report = this.#reportOf(replica, process);
    for (const to of this.replica_numbers)
      if (to !== replica) this.packets.push({ type: 'status', from: replica, to, report });
  }

  #step(replica: number, input: Parameters<BootstrapMachine['step']>[0]): void {
    const process = this.processes.get(replica);
    if (process === undefined) return;
    for (const output of process.machine.step(input)) this.#perform(replica, process, output);
  }

  #perform(replica: number, process: Process, output: BootstrapOutput): void {
    switch (output.type) {
      case 'write':
        process.writes.push(output);
        break;
      case 'reply': {
        const hello = this.#pending_hellos.get(output.hello_id);
        if (hello === undefined) throw new Error('a reply without a hello');
        this.#pending_hellos.delete(output.hello_id);
        const report = this.#reportOf(replica, process);
        const { decision } = output;
        this.packets.push({ type: 'reply', from: replica, to: hello.from, decision, sent: hello.sent, report });
        if (decision.type === 'accepted') this.#checkRemembered(replica, hello.from, hello.sent);
        break;
      }
      case 'connect':
        process.may_connect = true;
        for (const to of this.replica_numbers) this.sendHello(replica, to);
        break;
      case 'report_changed':
        this.#broadcastStatus(replica);
        break;
      case 'may_vote':
        this.#checkVoter(replica);
        break;
      default:
        break;
    }
  }

  /** Returns a replica's report, and checks that the report matches its disk. */
  #reportOf(replica: number, { machine }: Process): NodeReport {
    const { report } = machine;
    const own = this.disks.get(replica)?.own;
    const reported = [
      report.incarnation,
      report.boot_count,
      report.agreed_members,
      report.initial_members,
      report.member_id,
    ];
    const held = [own?.incarnation, own?.boot_count, own?.agreed_members, own?.initial_members, own?.member_id];
    if (!isDeepStrictEqual(reported, held))
      this.violations.push(`replica ${replica} reported state that is not durable`);
    return report;
  }

  /** Checks that a replica has durably recorded a hello by the time it accepts it. */
  #checkRemembered(replica: number, from: number, sent: NodeReport): void {
    const known = this.disks.get(replica)?.peers.find(({ incarnation }) => incarnation === sent.incarnation);
    const is_recorded = known !== undefined && known.replica === from && known.boot_count >= sent.boot_count;
    if (!is_recorded || (known.boot_count === sent.boot_count && known.durable_progress < sent.durable_progress)) {
      this.violations.push(`replica ${replica} accepted the hello of replica ${from} before recording it`);
    }
  }
}
