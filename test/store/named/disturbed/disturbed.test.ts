/** This file needs a process of its own, because it changes the cost of steps. */
import test from 'ava';
import { Random } from '../../../support/random.js';
import { SEED } from '../../../support/seeded.js';
import { IS_SOAK } from '../../../support/tiers.js';
import { TEST_TIMEOUT_MS } from '../../../support/waiting.js';
import { withCostlySteps } from '../costly_steps.js';
import { DISTURBANCES } from './disturbances.js';
import { CATALOG_OPERATIONS } from './operations/catalog.js';
import { DEAD_LETTER_OPERATIONS } from './operations/dead_letters.js';
import { MESSAGE_OPERATIONS } from './operations/messages.js';
import { WORKER_OPERATIONS } from './operations/workers.js';
import type { Step } from './stepped_cluster.js';
import { type Aim, type Disturbance, describeStep, type Operation, Trial } from './trial.js';

const OPERATIONS: Record<string, Operation> = {
  ...DEAD_LETTER_OPERATIONS,
  ...MESSAGE_OPERATIONS,
  ...CATALOG_OPERATIONS,
  ...WORKER_OPERATIONS,
};

/** A command then handles three messages. */
const STEP_COST = 400;

type Name = keyof typeof DISTURBANCES;
type Case = readonly [title: string, disturbance: Disturbance, aim: Aim];

const NAMES = Object.keys(DISTURBANCES) as Name[];
/** The disturbances that share a trial in a usual run. */
const COPIES: Name[] = [
  'a request arrives twice',
  'a request arrives again after the end',
  'a checkpoint truncates the log',
];
// biome-ignore format: a list
const FAILURES: Name[] = [
  'a request is lost', 'a reply is lost', 'the log refuses a proposal', 'a proposal times out, but is applied',
  'a read of the log fails',
];

/** Strikes at the first step of each description, so that one trial meets them all and still advances. */
function everywhere(...names: Name[]): Case {
  const all = names.map((name): Disturbance => DISTURBANCES[name]);
  const strike: Disturbance['strike'] = (trial, step) =>
    Promise.all(all.map((each) => each.at.includes(step.kind) && each.strike(trial, step)));
  const met = new Set<string>();
  const aim: Aim = (step) => met.size < met.add(describeStep(step)).size;
  return [`${names.join(', ')}, everywhere`, { at: all.flatMap(({ at }) => at), is_recurring: true, strike }, aim];
}

/** One case for each of the steps from `first` on at which a disturbance can happen. */
function atEachStep(name: Name, steps: readonly Step[], first = 0): Case[] {
  const disturbance: Disturbance = DISTURBANCES[name];
  return [...steps.entries()]
    .filter(([index, { kind }]) => index >= first && disturbance.at.includes(kind))
    .map(([index, step]) => [
      `${name} at step ${index}, ${describeStep(step)}`,
      disturbance,
      (_, each) => each === index,
    ]);
}

/** The soak has every case. In a usual run, the disturbances take turns from one operation to the next. */
function casesOf({ steps: all, length, begun_at }: Trial, turn: number): Case[] {
  const steps = all.slice(0, length);
  const isRecurring = (name: Name): boolean => 'is_recurring' in DISTURBANCES[name];
  const shared = [everywhere(...COPIES), everywhere(...FAILURES)];
  if (IS_SOAK) {
    const alone = NAMES.filter(isRecurring).map((name) => everywhere(name));
    return [...shared, ...alone, ...NAMES.flatMap((name) => atEachStep(name, steps))];
  }
  const random = new Random(SEED + turn);
  const inTurn = (names: Name[], count: number): Name[] =>
    names.filter((_, at) => (at + turn * count) % names.length < count);
  const recurring = NAMES.filter((name) => isRecurring(name) && ![...COPIES, ...FAILURES].includes(name));
  const single = NAMES.filter((name) => !isRecurring(name));
  const late: Name[] = begun_at === undefined ? [] : ['a message arrives', 'a message dies'];
  return [
    ...shared,
    ...inTurn(recurring, 1).map((name) => everywhere(name)),
    ...inTurn(single, 2).map((name) => random.pick(atEachStep(name, steps))),
    ...late.flatMap((name) => atEachStep(name, steps, begun_at).slice(0, 1)),
  ];
}

for (const [turn, [name, operation]] of Object.entries(OPERATIONS).entries()) {
  test.serial(`${name} ends with its effect, whatever happens between two of its steps`, (t) =>
    withCostlySteps(STEP_COST, async () => {
      t.timeout(IS_SOAK ? 10 * TEST_TIMEOUT_MS : TEST_TIMEOUT_MS);
      const undisturbed = new Trial();
      t.deepEqual(await undisturbed.run(operation), [], 'without a disturbance');
      for (const [title, disturbance, aim] of casesOf(undisturbed, turn)) {
        const trial = new Trial(disturbance, aim);
        t.deepEqual(await trial.run(operation), [], title);
        if (!disturbance.is_recurring) t.is(trial.strikes, 1, title);
      }
    }),
  );
}
