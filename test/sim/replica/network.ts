/**
 * The simulated network. Paxos messages are encoded with the production codec, and may be dropped, duplicated, delayed
 * or reordered. A link may be blocked in one direction, or clogged: its messages are held for a while. Control messages
 * (connections.ts) stay in order as over TCP, so a dropped one only arrives late.
 */

import type { NodeReport } from '../../../src/ts/paxos/bootstrap/node_report.js';
import { decodeMessages, type PeerMessage } from '../../../src/ts/paxos/transport/codec.js';
import type { Connections, TransportOptions } from '../../../src/ts/paxos/transport/transport.js';
import type { Random } from '../../support/random.js';
import { type Connection, SimTransport } from './connections.js';
import type { Faults } from './faults.js';
import type { Timeline } from './timeline.js';

/** A process, as the network sees it. */
export interface Endpoint {
  readonly id: number;
  readonly alive: boolean;
  /** Runs a callback in the process, as soon as the process is not paused. */
  deliver(run: () => void): void;
  /** Called after the process has sent messages of these types. */
  sent(types: readonly PeerMessage['type'][]): void;
  /** Called when peer `by` has accepted the process's hello and durably stored the `NodeReport` in that hello. */
  onHelloAccepted(by: number, sent_report: NodeReport): void;
  /** Called when the connection to peer `to` is lost. */
  onConnectionLost(to: number): void;
}

/** An encoded peer message. */
export interface EncodedMessage {
  readonly type: PeerMessage['type'];
  readonly bytes: Uint8Array;
}

/**
 * One direction of a connection. `free_at_ms` is the arrival time of its latest control message; the next one must not
 * arrive earlier.
 */
export interface Direction {
  free_at_ms: number;
}

interface Sent extends EncodedMessage {
  readonly connection: Connection;
}

interface Clog {
  readonly until_ms: number;
  readonly packets: Sent[];
}

/** Retransmission delay of a dropped control message. */
const REPEAT_MS = 200;

/** Carries messages between the simulated transports and injects network faults. */
export class SimNetwork {
  readonly #timeline: Timeline;
  readonly #random: Random;
  readonly #faults: Faults;
  readonly #trace: (line: string) => void;
  readonly #transports = new Map<number, SimTransport>();
  readonly #blocked = new Set<string>();
  /** The messages held in each clogged link. */
  readonly #clogs = new Map<string, Clog>();
  #healthy = false;

  constructor(timeline: Timeline, random: Random, faults: Faults, trace: (line: string) => void) {
    this.#timeline = timeline;
    this.#random = random;
    this.#faults = faults;
    this.#trace = trace;
  }

  /** Creates the transport of a process, replacing any previous transport of the same replica. */
  connect(endpoint: Endpoint, options: TransportOptions): Connections {
    const transport = new SimTransport(this, this.#timeline, endpoint, options);
    this.#transports.set(endpoint.id, transport);
    transport.dial();
    return transport;
  }

  /** Returns the report that a replica would send in a hello, or null if it has no transport. */
  reportOf(id: number): NodeReport | null {
    return this.#transports.get(id)?.options.handshake_handler.report() ?? null;
  }

  /** Closes the connections of a process that died while its machine stayed up. */
  died(id: number): void {
    this.#transports.get(id)?.abandon();
  }

  leave(transport: SimTransport): void {
    const { id } = transport.endpoint;
    if (this.#transports.get(id) === transport) this.#transports.delete(id);
  }

  /** Sends a control message. `onArrival` gets the destination's transport, or null if no process listens there. */
  sendControl(
    from: number,
    to: number,
    direction: Direction,
    label: string,
    onArrival: (transport: SimTransport | null) => void,
  ): void {
    const link = linkOf(from, to);
    if (this.#blocked.has(link)) return;
    const { drop, delay, delay_mean_ms } = this.#faults;
    let at_ms = Math.max(this.#timeline.now_ms + this.#latency_ms(from, to), direction.free_at_ms);
    if (!this.#healthy) {
      if (this.#random.chance(drop)) at_ms += REPEAT_MS;
      if (this.#random.chance(delay)) at_ms += this.#random.wait(delay_mean_ms);
      at_ms = Math.max(at_ms, this.#clogs.get(link)?.until_ms ?? 0);
    }
    direction.free_at_ms = at_ms;
    this.#timeline.after(at_ms - this.#timeline.now_ms, () => {
      const transport = this.#transports.get(to) ?? null;
      if (transport === null) onArrival(null);
      else {
        transport.deliver(() => {
          this.#trace(`${from} to ${to} ${label}`);
          onArrival(transport);
        });
      }
    });
  }

  /** Notifies the caller that no process listens at machine `from`. */
  refuse(from: number, connection: Connection): void {
    const { caller } = connection;
    this.sendControl(from, caller.endpoint.id, connection.inbound, 'connection refused', (transport) => {
      if (transport === caller) caller.linkTo(from).onClosed(connection);
    });
  }

  block(from: number, to: number): void {
    this.#blocked.add(linkOf(from, to));
  }

  isBlocked(from: number, to: number): boolean {
    return this.#blocked.has(linkOf(from, to));
  }

  unblock(from: number, to: number): void {
    this.#blocked.delete(linkOf(from, to));
  }

  unblockAll(): void {
    this.#blocked.clear();
  }

  /** Holds the messages sent on a link for `duration_ms`, then delivers them in random order. */
  clog(from: number, to: number, duration_ms: number): void {
    const link = linkOf(from, to);
    if (this.#clogs.has(link)) return;
    this.#clogs.set(link, { until_ms: this.#timeline.now_ms + duration_ms, packets: [] });
    this.#timeline.after(duration_ms, () => this.#unclog(from, to));
  }

  /** Stops injecting faults and unblocks all links. */
  heal(): void {
    this.#healthy = true;
    this.unblockAll();
  }

  /** Injects faults again after `heal`. */
  resumeFaults(): void {
    this.#healthy = false;
  }

  #unclog(from: number, to: number): void {
    const packets = this.#clogs.get(linkOf(from, to))?.packets ?? [];
    this.#clogs.delete(linkOf(from, to));
    while (packets.length > 0) {
      const [packet] = packets.splice(this.#random.integer(0, packets.length - 1), 1);
      if (packet !== undefined) this.#deliver(from, to, [packet], this.#latency_ms(from, to));
    }
  }

  /** Sends Paxos messages over a connection, subject to the network faults. */
  send(from: number, to: number, connection: Connection, messages: readonly EncodedMessage[]): void {
    const packets = messages.map(({ type, bytes }) => ({ type, bytes, connection }));
    const link = linkOf(from, to);
    if (this.#blocked.has(link)) return;
    const held = this.#clogs.get(link);
    if (held !== undefined) {
      held.packets.push(...packets);
      return;
    }
    if (this.#healthy) {
      this.#deliver(from, to, packets, this.#latency_ms(from, to));
      return;
    }
    const random = this.#random;
    const { drop, duplicate, delay, delay_mean_ms } = this.#faults;
    const timely: Sent[] = [];
    for (const packet of packets) {
      if (random.chance(drop)) continue;
      const late = random.chance(delay);
      if (!late) timely.push(packet);
      if (late || random.chance(duplicate)) this.#deliver(from, to, [packet], random.wait(delay_mean_ms));
    }
    if (timely.length > 0) this.#deliver(from, to, timely, this.#latency_ms(from, to));
  }

  #latency_ms(from: number, to: number): number {
    return this.#faults.latencyBetween(from, to) * this.#random.between(0.5, 1.5);
  }

  #deliver(from: number, to: number, packets: readonly Sent[], delay_ms: number): void {
    const [first] = packets;
    if (first === undefined) return;
    const { connection } = first;
    const frame = Buffer.concat(packets.map(({ bytes }) => bytes));
    this.#timeline.after(delay_ms, () => {
      const transport = this.#transports.get(to);
      if (transport === undefined) {
        this.refuse(to, connection);
        return;
      }
      transport.deliver(() => {
        this.#trace(`${from} to ${to} ${packets.map(({ type }) => type).join(' ')}`);
        transport.receive(connection, [...decodeMessages(frame)]);
      });
    });
  }
}

function linkOf(from: number, to: number): string {
  return `${from} ${to}`;
}
