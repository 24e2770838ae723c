/** Restarts the consumers of both sample deployments under a keyed load. The deployments run side by side. */
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import test, { type ExecutionContext } from 'ava';
import { freePorts } from '../../../../../harness/free_ports.js';
import { ServerProcess } from '../../../../../harness/server_process.js';
import { assert } from '../../../../../src/ts/errors.js';
import { Producer } from '../../../../../src/ts/producer/producer.js';
import { scratchFolder } from '../../../../support/folders.js';
import { LONG_PRODUCER_TIMEOUTS, until } from '../../../../support/waiting.js';

const SAMPLES = { etc: ['store'], 'etc/full': ['store', 'lock', 'scheduler'] };
/** The ports on which the samples listen. A consumer's own port only names it. */
const PORTS = /\b([567][123][09][01]|809[123])\b/g;
const HANDLER = fileURLToPath(new URL('../../../../support/handlers/traced.js', import.meta.url));
const KEYS = Array.from({ length: 16 }, (_, index) => index + 1);
const SEND_PAUSE_MS = 500;
const ROUNDS_MAX = 3_000;
/** Longer than a session's timeout plus the time in which a substitute learns that the owner is back. */
const SLOW_WORK_MS = 25_000;
/** The load continues for this long after the last start, while that consumer regains its queues. */
const HAND_BACK_MS = 5_000;
const POLL_MS = 250;

/** Copies a sample to `folder`, with free ports and the tracing handler. */
async function copySample(sample: string, folder: string): Promise<void> {
  const names = readdirSync(sample).filter((name) => name.endsWith('.conf'));
  const read = (name: string): string => readFileSync(join(sample, name), 'utf8');
  const used = [...new Set(names.flatMap((name) => read(name).match(PORTS) ?? []))];
  const free = await freePorts(used.length);
  mkdirSync(join(folder, 'etc'));
  for (const name of names) {
    const text = read(name)
      .replace(PORTS, (port) => `${free[used.indexOf(port)]}`)
      .replace(new RegExp(`(\\./)?${sample}/`, 'g'), `${folder}/etc/`)
      .replace('"consumer": {', `$& "handlers": ${JSON.stringify([{ handle_id: 1, module: HANDLER }])},`);
    writeFileSync(join(folder, 'etc', name), text);
  }
  writeFileSync(join(folder, 'runs.log'), '');
}

async function startSample(t: ExecutionContext, sample: string, kinds: readonly string[]) {
  const folder = scratchFolder(t);
  await copySample(sample, folder);
  const serving = new Set<string>();
  const start = async (server: ServerProcess): Promise<void> => {
    serving.delete(server.name);
    server.start();
    await until(`${server.name} serves`, () => serving.has(server.name), POLL_MS);
  };
  const serversOf = (kind: string): ServerProcess[] =>
    [0, 1, 2].map((index) => {
      const name = `${kind}_server.${index}`;
      const onLine = (line: string): void => {
        if (line.includes('serves')) serving.add(name);
      };
      return new ServerProcess({
        name,
        launcher: resolve(`bin/${kind}_main`),
        conf: `etc/${name}.conf`,
        folder,
        onLine,
      });
    });
  const consumers = serversOf('consumer');
  for (const servers of [kinds.flatMap(serversOf), consumers]) {
    t.teardown(() => Promise.all(servers.map((server) => server.stop())).then(() => undefined));
    await Promise.all(servers.map(start));
  }
  /** The handlers' starts and ends, in the order in which they happened. */
  const events = () =>
    [...readFileSync(join(folder, 'runs.log'), 'utf8').matchAll(/(\w+) (\d+) (\d+) (\d+) (\d+)\n/g)].map(
      ([, event, key, number, pid, worker]) => ({
        step: `${event} ${number}`,
        key: Number(key),
        pid: Number(pid),
        worker: Number(worker),
      }),
    );
  const global_config_path = join(folder, 'etc', 'globalconfig.conf');
  const producer = await Producer.open({ global_config_path, ...LONG_PRODUCER_TIMEOUTS });
  t.teardown(() => producer.close());
  const sent = new Map<number, number>();
  /** Sends the next item of a key, and returns its number. */
  const send = async (key: number, work_ms: number): Promise<number> => {
    const number = sent.get(key) ?? 0;
    sent.set(key, number + 1);
    await producer.enqueue({ pub_id: 1, handle_id: 1, uin: key, buffer: `${key} ${number} ${work_ms}` });
    return number;
  };
  /** Sends an item, and returns the consumer and the worker that start it. */
  const probe = async (key: number, work_ms = 0) => {
    const step = `start ${await send(key, work_ms)}`;
    const find = () => events().find((event) => event.key === key && event.step === step);
    await until(`key ${key} is served`, () => find() !== undefined, POLL_MS);
    const event = find();
    const consumer = consumers.find(({ pid }) => pid === event?.pid);
    assert(event !== undefined && consumer !== undefined, 'a running consumer has started the item');
    return { consumer, worker: event.worker };
  };
  const assertOnceInOrder = async (): Promise<void> => {
    for (const [key, count] of sent) {
      const steps = (): string[] => events().flatMap((event) => (event.key === key ? event.step : []));
      await until(`key ${key} is drained`, () => steps().includes(`end ${count - 1}`), POLL_MS);
      const expected = Array.from({ length: count }, (_, number) => [`start ${number}`, `end ${number}`]);
      t.deepEqual(steps(), expected.flat(), `key ${key}`);
    }
    t.log(`${events().length / 2} runs`);
  };
  return { consumers, start, send, probe, assertOnceInOrder };
}

for (const absences_s of [[1, 15], [40]]) {
  test.serial(`no item repeats or overtakes while each consumer in turn stops for ${absences_s.join(' and ')} s`, (t) =>
    inBothSamples(t, async ({ consumers, start, send, assertOnceInOrder }) => {
      let is_restarting = true;
      const load = async (key: number): Promise<void> => {
        for (let round = 0; is_restarting && round < ROUNDS_MAX; round += 1) {
          // The keys have different speeds, so that a stop finds finished items behind unfinished ones.
          await send(key, 20 * key);
          await delay(SEND_PAUSE_MS);
        }
      };
      const restart = async (): Promise<void> => {
        for (const away_s of absences_s) {
          for (const consumer of consumers) {
            await consumer.stop();
            await delay(away_s * 1_000);
            await start(consumer);
          }
        }
        await delay(HAND_BACK_MS);
      };
      const endLoad = (): void => {
        is_restarting = false;
      };
      await Promise.all([restart().finally(endLoad), ...KEYS.map(load)]);
      await assertOnceInOrder();
    }),
  );
}

test.serial('a slow substitute finishes its item, and a frozen or killed one loses its queue', (t) =>
  inBothSamples(t, async ({ start, probe, assertOnceInOrder }) => {
    const { consumer: first } = await probe(1);
    await first.stop();
    await probe(1, SLOW_WORK_MS);
    await start(first);
    await probe(1);
    await assertOnceInOrder();

    for (const signal of ['SIGSTOP', 'SIGKILL'] as const) {
      const { consumer: owner } = await probe(1);
      await owner.stop();
      const { consumer: substitute, worker } = await probe(1);
      process.kill(worker, signal);
      substitute.signal(signal);
      try {
        await start(owner);
        t.not((await probe(1)).consumer, substitute);
      } finally {
        if (signal === 'SIGSTOP') process.kill(worker, 'SIGCONT');
        substitute.signal('SIGCONT');
      }
    }
  }),
);

/** Waits for both scenarios even if one fails, so that the other starts no process after the teardown. */
async function inBothSamples(
  t: ExecutionContext,
  scenario: (sample: Awaited<ReturnType<typeof startSample>>) => Promise<void>,
): Promise<void> {
  t.timeout(900_000);
  const runs = Object.entries(SAMPLES).map(([sample, kinds]) => startSample(t, sample, kinds).then(scenario));
  await Promise.allSettled(runs);
  await Promise.all(runs);
}
