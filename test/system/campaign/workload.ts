/** What all workloads share. A workload uses a few features, and throws if one of them breaks a documented rule. */

import assert from 'node:assert/strict';
import { setTimeout as delay } from 'node:timers/promises';
import { type CreateQueueOptions, PhxQueueError, type Queue } from '../../../src/ts/client.js';
import { Client } from '../../../src/ts/sdk/client.js';
import type { Random } from '../../support/random.js';
import type { Deliveries } from './deliveries.js';
import type { Evidence } from './readback.js';
import { waitingForSpace, whenThereIsSpace } from './refusals.js';
import { stretched } from './slowdown.js';

const POLL_MS_MIN = 200;
const POLL_MS_MAX = 3_000;
const LEASE_MS = 3_000;

/** The limit of every call and wait. On an overloaded machine, the restart of a store alone takes minutes. */
export const PATIENT = { timeoutMs: Number(process.env['PHXQUEUE_TEST_PATIENCE_MS'] ?? 360_000) };

/** What a client needs to use the cluster. */
export interface Credentials {
  readonly apiKey: string;
  readonly tls: { readonly ca: string };
  readonly ca_file: string;
}

/** Returns the variables that give the credentials to a program. */
export function environmentOf({ apiKey, ca_file }: Credentials): Record<string, string> {
  return { PHXQUEUE_API_KEY: apiKey, PHXQUEUE_CA_FILE: ca_file };
}

/** What a workload is made from. */
export interface Context extends Evidence {
  /** The URLs of the proxies. */
  readonly urls: readonly string[];
  readonly credentials: Credentials;
  /** One client that uses the stream, and one that uses HTTP. */
  readonly clients: readonly Client[];
  readonly deliveries: Deliveries;
  readonly random: Random;
  readonly folder: string;
  /** Empty if PostgreSQL is not installed. */
  readonly postgres_url: string;
  /** Adds 1 to an entry of the report's `effects`. */
  count(effect: string): void;
}

/** A scenario that repeats throughout the faults. */
export interface Workload {
  /** The mean time between two cycles, before `Load` stretches it. */
  readonly rest_ms: number;
  /** Runs the scenario to its end, so the load adapts to a slow machine. `id` is unique. */
  cycle(id: string): Promise<void>;
  /** Stops whatever sends without a cycle. */
  stop?(): Promise<void>;
  /** Checks the totals, once the queues have drained. */
  check?(cycles: number): Promise<void>;
}

/** Creates a queue whose attempts no fault can use up. The returned function opens it on a random transport. */
export async function createQueue(
  { clients, random }: Context,
  name: string,
  options: CreateQueueOptions = {},
): Promise<() => Queue<string>> {
  const defaults = { maxAttempts: 0, backoffMinMs: 50, backoffMaxMs: 300, keepResults: true };
  await random.pick(clients).createQueue(name, { leaseMs: stretched(LEASE_MS), ...defaults, ...options });
  return () => waitingForSpace(random.pick(clients).queue<string>(name), PATIENT.timeoutMs);
}

/**
 * Makes a request, and repeats it under one change id until its outcome is known. The SDK's own `purge`, `replay`,
 * `cancel` and redrive give up at an unknown outcome, which would leave the totals unknown too.
 */
export function request<Reply>(
  { clients, random }: Context,
  method: string,
  path: string,
  body?: object,
): Promise<Reply> {
  const session = Client.sessionOf(random.pick(clients));
  const call = () => session.request<Reply>(method, `/v1/${path}`, { body, repeatable: true });
  return whenThereIsSpace(call, { timeout_ms: PATIENT.timeoutMs, is_idempotent: false });
}

/** Polls until `holds` is true. By default the interval grows, so that polls do not slow down a recovery. */
export async function eventually(
  what: string,
  holds: () => boolean | Promise<boolean>,
  poll_ms?: number,
): Promise<void> {
  const began_ms = performance.now();
  while (!(await holds())) {
    const waited_ms = performance.now() - began_ms;
    if (waited_ms > PATIENT.timeoutMs) throw new Error(`gave up waiting until ${what}`);
    await delay(poll_ms ?? Math.min(stretched(POLL_MS_MIN) + waited_ms / 10, POLL_MS_MAX));
  }
}

/** Returns a handler for `catch` that turns errors with these codes into undefined. */
export function tolerate(...codes: string[]): (error: unknown) => undefined {
  return (error) => {
    if (!(error instanceof PhxQueueError && codes.includes(error.code))) throw error;
  };
}

/** Asserts the counts of a queue and of each of its groups, which are exact through any fault. */
export async function assertCounts(
  queue: Queue<string>,
  expected: Partial<Record<'sent' | 'acknowledged' | 'discarded' | 'deadLettered', number | undefined>>,
): Promise<void> {
  const { sent, groups } = await queue.info();
  for (const { name, acknowledged, discarded, deadLettered } of groups) {
    const consumer = `${queue.name}/${name}`;
    assert.deepEqual(
      { consumer, sent, acknowledged, discarded, deadLettered },
      { consumer, sent, acknowledged: sent, discarded: 0, deadLettered: 0, ...expected },
    );
  }
}
