/** Describes the history of one tree, for the log of a failed test. */
import type { GroupStatus } from '../../../../../src/ts/client.js';
import type { History } from './history.js';
import { rootOf, type Tree } from './tree.js';

/** Summarises a status in one line. */
export function describeStatus(status: GroupStatus | undefined): string {
  const { steps = [], errors, parent, group, dueAt, worker, ...rest } = status ?? {};
  return JSON.stringify({ steps: steps.map(({ name, kind }) => `${name}:${kind}`).join(' '), ...rest });
}

/** Returns the program, and a line for each run, request and operation in their order. */
export function describeTree({ starts, calls, operations, problems }: History, tree: Tree): string {
  const own_starts = starts.filter(({ label }) => rootOf(label) === tree.label);
  const labels = new Map(own_starts.map(({ id, label }) => [id, `${label} ${id}`]));
  const lines: [at: number, text: string][] = own_starts.map(({ at, id }) => [at, `${labels.get(id)} runs`]);
  for (const { id, run, round, step, key, action_key, fate, arrived_at, answered_at } of calls) {
    const what = action_key === undefined ? `${step} ${key.slice(0, 4)}` : `undo of ${step} ${action_key.slice(0, 4)}`;
    const text = `${labels.get(id)} run ${run}, round ${round}: ${what} is ${fate} by ${answered_at}`;
    if (labels.has(id)) lines.push([arrived_at, text]);
  }
  for (const { kind, id, step = '', status, is_applied = '', began_at } of operations) {
    const text = `${labels.get(id ?? '') ?? 'all'} ${kind} ${step}${is_applied} ${status ? describeStatus(status) : ''}`;
    if (id === undefined || labels.has(id)) lines.push([began_at, text]);
  }
  const codes = problems.filter(({ id, code }) => labels.has(id) && code).map(({ id, code }) => `${id} ${code}`);
  const timeline = lines.sort(([one], [other]) => one - other).map(([at, text]) => `${at} ${text}`);
  return [JSON.stringify(tree), ...timeline, `errors: ${[...new Set(codes)].join(', ')}`].join('\n');
}
