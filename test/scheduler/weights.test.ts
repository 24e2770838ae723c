import test from 'ava';
import { type ConsumerLoad, type WeightSettings, weigh } from '../../src/ts/scheduler/weights.js';

const SETTINGS: WeightSettings = {
  scheduler_use_init_weight: 0,
  scheduler_max_load: 80,
  scheduler_max_mean_load_percent: 150,
  scheduler_max_init_weight_percent: 200,
  scheduler_weight_sticky: 50,
};

function loaded(...loads: (number | null)[]): ConsumerLoad[] {
  return loads.map((load) => ({ initial: 1000, weight: 1000, load }));
}

test('keeps the weights unless a consumer exceeds both the absolute and the relative limit', (t) => {
  t.deepEqual(weigh(loaded(79, 10, 10), SETTINGS), [1000, 1000, 1000], 'below the absolute limit');
  t.deepEqual(weigh(loaded(95, 90, 90), SETTINGS), [1000, 1000, 1000], 'near the mean');
  t.deepEqual(weigh([], SETTINGS), []);
});

test('lowers the weight of an overloaded consumer, raises that of an idle one, and keeps one near the mean', (t) => {
  t.deepEqual(weigh(loaded(100, 50, 30, 60), SETTINGS), [600, 1000, 2000, 1000]);
  t.deepEqual(weigh(loaded(90, 0, 30), SETTINGS), [500, 2000, 1000], 'by a factor of 2 at most');
});

test('scales the current weight, so a balanced consumer keeps its weight', (t) => {
  // The first machine has half the capacity, so half the weight gives it the same load as the second.
  const balanced = [
    { initial: 1000, weight: 500, load: 60 },
    { initial: 1000, weight: 1000, load: 60 },
    { initial: 1000, weight: 1000, load: 100 },
  ];
  const [weak, strong, busy] = weigh(balanced, { ...SETTINGS, scheduler_max_mean_load_percent: 130 });
  t.deepEqual([weak, strong], [500, 1000]);
  t.true(busy !== undefined && busy < 800);
});

test('keeps a weight between 1 and twice the configured weight', (t) => {
  const grown = { initial: 1000, weight: 1900, load: 10 };
  t.is(weigh([grown, ...loaded(100)], SETTINGS)[0], 2000);
  const small = { initial: 1, weight: 1, load: 100 };
  t.is(weigh([small, ...loaded(10)], { ...SETTINGS, scheduler_weight_sticky: 0 })[0], 1);
});

test('keeps the weights if the change is small or a load is unknown', (t) => {
  const settings = { ...SETTINGS, scheduler_weight_sticky: 500 };
  t.deepEqual(weigh(loaded(100, 50, 50), settings), [1000, 1000, 1000]);
  t.deepEqual(weigh(loaded(100, 10, null), SETTINGS), [1000, 1000, 1000]);
});

test('scheduler_use_init_weight returns the configured weights regardless of load', (t) => {
  const moved = loaded(100, 10).map((consumer) => ({ ...consumer, weight: 300 }));
  t.deepEqual(weigh(moved, { ...SETTINGS, scheduler_use_init_weight: 1 }), [1000, 1000]);
});
