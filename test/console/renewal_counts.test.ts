import test from 'ava';
import { RenewalCounts } from '../../src/ts/console/renewal_counts.js';

const DAY_MS = 86_400_000;

test('a renewal removes the counts of the sign-ins that have not been renewed for 30 days', (t) => {
  const items = new Map([['other', 'text']]);
  const counts = new RenewalCounts({
    get length() {
      return items.size;
    },
    key: (index) => [...items.keys()][index] ?? null,
    getItem: (name) => items.get(name) ?? null,
    setItem: (name, value) => void items.set(name, value),
    removeItem: (name) => void items.delete(name),
  });
  for (const began_ms of [1, 2, 3]) counts.set(began_ms, 1, 0);
  counts.set(3, 2, 29 * DAY_MS);
  t.is(counts.get(1), 1);
  counts.set(4, 1, 31 * DAY_MS);
  t.deepEqual(
    [1, 2, 3, 4].map((began_ms) => counts.get(began_ms)),
    [0, 0, 2, 1],
  );
  t.deepEqual([items.size, items.get('other')], [3, 'text']);
});
