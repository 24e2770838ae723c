/** Writes the `PhxQueue-Change` header, with which a change takes effect at most once, and only while the user waits. */

/** The browser's clock counts as wrong if it differs from the server's by more than this. */
const CLOCK_TOLERANCE_MS = 500;

/** What to add to the browser's clock to get the server's. */
let clock_offset_ms = 0;

/** The cluster's time, as far as the console knows it. */
export function clusterNow(): number {
  return Date.now() + clock_offset_ms;
}

/** Corrects the browser's clock by a time that the server has just sent. */
export function noteClusterTime(server_ms: number): void {
  if (Math.abs(server_ms - clusterNow()) > CLOCK_TOLERANCE_MS) clock_offset_ms = server_ms - Date.now();
}

/** The header of one request. */
export class ChangeStamp {
  readonly header: string;
  readonly #sent_ms = clusterNow();

  constructor(timeout_ms: number) {
    // A plain HTTP page beyond loopback has no `crypto.randomUUID`.
    const id = Array.from(crypto.getRandomValues(new Uint32Array(4)), (word) => word.toString(16).padStart(8, '0'));
    this.header = `id=${id.join('')}, sent=${this.#sent_ms}, timeout=${timeout_ms}, age=0`;
  }

  /** Returns whether the reply shows that the stamp had a wrong time. Later stamps then have the server's. */
  correctClock(reply: Headers): boolean {
    const server_ms = Number(reply.get('phxqueue-time') ?? Number.NaN);
    const is_wrong = server_ms < this.#sent_ms - CLOCK_TOLERANCE_MS || server_ms > clusterNow() + CLOCK_TOLERANCE_MS;
    if (is_wrong) clock_offset_ms = server_ms - Date.now();
    return is_wrong;
  }
}
