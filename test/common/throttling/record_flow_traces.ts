/**
 * Records the decisions of the SDK's flow control in front of a simulated disk. After a deliberate change, run this:
 *
 *   npm run build && node dist/test/common/throttling/record_flow_traces.js
 *
 * Then change the Python client until clients/python/tests/test_flow_control.py passes again.
 */
import { writeFileSync } from 'node:fs';
import { BATCH_MESSAGES_MAX } from '../../../src/ts/common/queue_api/api_limits.js';
import { type Decision, type FlowEvent, startFlow, TRACES_PATH, type Trace } from './flow_traces.js';

/** A number of requests, with the messages per second that are offered and that the disk stores meanwhile. */
type Phase = [requests: number, offered: number, stored: number];
type Scenario = [name: string, timeout_ms: number | null, message_bytes: number, ...phases: Phase[]];

const SCENARIOS: readonly Scenario[] = [
  ['an overload that ends and returns', 10_000, 20_000, [20, 125, 25], [12, 1, 100], [10, 250, 25]],
  ['a short time limit and a disk that changes speed', 3_000, 5_000, [22, 900, 300], [12, 900, 120], [12, 900, 400]],
  ['a very slow disk', 30_000, 50_000, [20, 10, 2], [8, 10, 30]],
  ['an outage during a backlog', 30_000, 20_000, [14, 125, 25], [2, 50, 0], [14, 125, 25]],
  ['empty bodies', 5_000, 0, [24, 8_000, 2_000]],
  ['a slow first reply to a small request', 30_000, 100, [1, 1, 0.4], [4, 500, 1_000]],
  ['no time limit', null, 20_000, [8, 125, 25]],
];
/** The factors by which the times of successive requests vary. */
const JITTER = [1, 1.31, 0.73, 1.13, 0.61, 1.43, 0.89];
const FAILURE_MS = 4_321;
const CALLS_PER_REQUEST = 3;

function record([name, timeout_ms, message_bytes, ...phases]: Scenario): Trace {
  const decide = startFlow(timeout_ms);
  const steps: Trace['steps'] = [];
  /** When each waiting message expires. */
  const deadlines: number[] = [];
  let now_ms = 0;

  function step(kind: FlowEvent[0], items: number): Decision {
    const event: FlowEvent = [kind, items, items * message_bytes, now_ms];
    const decision = decide(event);
    steps.push([event, decision]);
    return decision;
  }

  function offer(items: number): void {
    const [is_accepted] = step('admit', items);
    if (is_accepted) deadlines.push(...Array<number>(items).fill(now_ms + (timeout_ms ?? Infinity)));
  }

  let window_bytes: number | null = null;
  for (const [requests, offered, stored] of phases) {
    for (let at = 0; at < requests; at += 1) {
      const expired = deadlines.splice(0, deadlines.filter((deadline) => deadline <= now_ms).length);
      if (expired.length > 0) step('drop', expired.length);
      offer(1);
      const fitting = Math.ceil((window_bytes ?? Infinity) / message_bytes);
      const items = deadlines.splice(0, Math.min(fitting, BATCH_MESSAGES_MAX)).length;
      step('begin', items);
      const request_ms = stored === 0 ? FAILURE_MS : ((1_000 * items) / stored) * (JITTER[at % JITTER.length] ?? 1);
      const pause_ms = Math.ceil(request_ms / CALLS_PER_REQUEST);
      for (let call = 0; call < CALLS_PER_REQUEST; call += 1) {
        now_ms += pause_ms;
        offer(Math.ceil((offered * pause_ms) / 1_000));
      }
      [, window_bytes] = step('end', stored === 0 ? 0 : items);
    }
  }
  return { name, timeout_ms, steps };
}

// Each step gets a line, so that a diff shows where the decisions change.
writeFileSync(TRACES_PATH, `${JSON.stringify(SCENARIOS.map(record)).replace(/\[\["|\{/g, '\n$&')}\n`);
