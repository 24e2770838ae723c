/** Puts the entries of a workflow's journal into words, for the command line and the console. */

/** The counts of a message's children, as the HTTP API returns them. */
export type ChildCounts = Readonly<Record<'total' | 'acknowledged' | 'failed', number>>;

const format = (count: number): string => count.toLocaleString('en');

/** Returns a text such as "7 of 10 acknowledged, 1 failed, 2 unfinished". */
export function describeChildren({ total, acknowledged, failed }: ChildCounts): string {
  const open = total - acknowledged - failed;
  return `${format(acknowledged)} of ${format(total)} acknowledged, ${format(failed)} failed, ${format(open)} unfinished`;
}

/** Says what a recorded step has done. `value` is the JSON text of the application, if the step has any. */
export function describeStep({ kind, value }: { kind: string; value?: string }): { text: string; value?: string } {
  if (kind === 'sleep') return { text: 'slept' };
  if (value === undefined) return { text: kind === 'signal' ? 'timed out without a signal' : 'ran' };
  if (kind === 'spawn') return { text: `spawned ${format(Number(value))} ${value === '1' ? 'child' : 'children'}` };
  if (kind !== 'join') return { text: kind === 'signal' ? 'received its signal' : 'ran', value };
  const joined: ChildCounts & { readonly timed_out: boolean } = JSON.parse(value);
  return { text: `${joined.timed_out ? 'timed out' : 'joined'} with ${describeChildren(joined)}` };
}
