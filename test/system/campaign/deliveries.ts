/**
 * The file to which all consumers append what they have handled. They write before they acknowledge, so its order is
 * the real order across processes, and a killed worker loses no line.
 */
import { appendFileSync, openSync, readFileSync } from 'node:fs';

/** One successful run of a handler. */
export interface Delivery {
  /** The queue and the consumer group, as `queue/group`. */
  readonly consumer: string;
  /** What the sender has put into the body. It is unique for each send. */
  readonly token: string;
  readonly id: string;
}

/** Writes and reads the file. */
export class Deliveries {
  readonly path: string;
  readonly #file: number;
  readonly #consumers = new Map<string, Map<string, string[]>>();
  #partial_line = '';

  constructor(path: string) {
    this.path = path;
    appendFileSync(path, '');
    this.#file = openSync(path, 'r');
  }

  record(delivery: Delivery): void {
    appendFileSync(this.path, `${JSON.stringify({ at: new Date(), pid: process.pid, ...delivery })}\n`);
  }

  /** Records what a handler has returned. The encoding keeps braces out of the line. */
  recordResult(queue: string, id: string, result: unknown): void {
    this.record({ consumer: `${queue}/results`, token: encodeURIComponent(JSON.stringify(result)), id });
  }

  /** What a handler has returned for a message, or undefined if none has finished it. */
  resultOf(queue: string, id: string): unknown {
    const [token] = [...this.of(`${queue}/results`)].find(([, ids]) => ids.includes(id)) ?? [];
    return token === undefined ? undefined : JSON.parse(decodeURIComponent(token));
  }

  /** Maps each token of a consumer to the ids of its deliveries. The tokens are in the order of their first delivery. */
  of(consumer: string): ReadonlyMap<string, readonly string[]> {
    const lines = (this.#partial_line + readFileSync(this.#file, 'utf8')).split('\n');
    this.#partial_line = lines.pop() ?? '';
    // SIGKILL can cut a write at a page boundary. The next writer then continues that line.
    for (const line of lines) this.#add(JSON.parse(line.slice(line.lastIndexOf('{'))));
    return this.#consumers.get(consumer) ?? new Map();
  }

  #add({ consumer, token, id }: Delivery): void {
    const tokens = this.#consumers.get(consumer) ?? new Map<string, string[]>();
    this.#consumers.set(consumer, tokens.set(token, [...(tokens.get(token) ?? []), id]));
  }
}
