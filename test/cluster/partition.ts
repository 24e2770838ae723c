import type { Socket } from 'node:net';

/** Two replicas that talk; who called is known from the first bytes. */
interface Talk {
  readonly caller: Socket;
  readonly callee: Socket;
  readonly to: number;
  from: number | null;
  /** Bytes were swallowed: what followed them would make no sense. */
  is_torn: boolean;
}

/** Cuts one replica off from its peers as a network does that drops packets: connections stay, and nothing comes through. */
export class Partition {
  readonly #talks = new Set<Talk>();
  #isolated: number | null = null;

  /** For `relayPeers`. */
  readonly relay = (caller: Socket, callee: Socket, to: number): void => {
    const talk: Talk = { caller, callee, to, from: null, is_torn: false };
    this.#talks.add(talk);
    caller.on('data', (bytes) => {
      talk.from ??= callerOf(bytes);
      this.#pass(talk, bytes, callee);
    });
    callee.on('data', (bytes) => this.#pass(talk, bytes, caller));
    for (const socket of [caller, callee]) {
      socket.on('error', () => socket.destroy());
      socket.on('close', () => this.#end(talk));
    }
  };

  /** From now on this replica, counted from 0, and the others hear nothing from each other. */
  isolate(replica: number): void {
    this.#isolated = replica;
  }

  /** All hear each other again, once they have called anew. */
  heal(): void {
    this.#isolated = null;
    for (const talk of this.#talks) if (talk.is_torn) this.#end(talk);
  }

  #pass(talk: Talk, bytes: Buffer, to: Socket): void {
    talk.is_torn ||= this.#isolated !== null && (talk.from === this.#isolated || talk.to === this.#isolated);
    if (!talk.is_torn) to.write(bytes);
  }

  #end(talk: Talk): void {
    this.#talks.delete(talk);
    talk.caller.destroy();
    talk.callee.destroy();
  }
}

/** The caller's introduction begins with its number, counted from 1 (src/ts/paxos/transport/handshake.ts). */
function callerOf(bytes: Buffer): number | null {
  const [, replica] = /"from":(\d+)/.exec(bytes.toString('latin1')) ?? [];
  return replica === undefined ? null : Number(replica) - 1;
}
