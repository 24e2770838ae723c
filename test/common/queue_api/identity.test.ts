import { readFileSync } from 'node:fs';
import test from 'ava';
import { messageKey, stepKey, withoutContinuations } from '../../../src/ts/common/queue_api/identity.js';

interface Vector {
  readonly id: string;
  readonly work_id?: string;
  readonly group: string;
  readonly key: string;
}

/** The tests of the Python and Go clients read the same file. */
const VECTORS: {
  messages: (Vector & { continuations: number })[];
  steps: (Vector & { step: string; version: string })[];
  inbox_ids: { inbox_id: string; in_step: string }[];
} = JSON.parse(readFileSync('test/fixtures/idempotency_keys.json', 'utf8'));

test('derives the keys of messages that all clients share', (t) => {
  for (const { id, work_id = id, group, continuations, key } of VECTORS.messages)
    t.is(messageKey(work_id, group, continuations), key);
});

test('derives the keys of steps that all clients share', (t) => {
  for (const { id, work_id = id, group, step, version, key } of VECTORS.steps)
    t.is(stepKey(work_id, group, step, version), key);
});

test('leaves the continuations out of the inbox id of a step', (t) => {
  for (const { inbox_id, in_step } of VECTORS.inbox_ids) t.is(withoutContinuations(inbox_id), in_step);
});
