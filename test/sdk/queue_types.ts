/** Uses of the SDK's types that must compile. */
import type { Message, Queue, QueueInfo, RunOptions, Step, UndoContext } from '../../src/ts/index.js';

type OrderId = string & { readonly brand: 'order' };
type Json = string | number | null | Json[] | { [name: string]: Json };
type Row<Time> = { id: OrderId; data: Json; pair: [number, Time]; list: Time[]; at?: Time; note: unknown };

/** A step changes only the types that JSON changes. */
export const record = async (step: Step, row: Row<Date>): Promise<Row<string>> => await step.run('row', () => row);

/** An undo gets the value of its action as a later run gets it, and does not change the step's type. */
export async function useUndos(step: Step, jobs: Queue, shared: RunOptions): Promise<[{ at: string }, string, number]> {
  const charge = async () => ({ at: new Date() });
  const resize = jobs.kind<number, number, string>('resize');
  // @ts-expect-error: the action may have had its effect without a recorded value
  void step.run('charge', charge, { undo: ({ value }) => value.at });
  // @ts-expect-error: the undo takes another value
  void step.run('charge', charge, { undo: (_: UndoContext<number>) => undefined });
  // @ts-expect-error: the same for a child's result
  void step.invoke('resize', resize, 1, { undo: ({ value }) => value?.toFixed() });
  return [
    await step.run('charge', charge, { undo: ({ value, actionKey }) => value?.at.concat(actionKey) }),
    await step.invoke('resize', resize, 1, { undo: ({ value }) => value?.trim() }),
    await step.run('count', () => 1, shared),
  ];
}

/** The stores of a queue's partitions can be read. */
export const storeOf = (info: QueueInfo): number | undefined => info.placement?.[0];

/** Each kind has its own body and result. */
export function useKinds(jobs: Queue, message: Message): void {
  const resize = jobs.kind<{ width: number }, { width: number }, string>('resize');
  void resize.send({ width: 800 });
  // @ts-expect-error: the body is that of another kind
  void resize.send({ to: 'ada@example.com' });
  // @ts-expect-error: the same for a follow-up
  message.sendOnAck(resize, { width: 'wide' });
  // @ts-expect-error: the same for a child
  void message.step.invoke('resize', resize, { to: 'ada@example.com' });
  // @ts-expect-error: the handler returns another result
  jobs.workKinds([resize.handledBy(({ body }) => body.width)]);
}
