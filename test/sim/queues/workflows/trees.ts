/** The queues of the simulated workflows, and the steps that follow from the body of a message. */
import type { OutgoingMessage } from '../../../../src/ts/store_client/queues/sending/sender.js';
import { Random } from '../../../support/random.js';

/** Operators only abort and redrive the messages of this queue, so every rule applies to it in full. */
export const FLOWS = 'flows';
/** The `dead_letter_queue` of `FLOWS`. */
export const FAILED = 'failed-flows';
/** In some runs, this queue is purged or replayed, or its messages are cancelled or expire. */
export const TASKS = 'tasks';
/** In some runs, this queue is deleted and created again, and the sends that wait for it are dropped. */
export const SCRATCH = 'scratch';
/** The groups that run workflows. */
export const PLACES = [
  { queue: FLOWS, group: 'a' },
  { queue: FLOWS, group: 'b' },
  { queue: TASKS, group: 'a' },
  { queue: SCRATCH, group: 'a' },
] as const;
/** A queue and one of its groups. */
export type Place = (typeof PLACES)[number];

/** The step with which every workflow begins. Its value is unique, and so identifies the journal. */
export const FIRST_STEP = 'begin';
/** The name of every signal. */
export const SIGNAL = 'go';

/** The body of a message. */
export interface Job {
  readonly seed: number;
  /** The number of levels of the tree below this message. */
  readonly height: number;
  /** For a child: its name in the rules, and the group whose outcome counts. */
  readonly child?: { readonly name: string; readonly group: string };
}

/** A spawn. `offset` is the number of children of the earlier spawns. */
export interface SpawnStep {
  readonly kind: 'spawn';
  readonly name: string;
  readonly to: Place;
  readonly offset: number;
  readonly jobs: readonly Job[];
  readonly on_dead_child: 'fail' | 'wait';
}

/** A wait. `total` is the number of children before it. */
export interface WaitStep {
  readonly kind: 'time' | 'signal' | 'children';
  readonly name: string;
  readonly timeout_ms: number | undefined;
  readonly total: number;
}

/** A step of a workflow. */
export type Step = SpawnStep | WaitStep | { readonly kind: 'run'; readonly name: string };

/** The steps after `FIRST_STEP`, which are the same in every attempt. */
export function stepsOf({ seed, height }: Job): Step[] {
  const random = new Random(seed);
  const steps: Step[] = [];
  let total = 0;
  const wait = (kind: WaitStep['kind'], name: string, timeout_chance: number): void => {
    steps.push({ kind, name, total, timeout_ms: random.chance(timeout_chance) ? random.pick([30, 300]) : undefined });
  };
  for (let left = height === 0 ? 0 : random.pick([1, 1, 2]); left > 0; left -= 1) {
    const jobs = Array.from({ length: random.integer(1, 3) }, () => drawJob(random, random.integer(0, height - 1)));
    const on_dead_child = (seed + left) % 3 === 0 ? 'wait' : 'fail';
    steps.push({ kind: 'spawn', name: `spawn ${left}`, to: random.pick(PLACES), offset: total, jobs, on_dead_child });
    total += jobs.length;
    if (random.chance(0.85)) wait('children', `join ${left}`, 0.25);
  }
  if (random.chance(0.3)) steps.push({ kind: 'run', name: 'charge' });
  if (random.chance(0.2)) wait('time', 'pause', 1);
  if (random.chance(0.3)) wait('signal', SIGNAL, 0.4);
  return steps;
}

/** Draws a tree with at most `height` levels below its root. */
export function drawJob(random: Random, height: number): Job {
  return { seed: random.integer(0, 2 ** 31), height };
}

/** The message of a job. Each height has its own key, so that no child waits for an ancestor. */
export function messageOf(job: Job): OutgoingMessage {
  const random = new Random(job.seed + 1);
  return {
    body: Buffer.from(JSON.stringify(job)),
    key: random.chance(0.2) ? `k${job.height}` : '',
    tenant: random.pick(['', '', 'x']),
    delay_ms: random.chance(0.1) ? 100 : 0,
  };
}
