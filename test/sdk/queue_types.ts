/** Uses of the SDK's types that must compile. */
import type { QueueInfo, Step } from '../../src/ts/index.js';

type OrderId = string & { readonly brand: 'order' };
type Json = string | number | null | Json[] | { [name: string]: Json };
type Row<Time> = { id: OrderId; data: Json; pair: [number, Time]; list: Time[]; at?: Time; note: unknown };

/** A step changes only the types that JSON changes. */
export const record = async (step: Step, row: Row<Date>): Promise<Row<string>> => await step.run('row', () => row);

/** The stores of a queue's partitions can be read. */
export const storeOf = (info: QueueInfo): number | undefined => info.placement?.[0];
