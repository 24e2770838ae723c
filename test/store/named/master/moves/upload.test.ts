/** How the master of a source divides, paces and continues its copying. */
import test from 'ava';
import { like } from '../../../../support/like.js';
import { KIB } from '../../../../support/virtual_store.js';
import { message, sendAll } from '../../fixture.js';
import { assertRefused } from '../../shared_store.js';
import { callService } from '../fixture.js';
import { EPOCH, startCopying } from './fixture.js';

type World = Awaited<ReturnType<typeof startCopying>>;

const SLOW = { bytes_per_s: KIB };

const text = (bytes: number) => 'x'.repeat(bytes);
/** The number of records in each command. */
const batches = ({ commands }: World) => commands('records').map(({ records }) => records.length);
const steps = ({ commands }: World) => commands().map(({ step }) => step);

/** Sends each message in a Paxos instance of its own. */
async function sendSingly({ send }: World, count: number): Promise<void> {
  for (let left = count; left > 0; left -= 1) await send('single');
}

function depose({ source }: World): void {
  source.log.role = () => ({ role: 'unknown' });
}

test('a command has as many records as fit into its limit, or else one', async (t) => {
  const world = await startCopying(t, { move_bytes_max: 1_000 });
  await world.send(text(400), text(400), text(400), text(2_000), text(400));
  await world.copy();
  t.deepEqual(batches(world), [2, 1, 1, 1]);
});

test('a state that is larger than a command arrives in parts', async (t) => {
  const { copy, commands } = await startCopying(t, { move_bytes_max: 100 });
  t.is((await copy()).state, 'complete');
  const sizes = commands('state').map(({ state }) => state.length);
  t.true(sizes.length > 1);
  t.is(Math.max(...sizes), 300);
});

test('a backlog is searched in limited parts, all of which are copied before the freeze', async (t) => {
  const world = await startCopying(t, { move_search_records_max: 2 });
  await sendSingly(world, 8);
  const serving: number[] = [];
  world.after('records', () => serving.push(world.source.state.serving().length));
  like(t, await world.copy(), { state: 'complete', records: 8 });
  t.true(Math.max(...batches(world)) <= 2);
  t.false(serving.includes(0));
});

test('an instance with more records than a search may collect is copied, and later searches widen again', async (t) => {
  const world = await startCopying(t, { move_search_records_max: 16 });
  await world.send(...Array(20).fill('batched'));
  await sendSingly(world, 10);
  like(t, await world.copy(), { state: 'complete', records: 30 });
  t.true(batches(world).length < 8, String(batches(world)));
});

test('a source freezes after 20 attempts to catch up with a sender, and then copies the rest', async (t) => {
  const world = await startCopying(t, { move_bytes_max: 1_000 });
  const large = message(text(3_000));
  let rounds = 0;
  world.after('records', async () => {
    if (world.source.state.serving().length === 1 && ++rounds < 30) await sendAll(world.client, 'jobs', large);
  });
  await world.send('first');
  like(t, await world.copy(), { state: 'complete', records: 21 });
  t.is(rounds, 20);
});

test('a throttled command has the records of about a second, and the pause outlasts a request', async (t) => {
  const world = await startCopying(t);
  await world.send(...Array(6).fill(text(600)));
  for (const _ of [1, 2]) await world.copy(false, SLOW);
  t.deepEqual(batches(world), [2]);
});

test('the throttle spares the messages that were sent after the copying began', async (t) => {
  const world = await startCopying(t);
  await world.copy(false, SLOW);
  await world.send(text(2 * KIB), text(2 * KIB));
  t.is((await world.copy(true, SLOW)).state, 'complete');
});

test('the throttle spares a frozen partition', async (t) => {
  const { send, applyInSource, copy } = await startCopying(t);
  await send(text(2 * KIB), text(2 * KIB));
  await applyInSource({ step: 'freeze' });
  t.is((await copy(true, SLOW)).state, 'complete');
});

test('the next request continues an upload without opening the copy again', async (t) => {
  const world = await startCopying(t);
  for (const may_freeze of [false, true]) await world.copy(may_freeze);
  t.deepEqual(steps(world), ['open', 'state', 'complete']);
});

test('a thaw ends the upload, so that a later request opens the copy again', async (t) => {
  const { copy, run, source, from, commands } = await startCopying(t);
  await copy(false);
  await run(callService(source, 'MoveStep', from, { command: { step: 'thaw', epoch: EPOCH - 1 } }));
  await copy();
  t.is(commands('open').length, 2);
});

test('a late request of an earlier epoch does not replace the upload of a later one', async (t) => {
  const world = await startCopying(t);
  await world.copy(false);
  await assertRefused(t, world.copy(true, { epoch: EPOCH - 1 }), 'queue_in_use', /does not match/);
  t.deepEqual(steps(world), ['open']);
});

test('the failure of an overtaken upload does not end the upload of a later epoch', async (t) => {
  const { beginCopy, copy, run, send, commands } = await startCopying(t);
  await send('a');
  const later = { epoch: EPOCH + 1 };
  const [overtaken] = await run(Promise.allSettled([beginCopy(), beginCopy(false, later)]));
  t.is(overtaken.status, 'rejected');
  await copy(true, later);
  t.is(commands('open').length, 2);
});

test('a repeated request sends nothing more to a target that is complete', async (t) => {
  const world = await startCopying(t);
  for (const _ of [1, 2]) t.is((await world.copy()).state, 'complete');
  t.deepEqual(steps(world), ['open', 'state', 'complete', 'open']);
});

test('a source that serves does not report a complete target as its copy', async (t) => {
  const { copy, applyInSource } = await startCopying(t);
  await copy();
  await applyInSource({ step: 'thaw' });
  await assertRefused(t, copy(), 'invalid_argument', /source has been restored/);
});

test('a deposed master does not report a complete target', async (t) => {
  const world = await startCopying(t);
  await world.copy();
  world.after('open', () => depose(world));
  await t.throwsAsync(world.copy(), { message: 'NO_MASTER' });
});

test('a deposed master sends no state of a frozen partition', async (t) => {
  const world = await startCopying(t);
  await world.applyInSource({ step: 'freeze' });
  world.after('open', () => depose(world));
  await t.throwsAsync(world.copy(), { message: 'NO_MASTER' });
  t.deepEqual(steps(world), ['open']);
});

test('a frozen partition that waits for its confirmation is not copied', async (t) => {
  const { copy, applyInSource } = await startCopying(t);
  for (const step of ['freeze', 'suspend'] as const) await applyInSource({ step });
  await assertRefused(t, copy(), 'unavailable');
});

test('a request that the source has refused is refused again after the move', async (t) => {
  const { source, target, from, to, run, send, copy, clock } = await startCopying(t);
  const request = { id: 1, delay_ms: 1, change: { id: 'early', sent_ms: clock.wall_ms(), timeout_ms: 60_000 } };
  await assertRefused(t, run(callService(source, 'RescheduleMessage', from, request)), 'message_not_found');
  await send('sent later');
  await copy();
  await run(callService(target, 'MoveStep', to, { command: { step: 'activate', epoch: EPOCH } }));
  await assertRefused(t, run(callService(target, 'RescheduleMessage', to, request)), 'message_not_found');
});
