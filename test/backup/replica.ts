/** A replica that serves backups, with a real log and checkpoints. */
import type { ExecutionContext } from 'ava';
import { lineLogger } from '../../src/ts/common/diagnostics/logger.js';
import { Checkpointer, DEFAULT_CHECKPOINT_OPTIONS } from '../../src/ts/paxos/checkpoint/checkpointer.js';
import { initialConfigurationOf } from '../../src/ts/paxos/checkpoint/members_format.js';
import { CheckpointStore } from '../../src/ts/paxos/checkpoint/store.js';
import { NO_BALLOT } from '../../src/ts/paxos/core/ballot.js';
import { recordOf } from '../../src/ts/paxos/storage/records.js';
import type { Session } from '../../src/ts/protocol/backup.js';
import { decodeJson, encodeJson } from '../../src/ts/protocol/member_list.js';
import { RetCode } from '../../src/ts/protocol/ret_code.js';
import { BackupSessions, type BackupSource } from '../../src/ts/replica/backup_method.js';
import { StoreStateMachine } from '../../src/ts/store/host/state/state_machine.js';
import { append, open, temporaryFolder } from '../wal/fixture.js';

/** A replica with one Paxos group, whose state needs no entry. */
export async function startReplica(t: ExecutionContext) {
  const log = await open(t, 'portable', temporaryFolder(t));
  const replica = { applied_through: 0, now_ms: 0, low_on_space: false, free_bytes: 2 ** 40, appended_bytes: 0 };
  const store = new CheckpointStore(log);
  const checkpointer = new Checkpointer({
    log,
    store,
    stateMachine: new StoreStateMachine(1),
    groups: 1,
    options: DEFAULT_CHECKPOINT_OPTIONS,
    group: () => ({ chain: 0, configurations: [initialConfigurationOf(1, [])], ...replica }),
    isSuspended: () => false,
  });
  const source = (): BackupSource => ({
    log: {
      readRange: (...range) => log.readRange(...range),
      low_on_space: replica.low_on_space,
      stats: () => ({ ...log.stats(), appended_bytes: replica.appended_bytes }),
    },
    node: {
      groups: 1,
      not_ready_reason: '',
      capture: (group) => checkpointer.capture(group),
      pinLog: (group, from) => store.pinLog(group, from),
      featureLevel: () => 0,
      chain: () => 0,
      appliedThrough: () => replica.applied_through,
      mastership: () => ({ role: 'master' }),
    },
  });
  const lines: string[] = [];
  const stored_marks: number[] = [];
  const logger = lineLogger((_, line) => lines.push(line));
  const sessions = new BackupSessions({ topic_id: 1, id: 1, name: '' }, logger, () => replica.now_ms, {
    freeBytes: () => replica.free_bytes,
    onStoredMark: (stored_ms) => stored_marks.push(stored_ms),
  });
  const call = async (step: object): Promise<Buffer> => {
    const { result, body } = await sessions.answer(encodeJson({ topic_id: 1, id: 1, ...step }), source());
    if (result !== RetCode.OK) throw new Error(Buffer.concat(body).toString());
    return Buffer.concat(body);
  };
  /** Applies a value, and writes a checkpoint that frees it. */
  const applyAndFree = async (): Promise<void> => {
    const instance = replica.applied_through + 1;
    const value = Buffer.of(instance);
    await append(log, recordOf(0, { type: 'entry', instance, ballot: NO_BALLOT, chosen_through: 0, value }));
    replica.applied_through = instance;
    checkpointer.compact(0);
    await checkpointer.run();
  };
  const begin = async (): Promise<string> => decodeJson<Session>(await call({ step: 'open' })).session;
  const advance = (ms: number): void => {
    replica.now_ms += ms;
    sessions.expire(source());
  };
  return { log, replica, sessions, lines, stored_marks, call, applyAndFree, begin, advance };
}
