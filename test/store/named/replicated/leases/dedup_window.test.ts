/** What a dedup window frees, and how it follows a reset of the time. */
import test from 'ava';
import { DigestIndex } from '../../../../../src/ts/store/queue/collections/digest_index.js';
import { DIGEST_BYTES, digestOf, digestText } from '../../../../../src/ts/store/queue/digests.js';
import { StepBudget } from '../../../../../src/ts/store/queue/step_budget.js';
import { DedupWindow } from '../../../../../src/ts/store/queue/tables/dedup_window.js';
import { SectionWriter } from '../../../../../src/ts/store/shared/sections.js';
import { countSurvivors } from '../../../../support/collector.js';
import { encoded, upTo } from './stepped.js';

const digestAt = (id: number) => String(id).padStart(DIGEST_BYTES);

/** A window in which each message was sent at the time that equals its id. */
function windowOf(count: number): DedupWindow {
  const window = new DedupWindow();
  for (const id of upTo(count)) window.add(digestAt(id), id, id);
  return window;
}

test('a longer window does not bring back an id that has expired', (t) => {
  const window = windowOf(2);
  window.expire(1, new StepBudget(10));
  t.is(window.find(digestAt(1), 0), undefined);
});

test('a large window finds exactly the ids that have not expired, also after a snapshot', (t) => {
  const digests = upTo(50_000).map((id) => digestText(digestOf(String(id))));
  const [window, restored] = [new DedupWindow(), new DedupWindow()];
  for (const [id, digest] of digests.entries()) window.add(digest, id, id);
  window.expire(9_999, new StepBudget(50_000));
  restored.decode(encoded(window));
  for (const each of [window, restored])
    t.true(digests.every((digest, id) => each.find(digest, -1) === (id < 10_000 ? undefined : id)));
});

for (const first of [0, 2 ** 30 - 2, 2 ** 32 - 3, 2 ** 45]) {
  test(`the index tells colliding entries apart from the number ${first} on`, (t) => {
    const index = new DigestIndex(first);
    const prefixes = [0, -1, 1, 0, -1, 7];
    for (const prefix of prefixes) index.add(prefix);
    for (const [removed, oldest] of prefixes.entries()) {
      index.removeOldest(oldest);
      t.deepEqual(
        prefixes.map((prefix, at) => index.findNewest(prefix, (number) => number === first + at)),
        prefixes.map((_, at) => (at > removed ? first + at : undefined)),
      );
    }
  });
}

/** The buffer of the oldest entries, which a snapshot refers to. */
function firstPageOf(window: DedupWindow): WeakRef<object> {
  const writer = new SectionWriter(0);
  window.encode(writer);
  const [, entries] = writer.parts();
  if (entries === undefined) throw new Error('the window is empty');
  return new WeakRef(entries.buffer);
}

test('a window frees the memory of the ids that have expired or were purged', async (t) => {
  const [expired, purged] = [windowOf(300), windowOf(300)];
  const pages = [expired, purged].map(firstPageOf);
  expired.expire(200, new StepBudget(300));
  purged.clear();
  t.is(await countSurvivors(pages, 0), 0);
  t.deepEqual([expired.count, purged.count], [100, 0]);
});

test('a reset of the time spends one step on each later entry, and continues where it has stopped', (t) => {
  const window = windowOf(5);
  const lower = (steps: StepBudget) => window.lowerTimes(2, () => steps.take());
  lower(new StepBudget(2));
  t.is(window.newest_ms, 5);
  const steps = new StepBudget(10);
  lower(steps);
  t.is(window.newest_ms, 2);
  t.is(steps.left, 9);
});
