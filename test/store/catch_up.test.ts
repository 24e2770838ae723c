/** A replica that was away while the others truncated their logs: it gets a checkpoint, whatever happens on the way. */
import test, { type ExecutionContext } from 'ava';
import { stateHash } from '../sim/state_check.js';
import { SHORT_POLL_MS, until, untilFound } from '../support/patience.js';
import { entriesAfter } from './index_entries.js';
import { type Filter, Replicas, trim } from './replicas.js';

const AWAY = 3;

/** Items of which all but the newest 20 were acknowledged, and replica 3 stopped since the first ones; the log is truncated. */
async function withOneAway(t: ExecutionContext): Promise<Replicas> {
  const three = await Replicas.start(t);
  await three.addAll(5);
  await three.settled();
  await three.stop(AWAY);
  await three.addAll(100);
  await three.acknowledge(20);
  await three.settled();
  await three.checkpoint();
  for (const { node } of three.running.values()) {
    const { first_retained, checkpoint } = node.status(0);
    t.true(first_retained > 10 && first_retained <= checkpoint);
  }
  return three;
}

/** The same, started again: it lacks entries that its checkpoint needs, and gets none. */
async function withOneFetching(t: ExecutionContext) {
  const three = await withOneAway(t);
  three.filter = noValues;
  await three.start(AWAY);
  const { node } = three.at(AWAY);
  await until('it fetches', () => node.status(0).fetches, SHORT_POLL_MS);
  return { three, node, master: await three.master() };
}

/** In the end all hold the same state, from which every retained item can be read. */
async function inTheEnd(t: ExecutionContext, three: Replicas): Promise<void> {
  await three.add();
  await three.settled();
  for (const { machine } of three.running.values()) trim(machine);
  t.is(new Set([...three.running.values()].map(({ machine }) => stateHash(machine, 1))).size, 1);
  const { node, machine } = three.at(AWAY);
  let items = 0;
  for (const { index } of machine.queues()) {
    for (const { instance, offset, item_bytes } of entriesAfter(index)) {
      const value = await node.value(0, instance);
      t.regex(Buffer.from(value.subarray(offset, offset + item_bytes)).toString('latin1'), /item \d+ x{100}/);
      items += 1;
    }
  }
  t.true(items > 0);
}

/** Lets the first `count` parts of a checkpoint through to the replica that was away, and no more. */
function parts(count: number): { readonly filter: Filter; readonly came: () => number; readonly from: () => number } {
  // On a busy machine one may be asked for, and come, twice.
  const offsets = new Set<number>();
  let sender = 0;
  const filter: Filter = (from, to, received) => {
    const { message } = received;
    if (message.type !== 'snapshot_part' || to !== AWAY) return received;
    sender = from;
    offsets.add(message.offset);
    return offsets.size > count ? null : received;
  };
  return { filter, came: () => offsets.size, from: () => sender };
}

const everything: Filter = (_from, _to, received) => received;
const noValues: Filter = (_from, to, received) => {
  return to === AWAY && received.message.type === 'learn' ? null : received;
};

test('it catches up by a checkpoint while the others go on, and has the same state', async (t) => {
  const three = await withOneAway(t);
  const stop = three.load();
  await three.start(AWAY);
  const goes_on = new RegExp(`^${AWAY} group 0: goes on behind the checkpoint`);
  await untilFound('it goes on', () => three.lines.find((line) => goes_on.test(line)));
  await stop();
  await inTheEnd(t, three);
});

test('whoever is away once more catches up once more', async (t) => {
  const three = await withOneAway(t);
  await three.start(AWAY);
  await three.settled();
  await inTheEnd(t, three);
  await three.stop(AWAY);
  await three.addAll(50);
  await three.acknowledge(5);
  await three.settled();
  await three.checkpoint();
  await three.start(AWAY);
  await inTheEnd(t, three);
});

test('a receiver that dies while parts come begins again', async (t) => {
  const three = await withOneAway(t);
  const { filter, came } = parts(3);
  three.filter = filter;
  await three.start(AWAY);
  await until('some parts have come', () => came() > 3, SHORT_POLL_MS);
  await three.crash(AWAY);
  three.filter = everything;
  await three.start(AWAY);
  await inTheEnd(t, three);
});

test('a receiver that dies while entries are missing begins again, and takes part meanwhile', async (t) => {
  const three = await withOneAway(t);
  three.filter = noValues;
  await three.start(AWAY);
  const fetches = /^3 group 0: instances \d+ to \d+, which its checkpoint needs, are fetched; it goes on meanwhile/;
  await untilFound('it fetches', () => three.lines.find((line) => fetches.test(line)));
  t.false(three.at(AWAY).node.status(0).stands_still);
  // How much of the old one was known to be chosen when it was started is a matter of timing.
  t.true(three.at(AWAY).machine.lastCursor(0) <= 5, 'until all is there the old state stays');
  await three.crash(AWAY);
  await three.start(AWAY);
  const { node } = three.at(AWAY);
  t.false(node.status(0).stands_still);
  three.filter = everything;
  await inTheEnd(t, three);
});

test('another replica may lose its disk while entries are missing: the one that lacks them votes', async (t) => {
  const { three, node, master } = await withOneFetching(t);
  const lost = 3 - master;
  await three.stop(lost);
  three.wipe(lost);
  await three.start(lost);
  // Chosen by the two others, the only ones with a vote.
  await three.add();
  t.true(node.status(0).fetches);
  three.filter = everything;
  await until('it takes part', () => three.at(lost).node.not_ready_reason === '');
  await inTheEnd(t, three);
});

test('who lacks entries gives way to one that has them', async (t) => {
  const { three, node, master } = await withOneFetching(t);
  await three.stop(3 - master);
  // The master hears no answers: only the one that lacks entries can be elected.
  three.filter = (from, to, received) => {
    const { type } = received.message;
    const lost = to === AWAY ? type === 'heartbeat' : type === 'pre_vote_reply';
    return lost ? null : noValues(from, to, received);
  };
  await until('it leads', () => node.status(0).role === 'leader', SHORT_POLL_MS);
  three.filter = noValues;
  t.is(await three.master(), master);
  t.true(node.status(0).fetches);
});

test('when a sender dies another one goes on where it stopped', async (t) => {
  const three = await withOneAway(t);
  const { filter, came, from } = parts(3);
  three.filter = filter;
  await three.start(AWAY);
  await until('some parts have come', () => came() > 3, SHORT_POLL_MS);
  const sender = from();
  await three.crash(sender);
  // Of the parts that come, not of the requests: the other one may have been asked already.
  const offsets: number[] = [];
  three.filter = (source, _to, received) => {
    const { message } = received;
    if (message.type !== 'snapshot_part') return received;
    if (source === sender) return null;
    offsets.push(message.offset);
    return received;
  };
  await inTheEnd(t, three);
  t.is(Math.min(...offsets), 3 * 500);
});

test('a damaged part is asked for again', async (t) => {
  const three = await withOneAway(t);
  let damaged = 0;
  three.filter = (_from, to, received) => {
    const { message } = received;
    if (to !== AWAY || message.type !== 'snapshot_part' || damaged > 0) return received;
    damaged += 1;
    const bytes = Uint8Array.from(message.bytes);
    bytes[7] = (bytes[7] ?? 0) ^ 4;
    return { ...received, message: { ...message, bytes } };
  };
  await three.start(AWAY);
  await inTheEnd(t, three);
  t.is(damaged, 1);
  t.is(three.lines.filter((line) => /a damaged part of a checkpoint came from replica/.test(line)).length, 1);
});
