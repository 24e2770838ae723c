/** Runs a driver: the program through which the conformance suite uses one client. */
import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { createInterface } from 'node:readline';

/** Any JSON value of a case or a driver. */
export type Json = ReturnType<typeof JSON.parse>;

/** The end of a call: the client's return value, or the fields of its error. */
export interface Outcome {
  readonly returns?: Json;
  readonly fails?: Json;
}

/** One driver process, which serves many cases at once. docs/internals/testing.md#drivers has its protocol. */
export class Driver {
  /** What the process has written to standard error. */
  stderr = '';
  readonly #child: ChildProcessWithoutNullStreams;
  readonly #calls = new Map<number, (outcome: Outcome) => void>();
  readonly #events = new Map<string, Json[]>();
  #next_id = 0;
  #end: Outcome | undefined;

  constructor([command = '', ...args]: readonly string[]) {
    this.#child = spawn(command, args);
    this.#child.stdin.on('error', () => undefined);
    this.#child.stderr.setEncoding('utf8').on('data', (text: string) => {
      this.stderr += text;
    });
    createInterface({ input: this.#child.stdout }).on('line', (line) => {
      const { id, client, ...rest } = JSON.parse(line);
      if (id === undefined) this.eventsOf(client).push(rest);
      else this.#calls.get(id)?.(rest);
    });
    this.#child.on('close', () => {
      this.#end = { fails: { code: 'driver_ended', detail: this.stderr } };
      for (const resolve of this.#calls.values()) resolve(this.#end);
    });
  }

  /** Starts a call on the client with this name. The driver starts calls in order, and runs them concurrently. */
  call(client: string, command: object): Promise<Outcome> {
    if (this.#end !== undefined) return Promise.resolve(this.#end);
    this.#next_id += 1;
    const id = this.#next_id;
    this.#child.stdin.write(`${JSON.stringify({ id, client, ...command })}\n`);
    return new Promise((resolve) => this.#calls.set(id, resolve));
  }

  /** The events of a client's workers so far. The list grows. */
  eventsOf(client: string): Json[] {
    const events = this.#events.get(client) ?? [];
    this.#events.set(client, events);
    return events;
  }

  stop(): void {
    this.#child.kill('SIGKILL');
  }
}
