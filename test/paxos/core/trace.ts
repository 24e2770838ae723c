/** Helpers shared by the trace tests. */
import { readFileSync, writeFileSync } from 'node:fs';
import { resolve } from 'node:path';
import type { ExecutionContext } from 'ava';
import type { CoreOptions } from '../../../src/ts/paxos/core/types.js';
import { Script } from './script.js';

const REWRITE = process.env['PHXQUEUE_REWRITE'] === '1';

/** Compares the script's trace with the stored one. With PHXQUEUE_REWRITE=1 it overwrites the stored one first. */
export function compare(t: ExecutionContext, name: string, script: Script): void {
  const path = resolve('test/paxos/traces', `${name}.txt`);
  if (REWRITE) writeFileSync(path, script.text);
  t.deepEqual(script.text.split('\n'), readFileSync(path, 'utf8').split('\n'));
}

/** A script in which replica 1 has been elected. The others' pre-votes are dropped until then. */
export function scriptWithLeader(options: Partial<CoreOptions> = {}): Script {
  const script = new Script(options);
  script.lose(({ from, message }) => from !== 1 && message.type === 'pre_vote');
  script.pass(120);
  script.heal();
  return script;
}
