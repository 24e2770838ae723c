/** What a store wrote into the body of a record, as plain values. Never fails: says what it does not know. */
import { PhxError } from '../../errors.js';
import { type Ballot, replicaOf, roundOf } from '../../paxos/core/ballot.js';
import { replicaNumberOf } from '../../paxos/core/member_ids.js';
import { commandsOf, isAcceptable, membershipOf, originOf } from '../../paxos/core/value.js';
import { decodeLevelRecord } from '../../paxos/features/levels.js';
import { entryOf, stateOf } from '../../paxos/storage/records.js';
import { scanAddRequest, scanItem } from '../../protocol/add_request.js';
import { CommandKind, commandError, decodeCommand } from '../../store/state/command.js';

/** Explains the body of an entry or state record; a part that is not what a store writes becomes `{ unknown: why }`. */
export function explain(kind: string, instance: number, body: Uint8Array): unknown {
  return known(() => (kind === 'state' ? explainState(instance, body) : explainEntry(instance, body)));
}

function explainState(slot: number, body: Uint8Array): unknown {
  const state = stateOf(slot, body);
  if (state === null) return unknown(`state slot ${slot}`);
  return state.type === 'promise' ? { type: state.type, ballot: ballotOf(state.ballot) } : state;
}

function explainEntry(instance: number, body: Uint8Array): unknown {
  const { ballot, chosen_through, value } = entryOf(instance, body);
  if (!Number.isSafeInteger(ballot) || !Number.isSafeInteger(chosen_through)) return unknown('no entry of a store');
  return { ballot: ballotOf(ballot), chosen_through, value: known(() => explainValue(value)) };
}

function explainValue(value: Uint8Array): unknown {
  if (!isAcceptable(value)) return unknown(`${value.length} bytes that no release writes as a value`);
  const origin = ballotOf(originOf(value));
  const roster = membershipOf(value);
  if (roster !== null) return { type: 'members', origin, ...roster };
  const commands = commandsOf(value).map(({ offset, length }) => {
    const command = value.subarray(offset, offset + length);
    return known(() => explainCommand(command));
  });
  return { type: value[0] === 0 ? 'noop' : 'batch', origin, commands };
}

function explainCommand(bytes: Uint8Array): unknown {
  const level = decodeLevelRecord(bytes);
  if (level !== null) return { type: 'feature_level', level };
  const defect = commandError(bytes);
  if (defect !== null) return unknown(defect);
  const command = decodeCommand(bytes);
  if (command.kind === CommandKind.cursors) return { type: 'cursors', updates: command.updates };
  if (command.kind === CommandKind.audit) return { type: 'audit', about: command.about, queues: command.entries };
  if (command.kind === CommandKind.replay) {
    return { type: 'replay', identity: command.identity, entries: command.entries };
  }
  if (command.kind === CommandKind.drop) return { type: 'drop', letters: command.letter_ids };
  if (command.kind === CommandKind.bury) {
    const letters = command.letters.map(({ item, ...letter }) => ({ ...letter, bytes: item.length }));
    return { type: 'bury', time_ms: command.time_ms, letters };
  }
  if (command.kind === CommandKind.fence) return { type: 'fence', fences: command.fences };
  if (command.kind === CommandKind.delay) {
    const items = command.items.map(({ due_ms, item }) => ({ due_ms, item: known(() => explainItem(item)) }));
    return { type: 'delay', time_ms: command.time_ms, queue_id: command.queue_id, items };
  }
  const { timestamp_ms, body, released } = command;
  const { topic_id, store_id, queue_id, items } = scanAddRequest(body);
  const explained = Array.from({ length: items.length }, (_, i) => {
    return known(() => explainItem(body.subarray(items.startOf(i), items.endOf(i))));
  });
  const delayed = released === null ? {} : { released };
  return { type: 'add', timestamp_ms, topic_id, store_id, queue_id, items: explained, ...delayed };
}

/** Numbers of 64 bits are strings: JSON readers would round them. */
function explainItem(item: Uint8Array): unknown {
  const { topic_id, pub_id, handle_id, uin, consumer_group_ids, atime, atime_ms, count } = scanItem(item);
  const keys = { topic_id, pub_id, handle_id, uin: String(uin), consumer_group_ids: String(consumer_group_ids) };
  return { ...keys, atime, atime_ms, count, bytes: item.length };
}

function ballotOf(ballot: Ballot): unknown {
  return { number: ballot, round: roundOf(ballot), replica: replicaNumberOf(replicaOf(ballot)) };
}

function unknown(why: string): unknown {
  return { unknown: why };
}

function known(read: () => unknown): unknown {
  try {
    return read();
  } catch (error) {
    if (error instanceof PhxError) return unknown(error.message);
    throw error;
  }
}
