/** The names and numbers of workflows that stores and their clients share. */
import { checkArgument, QueueError } from './errors.js';
import { checkKey, STEP_VALUE_BYTES_MAX } from './limits.js';

/** The kinds of a journal's entries, with their numbers in requests, commands and snapshots. */
export const StepKind = { run: 0, sleep: 1, signal: 2, spawn: 3, join: 4 } as const;

/** The names of the kinds, by their numbers. */
export const STEP_KINDS = Object.keys(StepKind) as readonly (keyof typeof StepKind)[];

/** What a suspended workflow waits for, as its status says it. */
export type WaitKind = 'sleep' | 'signal' | 'children';

/** The kinds of entries that suspend a workflow. */
export const WAITS: ReadonlyMap<number, WaitKind> = new Map([
  [StepKind.sleep, 'sleep'],
  [StepKind.signal, 'signal'],
  [StepKind.join, 'children'],
]);

/** The ways in which a child can end, in the order of their numbers in snapshots. */
export const CHILD_OUTCOMES = ['acknowledged', 'dead_lettered', 'expired', 'purged', 'aborted', 'lost'] as const;

/** The way in which a child has ended. */
export type ChildEnding = (typeof CHILD_OUTCOMES)[number];

/** Throws `workflow_limit` if an amount exceeds its limit. `owner` and `unit` make the message, as in "a journal". */
export function checkLimit(amount: number, limit: number, owner: string, unit: string): void {
  if (amount > limit) throw new QueueError('workflow_limit', `${owner} may have at most ${limit} ${unit}`);
}

/** Checks the name and the value of a step or a signal. Throws QueueError. */
export function checkEntry(name: string, value: string): void {
  checkArgument(name !== '', 'name must not be empty', 'name');
  checkKey('name', name);
  checkArgument(value.isWellFormed(), 'value must be valid Unicode', 'value');
  checkLimit(Buffer.byteLength(value), STEP_VALUE_BYTES_MAX, `the value of "${name}"`, 'bytes');
}
