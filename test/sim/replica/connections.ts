/**
 * Simulated peer connections. Each process dials all others, sends a hello, and may send messages once the hello is
 * accepted. Reconnects, status messages and timeouts follow the TCP transport, except that control and data messages
 * share one connection.
 */

import type { Incarnation, NodeReport } from '../../../src/ts/paxos/bootstrap/node_report.js';
import { encodeMessage, type GroupMessage, type PeerMessage } from '../../../src/ts/paxos/transport/codec.js';
import type { HelloReply } from '../../../src/ts/paxos/transport/handshake.js';
import type { Connections, TransportOptions, TransportStats } from '../../../src/ts/paxos/transport/transport.js';
import type { Direction, EncodedMessage, Endpoint, SimNetwork } from './network.js';
import type { Timeline } from './timeline.js';

const STATUS_MS = 1_000;
const STATUSES_UNANSWERED_MAX = 3;
/** Shorter than in production, so that a run does not spend most of its time waiting. */
const HANDSHAKE_TIMEOUT_MS = 1_000;
const BACKOFF_MIN_MS = 50;
const BACKOFF_MAX_MS = 1_000;

/** One connection, starting with its hello. */
export interface Connection {
  readonly caller: SimTransport;
  /** The incarnation that the caller sent in its hello. */
  readonly incarnation: Incarnation;
  /** The transport that accepted the hello, or null if the connection is not established. */
  callee: SimTransport | null;
  readonly outbound: Direction;
  readonly inbound: Direction;
}

/** The simulated transport of one process. */
export class SimTransport implements Connections {
  readonly endpoint: Endpoint;
  readonly options: TransportOptions;
  readonly network: SimNetwork;
  readonly timeline: Timeline;
  closed = false;
  readonly #links = new Map<number, PeerLink>();
  /** Accepted inbound connections. */
  readonly #accepted = new Set<Connection>();
  #sent_bytes = 0;
  #dropped_messages = 0;

  constructor(network: SimNetwork, timeline: Timeline, endpoint: Endpoint, options: TransportOptions) {
    this.network = network;
    this.timeline = timeline;
    this.endpoint = endpoint;
    this.options = options;
    for (const { id } of options.replicas) if (id !== endpoint.id) this.#links.set(id, new PeerLink(this, id));
  }

  dial(): void {
    for (const link of this.#links.values()) link.dial();
    this.#sendPeriodicStatus();
  }

  send(replica: number, message: GroupMessage): void {
    const bytes = Buffer.concat(encodeMessage(message));
    this.#sent_bytes += bytes.length;
    this.#links.get(replica)?.queue.push({ type: message.message.type, bytes });
  }

  flush(): void {
    const types: PeerMessage['type'][] = [];
    for (const link of this.#links.values()) {
      const packets = link.queue.splice(0);
      if (!this.endpoint.alive || !link.send(packets)) this.#dropped_messages += packets.length;
      else for (const { type } of packets) types.push(type);
    }
    if (types.length > 0) this.endpoint.sent(types);
  }

  broadcastStatus(): void {
    for (const link of this.#links.values()) link.sendStatus();
  }

  reconnect(): void {
    for (const connection of [...this.#accepted]) this.closeInbound(connection);
    for (const link of this.#links.values()) link.reset();
  }

  setAddresses(): void {
    throw new Error('the simulator does not support address changes');
  }

  stats(): TransportStats {
    const connected_peers = [...this.#links.values()].filter(({ connected }) => connected).length;
    const [sent_bytes, dropped_messages] = [this.#sent_bytes, this.#dropped_messages];
    return { sent_bytes, sent_bytes_to: new Map(), received_bytes: 0, dropped_messages, connected_peers };
  }

  async close(): Promise<void> {
    this.closed = true;
    this.abandon();
  }

  /** Closes the inbound connections and stops listening, as the operating system does when a process exits. */
  abandon(): void {
    for (const connection of [...this.#accepted]) this.closeInbound(connection);
    this.network.leave(this);
  }

  /** Runs a callback once the process is not paused, unless the process has died or the transport is closed. */
  deliver(run: () => void): void {
    this.endpoint.deliver(() => {
      if (this.endpoint.alive && !this.closed) run();
    });
  }

  after(delay_ms: number, run: () => void): void {
    this.timeline.after(delay_ms, () => this.deliver(run));
  }

  /** Handles a hello from a peer. */
  onHello(connection: Connection, sent_report: NodeReport): void {
    const replica = connection.caller.endpoint.id;
    this.options.handshake_handler.onHello(replica, sent_report, (reply) => {
      if (!this.endpoint.alive) return;
      if (reply.type === 'accepted') {
        connection.callee = this;
        this.#accepted.add(connection);
      }
      this.#reply(connection, reply.type, (link) => link.onHelloReply(connection, sent_report, reply));
    });
  }

  /** Handles a status message from a peer. */
  onStatus(connection: Connection, report: NodeReport): void {
    if (connection.callee !== this) this.closeInbound(connection);
    else if (this.options.handshake_handler.onStatus(connection.caller.endpoint.id, report) !== null)
      this.closeInbound(connection);
    else this.#reply(connection, 'alive', (link) => link.alive(connection));
  }

  receive(connection: Connection, received: readonly GroupMessage[]): void {
    if (connection.callee !== this) {
      this.closeInbound(connection);
      return;
    }
    const caller = { replica: connection.caller.endpoint.id, incarnation: connection.incarnation };
    for (const one of received) if (this.endpoint.alive) this.options.receive(caller, one);
    if (this.endpoint.alive) this.options.afterReceive?.();
  }

  closeInbound(connection: Connection): void {
    connection.callee = null;
    this.#accepted.delete(connection);
    this.#reply(connection, 'close', (link) => link.onClosed(connection));
  }

  linkTo(id: number): PeerLink {
    const link = this.#links.get(id);
    if (link === undefined) throw new RangeError(`there is no replica ${id}`);
    return link;
  }

  #reply(connection: Connection, label: string, onArrival: (link: PeerLink) => void): void {
    const { id } = this.endpoint;
    const { caller } = connection;
    this.network.sendControl(id, caller.endpoint.id, connection.inbound, label, (transport) => {
      if (transport === caller) onArrival(caller.linkTo(id));
    });
  }

  #sendPeriodicStatus(): void {
    this.after(STATUS_MS, () => {
      for (const link of this.#links.values()) link.sendPeriodicStatus();
      this.#sendPeriodicStatus();
    });
  }
}

/** The outbound link from a process to one peer. */
class PeerLink {
  readonly queue: EncodedMessage[] = [];
  readonly #transport: SimTransport;
  readonly #to: number;
  /** The current connection or connection attempt. */
  #connection: Connection | null = null;
  connected = false;
  #unanswered = 0;
  #backoff_ms = BACKOFF_MIN_MS;

  constructor(transport: SimTransport, to: number) {
    this.#transport = transport;
    this.#to = to;
  }

  dial(): void {
    const transport = this.#transport;
    const sent_report = transport.options.handshake_handler.report();
    const directions = { outbound: { free_at_ms: 0 }, inbound: { free_at_ms: 0 } };
    const connection: Connection = {
      caller: transport,
      incarnation: sent_report.incarnation,
      callee: null,
      ...directions,
    };
    this.#connection = connection;
    this.#sendControl(connection, 'hello', (callee) => callee.onHello(connection, sent_report));
    transport.after(HANDSHAKE_TIMEOUT_MS, () => {
      if (this.#connection === connection && !this.connected) this.reset();
    });
  }

  /** Returns false if the link is not connected. */
  send(packets: readonly EncodedMessage[]): boolean {
    if (!this.connected || this.#connection === null) return false;
    if (packets.length > 0)
      this.#transport.network.send(this.#transport.endpoint.id, this.#to, this.#connection, packets);
    return true;
  }

  sendStatus(): void {
    const connection = this.#connection;
    if (!this.connected || connection === null) return;
    const report = this.#transport.options.handshake_handler.report();
    this.#sendControl(connection, 'status', (callee) => callee.onStatus(connection, report));
  }

  sendPeriodicStatus(): void {
    if (!this.connected) return;
    this.#unanswered += 1;
    if (this.#unanswered > STATUSES_UNANSWERED_MAX) this.reset();
    else this.sendStatus();
  }

  onHelloReply(connection: Connection, sent_report: NodeReport, reply: HelloReply): void {
    if (this.#connection !== connection || this.connected) return;
    const { handshake_handler } = this.#transport.options;
    if (reply.type === 'stale') handshake_handler.onStaleFolder(this.#to, sent_report);
    if (reply.type !== 'accepted') {
      this.reset();
      return;
    }
    this.connected = true;
    this.#unanswered = 0;
    this.#transport.endpoint.onHelloAccepted(this.#to, sent_report);
    if (handshake_handler.onHelloAccepted(this.#to, reply.report, sent_report) !== null) {
      this.reset();
      return;
    }
    this.#backoff_ms = BACKOFF_MIN_MS;
    const now = handshake_handler.report();
    if (now.agreed_members !== sent_report.agreed_members || now.initial_members !== sent_report.initial_members)
      this.sendStatus();
  }

  alive(connection: Connection): void {
    if (this.#connection === connection) this.#unanswered = 0;
  }

  onClosed(connection: Connection): void {
    if (this.#connection === connection) this.reset();
  }

  /** Drops the connection or connection attempt, and dials again after a backoff. */
  reset(): void {
    if (this.#connection === null) return;
    const transport = this.#transport;
    this.#connection = null;
    this.queue.length = 0;
    if (this.connected) {
      this.connected = false;
      transport.endpoint.onConnectionLost(this.#to);
      transport.options.handshake_handler.onDisconnect(this.#to);
    }
    transport.after(this.#backoff_ms, () => this.dial());
    this.#backoff_ms = Math.min(2 * this.#backoff_ms, BACKOFF_MAX_MS);
  }

  /** Sends a control message. The connection is refused if no process listens at the peer. */
  #sendControl(connection: Connection, label: string, onArrival: (callee: SimTransport) => void): void {
    this.#transport.network.sendControl(this.#transport.endpoint.id, this.#to, connection.outbound, label, (callee) => {
      if (callee === null) this.#transport.network.refuse(this.#to, connection);
      else onArrival(callee);
    });
  }
}
