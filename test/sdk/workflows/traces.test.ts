// Runs the scheduler's text traces, which the Python client runs too. traces/README.md explains their lines.
import { readdirSync, readFileSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';
import test, { type ExecutionContext } from 'ava';
import { type Message, NonRetryableError } from '../../../src/ts/index.js';
import { TEST_TIMEOUT_MS } from '../../support/waiting.js';
import { type Answer, fakeServer, type Seen } from '../client/fake_server.js';
import { gate, open, SETTINGS } from '../client/fixture.js';

const FOLDER = 'test/sdk/workflows/traces';
const DAY_MS = 86_400_000;
/** The fields of a request that a trace shows. */
const FIELDS = ['name', 'value', 'begin', 'then', 'attempt', 'for', 'pending', 'start_only', 'dead'];
/** A wrong client gets this long to show an event too many. A correct one passes with any value. */
const SURPLUS_MS = 5;

/** Something that one side provides and the other awaits, in either order. */
type Gate<Value> = ReturnType<typeof gate<Value>>;

/** A line that the test causes, and the lines with which the client must respond. */
interface Exchange {
  readonly cause: string;
  readonly effects: string[];
}

function parse(text: string): { program: string; exchanges: Exchange[] } {
  const [first = '', ...lines] = text.split(/\r?\n/).filter((line) => line !== '' && !line.startsWith('#'));
  const exchanges: Exchange[] = [];
  for (const line of lines) {
    if (line.startsWith('> ')) exchanges.push({ cause: line.slice(2), effects: [] });
    else (exchanges.at(-1) as Exchange).effects.push(line.trim());
  }
  return { program: first.replace('handler: ', ''), exchanges };
}

/** An object stands for the step that it names. */
function show(field: unknown): string {
  if (Array.isArray(field)) return field.map(show).join();
  return typeof field === 'object' ? (field as { name: string }).name : String(field);
}

/** A request travels, so only the events of one actor have a certain order. */
function byActor(lines: readonly string[]): string[] {
  const actorOf = (line: string): string => line.slice(0, line.indexOf(' '));
  return lines.toSorted((a, b) => actorOf(a).localeCompare(actorOf(b)));
}

/** Plays the server and the application, and lists what the client does. */
class Player {
  readonly #events: string[] = [];
  #changed = gate();
  readonly #journal: object[] = [];
  #deliveries = 0;
  #delivery = gate<object>();
  readonly #requests = new Map<string, Gate<Answer>>();
  readonly #actions = new Map<string, Gate<string>>();

  /** Answers a request, as soon as the trace says how. */
  async serve({ path, body }: Seen): Promise<Answer> {
    const route = path.split('/')[4];
    if (route === undefined) return { body: { feature_level: 9, queues: [] } };
    if (route === 'receive') {
      // A worker that closes repeats its receive without a wait, in case that has leased something.
      if (!body.wait_ms) return { body: { messages: [], lease_ms: SETTINGS.leaseMs } };
      const message = await this.#delivery.opened;
      this.#delivery = gate();
      return { body: { messages: [message], lease_ms: SETTINGS.leaseMs } };
    }
    // Timers cause these requests.
    if (route === 'watch') return 'hang';
    const accepted = { body: { results: [{ ok: true }] } };
    if (route === 'extend' || route === 'running-steps') return accepted;
    // After a failure, Node.js records the start of a plain step beside its next request, and Python before it.
    if (body.begin !== undefined && body.begin.action_key === undefined) return { body: {} };
    const fields = FIELDS.filter((key) => (body[key] ?? false) !== false).map((key) => `${key}=${show(body[key])}`);
    const request = [route, ...fields].join(' ');
    this.#note(`worker sends ${request}`);
    if (route === 'ack' || route === 'nack' || route === 'release') return accepted;
    const answer = gate<Answer>();
    this.#requests.set(request, answer);
    return answer.opened;
  }

  /** Runs the program of a trace. */
  async handle(message: Message, program: string): Promise<void> {
    const runBranch = async (branch: string): Promise<void> => {
      for (const call of branch.split(' then ')) await this.#call(message, call);
    };
    try {
      for (const stage of program.split(', ')) await Promise.all(stage.split(' & ').map(runBranch));
    } catch (error) {
      this.#note('handler throws');
      throw error;
    }
    this.#note('handler returns');
  }

  /** Makes a line of a trace happen. */
  cause(line: string): void {
    const [actor, word, ...rest] = line.split(' ');
    const text = rest.join(' ');
    if (actor === 'journal') this.#journal.push(JSON.parse(text));
    else if (line === 'server delivers') this.#deliver();
    else if (actor === 'server') this.#answer(text);
    else take(this.#actions, `${actor} ${word}`).open(text);
  }

  /** Returns the new events, once there are as many as expected or one of them is wrong. */
  async takeEvents(expected: readonly string[]): Promise<string[]> {
    const events = this.#events;
    const timeout = delay(TEST_TIMEOUT_MS / 4, 'timeout', { ref: false });
    while (events.length < expected.length && events.every((event) => expected.includes(event))) {
      if ((await Promise.race([this.#changed.opened, timeout])) === 'timeout') break;
    }
    await delay(SURPLUS_MS);
    return events.splice(0);
  }

  #note(event: string): void {
    this.#events.push(event);
    this.#changed.open();
    this.#changed = gate();
  }

  #deliver(): void {
    this.#deliveries += 1;
    const steps = this.#journal.splice(0);
    this.#delivery.open({ id: 'id', receipt: `r${this.#deliveries}`, body: '1', headers: {}, attempt: 1, steps });
  }

  #answer(text: string): void {
    const [request = '', json = ''] = text.split(' with ');
    const body = JSON.parse(json);
    take(this.#requests, request).open({ status: body.status, body });
  }

  async #call({ step }: Message, call: string): Promise<void> {
    const [head = '', ...options] = call.split(' with ');
    const [kind = '', name = ''] = head.split(' ');
    const run_options = {
      ...(options.includes('retry') && { retry: { backoffMinMs: DAY_MS } }),
      ...(options.includes('undo') && { undo: () => this.#act(`undo ${name}`) }),
    };
    const starters: Record<string, () => Promise<unknown>> = {
      run: () => step.run(name, () => this.#act(`action ${name}`), run_options),
      sleep: () => step.sleep(name, DAY_MS),
      signal: () => step.waitFor(name),
      continue: () => step.continueAsNew(),
    };
    const start = starters[kind];
    if (start === undefined) throw new Error(`a trace cannot call "${call}"`);
    try {
      const value = await start();
      this.#note(value === undefined ? `handler gets ${name}` : `handler gets ${name} = ${value}`);
    } catch (error) {
      if (!options.includes('catch')) throw error;
      this.#note(`handler catches ${name}`);
    }
  }

  async #act(action: string): Promise<unknown> {
    const end = gate<string>();
    this.#actions.set(action, end);
    this.#note(`${action} starts`);
    const [how, value] = (await end.opened).split(' ');
    if (how === 'throws') throw new Error('unavailable');
    if (how === 'refuses') throw new NonRetryableError('declined');
    return value && JSON.parse(value);
  }
}

/** Removes and returns the entry whose key begins with these words. */
function take<Value>(open: Map<string, Value>, words: string): Value {
  const found = [...open].find(([key]) => `${key} `.startsWith(`${words} `));
  if (found === undefined) throw new Error(`"${words}" is not in progress`);
  open.delete(found[0]);
  return found[1];
}

async function follow(t: ExecutionContext, file: string): Promise<void> {
  const { program, exchanges } = parse(readFileSync(`${FOLDER}/${file}`, 'utf8'));
  const player = new Player();
  const { url } = await fakeServer(t, (request) => player.serve(request));
  const client = await open(t, url, { transport: 'http' });
  const options = { concurrency: 1, onError: () => undefined };
  const worker = client.queue('any').work((message) => player.handle(message, program), options);
  for (const [at, { cause, effects }] of exchanges.entries()) {
    player.cause(cause);
    t.deepEqual(byActor(await player.takeEvents(effects)), byActor(effects), `after event ${at + 1}: ${cause}`);
  }
  await worker.close();
  t.deepEqual(await player.takeEvents([]), [], 'after the last event');
}

for (const file of readdirSync(FOLDER).filter((name) => name.endsWith('.txt'))) {
  test(`the scheduler follows ${file}`, (t) => follow(t, file));
}
