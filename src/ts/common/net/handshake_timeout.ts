const LONGEST_MS = 20_000;

/**
 * The time limit of the handshakes with one server. A server that is short of CPU time accepts connections late. If its
 * clients always gave up earlier and connected again, it would spend its time on connections that they have closed.
 */
export class HandshakeTimeout {
  length_ms: number;
  readonly #shortest_ms: number;

  constructor(shortest_ms: number) {
    this.#shortest_ms = shortest_ms;
    this.length_ms = shortest_ms;
  }

  /** Takes the time after which a handshake has succeeded or timed out, and gives the next one twice as long. */
  observe(elapsed_ms: number): void {
    this.length_ms = Math.min(Math.max(2 * elapsed_ms, this.#shortest_ms), LONGEST_MS);
  }
}
