/** Deliberate bugs in the Paxos core, the node and the log, which the simulator of whole replicas must catch. */
import { CORE_MUTANTS, TWO_VALUES, UNSAFE_LEASE } from '../../support/core_mutants.js';
import type { PlantedMutant } from '../../support/mutants.js';

const LOST_IDENTITY = /votes under an identity whose data was lost/;
const MISSING_ENTRY = /is missing from the log|lacks instance \d+/;
const LOST_RECORD = /synthetic (entry|state record) \d+ is missing/;
/** A start finds damage that the simulator has not injected, or that the log should have corrected. */
const DAMAGED_LOG = /failed to start: .*a damaged range of the log/;

export const MUTANTS: readonly PlantedMutant[] = [
  ...CORE_MUTANTS,
  {
    name: 'a write counts as durable as soon as it is submitted',
    violation: /has two values|only one value may be chosen|entry \d+ is missing from the log/,
    changes: [
      {
        file: 'paxos/storage/log_writer.js',
        from: 'this.#batches.shift();',
        to: `this.#batches.shift();
            for (const [group, append] of batch.appends) this.#options.onDurable(group, append);`,
      },
    ],
  },
  {
    name: 'a restart forgets the accepted values',
    violation: TWO_VALUES,
    changes: [{ file: 'paxos/storage/records.js', from: 'entries: [...unapplied.values()]', to: 'entries: []' }],
  },
  {
    name: 'a restart forgets the promise and the used ballots',
    violation: TWO_VALUES,
    changes: [
      { file: 'paxos/storage/records.js', from: 'promised: promisedIn(log, group)', to: 'promised: NO_BALLOT' },
    ],
  },
  {
    name: 'a restart applies values that are not known to be chosen',
    violation: TWO_VALUES,
    changes: [
      {
        file: 'paxos/storage/records.js',
        from: 'chosen_through = Math.max(chosen_through, commitIndexOf(entry));',
        to: 'chosen_through = Math.max(chosen_through, instance);',
      },
    ],
  },
  {
    name: 'a suspend of the machine is not detected',
    violation: UNSAFE_LEASE,
    changes: [{ file: 'paxos/driver/clock_watch.js', from: 'jump_ms <= this.#tolerance_ms', to: 'true' }],
  },
  {
    name: 'the value cache confuses two groups',
    violation: /read a value at instance \d+ that was not chosen|has two values/,
    changes: [
      {
        file: 'paxos/storage/value_cache.js',
        from: 'cached = this.#groups.get(group)?.get(instance)',
        to: 'cached = this.#groups.get(0)?.get(instance)',
      },
    ],
  },
  {
    name: 'a replica votes before its peers confirm that its data is current',
    violation: LOST_IDENTITY,
    changes: [
      {
        file: 'paxos/bootstrap/machine.js',
        from: 'if (this.#witnesses().length < this.#quorum - 1)\n            return;\n        this.#voting = true;',
        to: 'this.#voting = true;',
      },
    ],
  },
  {
    name: 'a stale copy of a data folder is not detected',
    violation: LOST_IDENTITY,
    changes: [
      {
        file: 'paxos/bootstrap/peer_memory.js',
        from: 'return boot_count <= known.boot_count || durable_progress < known.durable_progress;',
        to: 'return false;',
      },
    ],
  },
  {
    name: 'a replica with an empty folder acts as an initial member',
    // The simulator does not show the wrong vote: there, such a replica fails to rejoin instead.
    violation: /wiped replicas do not vote/,
    test_file: 'test/paxos/bootstrap/machine.test.js',
    changes: [
      {
        file: 'paxos/bootstrap/machine.js',
        from: 'const member_id = initial_members[replica - 1] === this.#own.incarnation ? replica : null;',
        to: 'const member_id = replica;',
      },
    ],
  },
  {
    name: 'a joining replica votes under the id of its predecessor',
    violation: LOST_IDENTITY,
    changes: [
      {
        file: 'paxos/bootstrap/machine.js',
        from: `const member_ids = this.#join_progress.ids.filter((id) => id !== null);
        if (member_ids.length === 0 || member_ids.length < this.#join_progress.ids.length)
            return;`,
        to: `const member_ids = this.#join_progress.ids.map(() => this.#config.replica);
        if (member_ids.length === 0)
            return;`,
      },
      { file: 'paxos/bootstrap/peer_memory.js', from: 'peer.member_id >= member_id', to: 'false' },
      {
        file: 'paxos/driver/sender_check.js',
        from: 'UNKNOWN_INCARNATION && is_initial_member)\n        ? from\n        : null',
        to: 'UNKNOWN_INCARNATION && is_initial_member) ? from : from',
      },
    ],
  },
  {
    name: 'a joining replica votes before every group lists it',
    // An assertion stops the replica before its first vote.
    violation: /a member has an id in each group/,
    changes: [
      {
        file: 'paxos/bootstrap/machine.js',
        from: 'member_ids.length === 0 || member_ids.length < this.#join_progress.ids.length',
        to: 'member_ids.length === 0',
      },
    ],
  },
  {
    name: 'a replaced incarnation is not detected',
    violation: /votes under an identity whose data was lost|no convergence/,
    changes: [{ file: 'paxos/bootstrap/peer_memory.js', from: 'peer.member_id >= member_id', to: 'false' }],
  },
  {
    name: 'a checkpoint forgets the checksum chain',
    violation: /at or before log entry \d+/,
    changes: [{ file: 'paxos/storage/records.js', from: 'chain: checkpoint?.record.chain ?? 0 }', to: 'chain: 0 }' }],
  },
  {
    name: 'the log is truncated to its checkpoint although older items are needed',
    violation: MISSING_ENTRY,
    changes: [
      {
        file: 'paxos/checkpoint/store.js',
        from: 'Math.min(record.first_retained, this.#kept.get(group) ?? record.first_retained)',
        to: 'record.instance + 1',
      },
    ],
  },
  {
    name: 'the log is truncated beyond its checkpoint',
    violation: MISSING_ENTRY,
    changes: [
      {
        file: 'paxos/checkpoint/store.js',
        from: 'Math.min(record.first_retained, this.#kept.get(group) ?? record.first_retained)',
        to: 'Math.max(record.first_retained, record.instance + 10)',
      },
    ],
  },
  {
    name: 'the log is truncated before the checkpoint is durable',
    violation: /truncates group \d+ for a checkpoint that is not durable/,
    changes: [
      {
        file: 'paxos/checkpoint/store.js',
        from: 'await appendDurably(this.#log, [{ kind: RecordKind.state, group, instance: SLOT_CHECKPOINT, body }]);',
        to: `void appendDurably(this.#log, [{ kind: RecordKind.state, group, instance: SLOT_CHECKPOINT, body }]).catch(() => {});`,
      },
    ],
  },
  {
    name: 'a group serves although entries that its checkpoint needs are missing',
    violation: /serves group \d+ without its entry/,
    changes: [
      {
        file: 'paxos/driver/recovery.js',
        from: 'if (gap !== null)\n                restored.suspended.set(group, gap);',
        to: '',
      },
    ],
  },
  {
    name: 'a learned entry advances the commit index at recovery',
    violation: MISSING_ENTRY,
    changes: [
      {
        file: 'paxos/storage/records.js',
        from: 'return isMarkedChosen(entry) ? 0 : entry.chosen_through;',
        to: 'return entry.chosen_through;',
      },
    ],
  },
  {
    name: 'the core ignores an installed checkpoint',
    violation: /restored checkpoint \d+ after applying instance/,
    changes: [
      {
        file: 'paxos/state_transfer/coordinator.js',
        from: "return { inputs: [{ type: 'snapshot_installed', snapshot }] };",
        to: 'return { inputs: [] };',
      },
    ],
  },
  {
    name: 'nothing is synced',
    violation: DAMAGED_LOG,
    changes: [{ file: 'wal/portable.js', from: 'if (this.sync) {', to: 'if (false) {' }],
  },
  {
    name: 'appends are reported before their sync',
    violation: LOST_RECORD,
    changes: [
      {
        file: 'wal/portable.js',
        from: 'if (this.sync) {',
        to: 'this.index(batch);\n        for (const done of batch.done.splice(0)) done(null);\n        if (this.sync) {',
      },
    ],
  },
  {
    name: 'a failed write is reported as done',
    violation: /confirmed an append after a write or sync had failed/,
    changes: [{ file: 'wal/portable.js', from: 'else\n                    this.fail(error);', to: '' }],
  },
  {
    name: 'recovery does not make the tail of the log durable',
    violation: DAMAGED_LOG,
    changes: [
      {
        file: 'wal/portable/recovery.js',
        from: 'await file.writable.write([maybe_unsynced], scan.end - maybe_unsynced.length);\n            await file.writable.sync();',
        to: ';',
      },
    ],
  },
  {
    name: 'recovery syncs the tail of the log without rewriting it',
    violation: DAMAGED_LOG,
    changes: [
      {
        file: 'wal/portable/recovery.js',
        from: 'await file.writable.write([maybe_unsynced], scan.end - maybe_unsynced.length);',
        to: ';',
      },
    ],
  },
  {
    name: 'the marks are ignored',
    violation: LOST_RECORD,
    changes: [
      {
        file: 'wal/portable/recovery.js',
        from: 'const durable_end = durableEnd(id, ids, found?.record ?? null);',
        to: 'const durable_end = id === ids.at(-1) ? 0 : Number.POSITIVE_INFINITY;',
      },
    ],
  },
  {
    name: 'damage inside a segment is mistaken for its end',
    violation: LOST_RECORD,
    changes: [{ file: 'wal/format/segment_scan.js', from: 'if (!wasDurable(at)) {', to: 'if (true) {' }],
  },
  {
    name: 'bodies are not verified',
    violation: /cannot read a node record|differs from the bytes written/,
    changes: [
      { file: 'wal/format/segment_scan.js', from: "'link' : bodyFault(bytes, at, header)", to: "'link' : null" },
    ],
  },
  {
    name: 'segments are removed before the marks record the removal',
    violation: DAMAGED_LOG,
    changes: [
      {
        file: 'wal/portable/maintenance.js',
        from: 'await marks.write(record);\n        this.marked = record.durable;\n        spares.updateDemand();\n        for',
        to: 'spares.updateDemand();\n        for',
      },
    ],
  },
  {
    name: 'the name of a new segment is not synced',
    violation: DAMAGED_LOG,
    changes: [
      {
        file: 'wal/portable/spare_segments.js',
        from: 'join(folder, segmentName(id)));\n        await this.files.syncFolder(folder);',
        to: 'join(folder, segmentName(id)));',
      },
    ],
  },
  {
    name: 'a compacted copy overrides a newer record',
    violation: LOST_RECORD,
    changes: [
      { file: 'wal/portable.js', from: 'if (copied_from !== 0 &&', to: 'if (false &&' },
      { file: 'wal/portable/maintenance.js', from: 'living.filter((record) => !waiting.has(record))', to: 'living' },
    ],
  },
  {
    name: 'a segment is removed although it has a live record',
    violation: /segment \d+ is known/,
    changes: [
      { file: 'wal/portable/contents.js', from: 'return live_records === 0 &&', to: 'return live_records <= 1 &&' },
    ],
  },
  {
    name: 'headers are corrected only after the engine has opened the log',
    violation: DAMAGED_LOG,
    changes: [
      {
        file: 'wal/repair/log_repair.js',
        from: 'await this.#locked(() => this.#correctHeaders());',
        to: 'await (await openEngine()).close();\n        await this.#locked(() => this.#correctHeaders());',
      },
    ],
  },
  {
    name: 'a body that no single bit explains counts as corrected',
    violation: /replaces a body that no single flipped bit explains/,
    test_file: 'test/wal/repair/scrubber.test.js',
    changes: [
      {
        file: 'wal/repair/log_repair.js',
        from: 'if (corrected === null)\n            return false;',
        to: 'if (corrected === null)\n            return true;',
      },
    ],
  },
  {
    name: 'a hole is covered while entries in it are needed',
    violation: /only after its records are replaced/,
    test_file: 'test/wal/repair/scrubber.test.js',
    changes: [{ file: 'wal/repair/scrubber.js', from: '!(await source.replaceEntries(this.#throttle))', to: 'false' }],
  },
  {
    name: 'a hole is covered while state records in it are needed',
    violation: /until the state records are rewritten/,
    test_file: 'test/wal/repair/scrubber.test.js',
    changes: [
      {
        file: 'wal/repair/scrubber.js',
        from: 'if (!(await source.rewriteStates()))\n            return holes;',
        to: '',
      },
    ],
  },
  {
    name: 'a state record is copied while a newer one is in flight',
    violation: /keeps an earlier promise that is not durable yet/,
    test_file: 'test/paxos/repair/record_replacer.test.js',
    changes: [
      { file: 'paxos/repair/record_replacer.js', from: 'log.stats().appended_states !== appended_states', to: 'false' },
      { file: 'paxos/repair/record_replacer.js', from: '!(await this.#append([]))', to: 'false' },
    ],
  },
  {
    name: 'a fetched entry replaces a vote as if it had only been learned',
    violation: /stores the peer's copy under the promised ballot/,
    test_file: 'test/paxos/repair/record_replacer.test.js',
    changes: [
      {
        file: 'paxos/repair/record_replacer.js',
        from: 'chosen_through: instance - 1',
        to: 'chosen_through: instance + MARK_LEARNED',
      },
    ],
  },
  {
    name: 'the scrubber mistakes the end of the log for a hole',
    violation: /covers an erased range at the end of the log/,
    test_file: 'test/wal/repair/scrubber.test.js',
    changes: [
      {
        file: 'wal/repair/log_repair.js',
        from: 'durable_end: durableEnd(segment, ids, record)',
        to: 'durable_end: Number.POSITIVE_INFINITY',
      },
    ],
  },
];
