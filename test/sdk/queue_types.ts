/** Uses of the SDK's types that must compile. */
import type { Message, Queue, QueueInfo, Step } from '../../src/ts/index.js';

type OrderId = string & { readonly brand: 'order' };
type Json = string | number | null | Json[] | { [name: string]: Json };
type Row<Time> = { id: OrderId; data: Json; pair: [number, Time]; list: Time[]; at?: Time; note: unknown };

/** A step changes only the types that JSON changes. */
export const record = async (step: Step, row: Row<Date>): Promise<Row<string>> => await step.run('row', () => row);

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
