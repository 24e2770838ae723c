/** What commands.test.ts shares with its long cases. */
import { join } from 'node:path';
import type { ExecutionContext } from 'ava';
import { storeTool } from '../../../src/ts/cli/store_tool.js';
import { Caller } from '../../store/caller.js';
import { StoreCluster } from '../../store/store_fixture.js';
import { NO_LEADER_BALANCING } from '../../support/topic_settings.js';

interface Outcome {
  readonly status: number;
  readonly lines: readonly string[];
  readonly errors: readonly string[];
}

/** Runs the tool in this process, and collects its output. */
export async function run(cluster: StoreCluster, ...args: string[]): Promise<Outcome> {
  const lines: string[] = [];
  const errors: string[] = [];
  const output = { print: (line: string) => lines.push(line), printError: (line: string) => errors.push(line) };
  const status = await storeTool(['-f', join(cluster.folder, 'global.conf'), ...args], output);
  return { status, lines, errors };
}

/** Starts a store whose masters stay in place. */
export async function startThreeReplicas(t: ExecutionContext): Promise<{ cluster: StoreCluster; caller: Caller }> {
  // Masters must not change: the lease is long enough for a busy machine, and leader balancing is postponed.
  const topic = { store_paxos_master_lease: 5_000, ...NO_LEADER_BALANCING };
  const cluster = await StoreCluster.start(t, { replicas: 3, groups: 2, topic });
  return { cluster, caller: new Caller(t, cluster) };
}
