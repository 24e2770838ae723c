/** The Python client replays the same traces. record_flow_traces.ts says how to record them again. */
import { readFileSync } from 'node:fs';
import test from 'ava';
import { startFlow, TRACES_PATH, type Trace } from './flow_traces.js';

const TRACES: Trace[] = JSON.parse(readFileSync(TRACES_PATH, 'utf8'));

for (const { name, timeout_ms, steps } of TRACES) {
  test(`flow control decides as recorded with ${name}`, (t) => {
    const decide = startFlow(timeout_ms);
    for (const [event, decision] of steps) t.deepEqual(decide(event), decision, event.join(' '));
  });
}
