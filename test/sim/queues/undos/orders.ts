/** The queues of the simulated orders, and the steps that follow from the body of one. */
import { Random } from '../../../support/random.js';

/** The queue of the roots, its `dead_letter_queue` in some runs, and the queue of their children. */
export const SALES = 'sales';
export const FAILED_SALES = 'failed-sales';
export const SUPPLIES = 'supplies';

/** The body of a message. */
export interface Job {
  readonly seed: number;
  /** The number of levels of the tree below this message. */
  readonly height: number;
  /** For a child: the identity of its parent, and the name and the key of its invoke. */
  readonly parent?: { readonly work: string; readonly step: string; readonly key: string };
}

/** A step of an order. A `run` has an effect only if it declares something. */
export interface Step {
  readonly name: string;
  readonly kind: 'run' | 'sleep' | 'invoke';
  readonly declares: 'undo' | 'final' | undefined;
  /** For an invoke: the seed of its child. */
  readonly seed: number;
}

/** The steps of a job, which are the same in every attempt. The first one has an undo, and none after a final one has. */
export function stepsOf({ seed, height }: Job): Step[] {
  const random = new Random(seed);
  const steps: Step[] = [];
  const add = (kind: Step['kind'], declares?: Step['declares']): void => {
    steps.push({ name: `step ${steps.length}`, kind, declares, seed: random.integer(0, 2 ** 31) });
  };
  const actionKind = (): Step['kind'] => (height > 0 && random.chance(0.5) ? 'invoke' : 'run');
  add('run', 'undo');
  for (let left = random.integer(0, 3); left > 0; left -= 1) {
    if (random.chance(0.25)) add('sleep');
    else add(actionKind(), random.chance(0.7) ? 'undo' : undefined);
  }
  if (random.chance(0.6)) add(actionKind(), 'final');
  if (random.chance(0.4)) add(random.pick(['run', 'sleep']));
  return steps;
}
