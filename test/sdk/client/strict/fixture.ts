/** A strict and a lenient client in one process. */
import type { ExecutionContext } from 'ava';
import { SILENT_LOGGER } from '../../../../src/ts/common/diagnostics/logger.js';
import type { Client, CreateQueueOptions, GroupStatus, Queue } from '../../../../src/ts/index.js';
import { newName, open, SETTINGS } from '../fixture.js';

/** One new queue, as each of the two clients sees it. */
export interface Pair {
  readonly strict: Queue;
  readonly lenient: Queue;
  readonly clients: Readonly<Record<'strict' | 'lenient', Client>>;
  /** The warnings that the strict client has logged, each with its fields. */
  readonly lines: string[];
}

/** The lenient client creates the queue, so it lacks `stableKeys`. */
export async function openPair(t: ExecutionContext, url: string, settings?: CreateQueueOptions): Promise<Pair> {
  const lines: string[] = [];
  const logger = { ...SILENT_LOGGER, warn: (...parts: unknown[]) => void lines.push(JSON.stringify(parts)) };
  const clients = { strict: await open(t, url, { strict: true, logger }), lenient: await open(t, url) };
  const lenient = await clients.lenient.createQueue(newName(), { ...SETTINGS, ...settings });
  return { strict: clients.strict.queue(lenient.name), lenient, clients, lines };
}

/** Resolves to the last status of a message. */
export async function endOf(queue: Queue, id: string): Promise<GroupStatus | undefined> {
  let last: GroupStatus | undefined;
  for await (const status of queue.follow(id)) last = status;
  return last;
}

/** Lets a test pass what the types forbid. */
export function untyped(value: unknown): never {
  return value as never;
}
