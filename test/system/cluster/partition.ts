import type { Socket } from 'node:net';

/**
 * A relayed connection between two replicas. `from` is null until the dialer's first handshake message, the hello, has
 * arrived.
 */
interface Link {
  readonly dialer: Socket;
  readonly listener: Socket;
  readonly to: number;
  from: number | null;
  /** True once bytes have been dropped. The rest of the stream is then unusable. */
  lost_bytes: boolean;
}

/** Isolates one replica from its peers like a network that drops packets: connections stay open but carry no data. */
export class Partition {
  readonly #links = new Set<Link>();
  #isolated: number | null = null;

  /** Relays one connection. Pass this callback to `relayPeers`. */
  readonly relay = (dialer: Socket, listener: Socket, to: number): void => {
    const link: Link = { dialer, listener, to, from: null, lost_bytes: false };
    this.#links.add(link);
    dialer.on('data', (bytes) => {
      link.from ??= dialerOf(bytes);
      this.#forward(link, bytes, listener);
    });
    listener.on('data', (bytes) => this.#forward(link, bytes, dialer));
    for (const socket of [dialer, listener]) {
      socket.on('error', () => socket.destroy());
      socket.on('close', () => this.#end(link));
    }
  };

  /** Drops all traffic between this replica (counted from 0) and its peers. */
  isolate(replica: number): void {
    this.#isolated = replica;
  }

  /** Ends the partition. Closes the connections that lost bytes, so that the replicas redial. */
  heal(): void {
    this.#isolated = null;
    for (const link of this.#links) if (link.lost_bytes) this.#end(link);
  }

  #forward(link: Link, bytes: Buffer, to: Socket): void {
    link.lost_bytes ||= this.#isolated !== null && (link.from === this.#isolated || link.to === this.#isolated);
    if (!link.lost_bytes) to.write(bytes);
  }

  #end(link: Link): void {
    this.#links.delete(link);
    link.dialer.destroy();
    link.listener.destroy();
  }
}

/**
 * Reads the dialer's replica number from its hello (src/ts/paxos/transport/handshake.ts), and returns it counted from
 * 0.
 */
function dialerOf(bytes: Buffer): number | null {
  const [, replica] = /"from":(\d+)/.exec(bytes.toString('latin1')) ?? [];
  return replica === undefined ? null : Number(replica) - 1;
}
