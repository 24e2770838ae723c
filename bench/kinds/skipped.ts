/** Shows what millions of skipped messages of one key cost another queue, while a group starts, drains and replays. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Queue } from '../../src/ts/client.js';
import { assert } from '../../src/ts/errors.js';
import type { Engine, Options } from '../common/options.js';
import { progress, whole } from '../common/output.js';
import type { Row } from '../common/row.js';
import { BODY, rowOf, withSetup } from './setup.js';

const BATCH = 1_000;
/** The number of messages that the filter lets pass. The skipped ones lie between them. */
const WANTED = 4;
const SENDERS = 4;
const PROBE_PAUSE_MS = 5;

/** Measures the duration of each step, and the slowest send to another queue meanwhile. */
export function measureSkipped(options: Options, engine: Engine): Promise<Row[]> {
  const backlog = options.number('backlog');
  progress(`kinds: ${engine}, ${whole(backlog)} skipped messages`);
  return withSetup(engine, async ({ client }) => {
    // The group `default` has no worker, and so keeps all messages.
    const [events, other] = [await client.createQueue('events'), await client.createQueue('other')];
    const [early, late] = [events.group('early'), events.group('late')];
    await early.create({ kinds: ['wanted'] });
    await fill(events, backlog);
    const steps = {
      'no work': () => sleep(100 * options.number('seconds')),
      'a hot key': () => drain(events, early.name),
      'a new group': () => late.create({ kinds: ['wanted'] }).then(() => drain(events, late.name)),
      'a replay': () => early.replay(0).then(() => drain(events, early.name)),
    };
    const rows: Row[] = [];
    for (const [name, step] of Object.entries(steps)) rows.push(rowOf(engine, name, await beside(other, step())));
    return rows;
  });
}

async function fill(queue: Queue, count: number): Promise<void> {
  const batch = Array.from({ length: BATCH }, () => ({ body: BODY, key: 'hot' }));
  const skipped = queue.kind('skipped');
  for (let number = 0; number < WANTED; number += 1) {
    for (let sent = 0; sent < count / WANTED; sent += SENDERS * BATCH)
      await Promise.all(Array.from({ length: SENDERS }, () => skipped.sendBatch(batch)));
    await queue.kind('wanted').send(number, { key: 'hot' });
  }
}

async function drain(queue: Queue, group: string): Promise<void> {
  for (let number = 0; number < WANTED; number += 1) {
    const [message] = await queue.receive({ group, waitMs: 60_000 });
    assert(message?.body === number, 'the group gets its messages in order');
    await message.ack();
  }
}

async function beside(other: Queue, step: Promise<unknown>): Promise<Record<string, number>> {
  const began_ms = performance.now();
  const ended = step.then(() => true);
  let slowest_send_ms = 0;
  const probe = async (): Promise<void> => {
    do {
      const sent_ms = performance.now();
      await other.send(BODY);
      slowest_send_ms = Math.max(slowest_send_ms, performance.now() - sent_ms);
    } while (!(await Promise.race([ended, sleep(PROBE_PAUSE_MS, false)])));
  };
  await Promise.all([ended, probe()]);
  return { duration_ms: performance.now() - began_ms, slowest_send_ms };
}
