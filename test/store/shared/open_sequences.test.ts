/**
 * `OpenSequences` maps the sequence numbers that a producer may still resend to the cursors of their items. It stores
 * consecutive numbers as one run. `settle` removes the numbers that the producer will never resend.
 */
import test from 'ava';
import { OpenSequences } from '../../../src/ts/store/shared/open_sequences.js';
import { fc } from '../../support/seeded.js';

const HIGHEST = 60;

type Step =
  | { readonly kind: 'add'; readonly first: number; readonly items: number; readonly cursor: number }
  | { readonly kind: 'settle'; readonly below: number };

const step: fc.Arbitrary<Step> = fc.oneof(
  fc.record({
    kind: fc.constant('add' as const),
    first: fc.integer({ min: 1, max: HIGHEST }),
    items: fc.integer({ min: 1, max: 8 }),
    // Runs merge when their cursors have the same offset from their sequence numbers.
    cursor: fc.constantFrom(100, 200, Number.MAX_SAFE_INTEGER),
  }),
  fc.record({ kind: fc.constant('settle' as const), below: fc.nat(HIGHEST) }),
);

test('behaves like a map from sequence number to cursor', (t) => {
  let settled = 0;
  fc.assert(
    fc.property(fc.array(step, { maxLength: 40 }), fc.nat(20), (steps, count) => {
      const open = new OpenSequences();
      const model = new Map<number, number>();
      for (const each of steps) {
        if (each.kind === 'settle') {
          const gone = [...model.keys()].filter((sequence) => sequence < each.below);
          for (const sequence of gone) model.delete(sequence);
          t.is(open.settle(each.below), gone.length);
          settled += gone.length;
          continue;
        }
        const { first, items } = each;
        const sequences = Array.from({ length: items }, (_, i) => first + i);
        if (sequences.some((sequence) => model.has(sequence))) continue;
        const cursor = Math.min(each.cursor + first, Number.MAX_SAFE_INTEGER);
        for (const sequence of sequences) {
          model.set(sequence, Math.min(cursor + (sequence - first), Number.MAX_SAFE_INTEGER));
        }
        open.add({ first, items, cursor });
      }
      const ascending = [...model.keys()].sort((one, other) => one - other);
      t.is(open.size, model.size);
      t.is(open.last, ascending.at(-1) ?? 0);
      for (let sequence = 0; sequence <= HIGHEST + 10; sequence += 1) {
        t.is(open.cursorOf(sequence), model.get(sequence), `sequence ${sequence}`);
      }
      if (count > 0 && count <= open.size) t.is(open.lowestOf(count), ascending.at(-count) ?? 0);
    }),
    { numRuns: 500 },
  );
  t.true(settled > 100, `${settled} sequences were settled`);
});

test('an Add that continues the previous one extends its run', (t) => {
  const open = new OpenSequences();
  open.add({ first: 1, items: 100, cursor: 7 });
  open.add({ first: 101, items: 50, cursor: 107 });
  t.deepEqual(open.runs, [{ first: 1, items: 150, cursor: 7 }]);
  open.add({ first: 151, items: 1, cursor: 300 });
  t.is(open.runs.length, 2, 'a gap in the cursors starts a new run');
});
