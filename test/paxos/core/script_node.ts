import { crc32 } from 'node:zlib';
import { NO_BALLOT } from '../../../src/ts/paxos/core/ballot.js';
import type { Group } from '../../../src/ts/paxos/core/group.js';
import { Members } from '../../../src/ts/paxos/core/members.js';
import type { Restored } from '../../../src/ts/paxos/core/state.js';
import type { LogWrite, Snapshot } from '../../../src/ts/paxos/core/types.js';
import { membershipOf } from '../../../src/ts/paxos/core/value.js';
import { configurationOf, textsOf } from './probe.js';

/** One replica of a `Script`: its Paxos core and its in-memory disk. */
export class ScriptNode {
  id: number;
  group: Group | null = null;
  /** Appends that are not durable yet. */
  pending: { readonly append: number; readonly writes: readonly LogWrite[] }[] = [];
  readonly disk = new Map<string, LogWrite>();
  /** The checkpoint that precedes the first log entry, and the commands that were applied up to that checkpoint. */
  base: { readonly snapshot: Snapshot; readonly applied: readonly string[] } = {
    // `chain` is the running checksum of all applied values, which replicas compare to detect divergence.
    snapshot: { through: 0, chain: 0, configurations: [configurationOf([1, 2, 3])], retained_from: 1 },
    applied: [],
  };
  readonly applied: string[] = [];
  voting = true;
  paused = false;
  /** If true, `restore` returns a wrong checksum of the applied values, as if it had read a corrupt value. */
  corrupt = false;

  constructor(id: number) {
    this.id = id;
  }

  /** Makes all pending appends durable. */
  sync(): void {
    for (const { writes } of this.pending) {
      for (const write of writes) {
        this.disk.set(write.type === 'entry' ? `entry ${write.instance}` : write.type, write);
      }
    }
    this.pending = [];
  }

  /** Installs a checkpoint, local or from a peer, and deletes the entries that it covers. */
  rebase(base: ScriptNode['base']): void {
    this.base = base;
    for (const [key, write] of this.disk) {
      if (write.type === 'entry' && write.instance <= base.snapshot.through) this.disk.delete(key);
    }
  }

  /** Recovers the state for a restart, and applies the values that the log shows to be chosen. */
  restore(): Restored {
    const promise = this.disk.get('promise');
    const grant = this.disk.get('longest_grant');
    const entries = [...this.disk.values()].flatMap((write) => (write.type === 'entry' ? [write] : []));
    const { snapshot, applied } = this.base;
    this.applied.splice(0, this.applied.length, ...applied);
    const known_through = Math.max(snapshot.through, ...entries.map((entry) => entry.chosen_through));
    const members = new Members(0, snapshot.configurations);
    let { through, chain } = snapshot;
    for (let entry = this.disk.get(`entry ${through + 1}`); entry?.type === 'entry' && through < known_through; ) {
      through += 1;
      this.applied.push(...textsOf(entry.value));
      chain = crc32(entry.value, chain);
      const membership = membershipOf(entry.value);
      if (membership !== null) members.learn(through, membership);
      members.forget(through);
      entry = this.disk.get(`entry ${through + 1}`);
    }
    return {
      promised: promise?.type === 'promise' ? promise.ballot : NO_BALLOT,
      longest_grant_ms: grant?.type === 'longest_grant' ? grant.lease_ms : 0,
      chosen_through: through,
      chain: this.corrupt ? (chain ^ 1) >>> 0 : chain,
      configurations: members.list,
      entries: entries.filter(({ instance }) => instance > through),
      retained_from: snapshot.through + 1,
    };
  }
}
