/**
 * Decodes record bodies for `wal_tool dump --decode`. Every printed key is spelled out here, so that renaming a field
 * in memory cannot change the output.
 */
import { PhxError } from '../../errors.js';
import { type Ballot, replicaOf, roundOf } from '../../paxos/core/ballot.js';
import { replicaNumberOf } from '../../paxos/core/member_ids.js';
import { commandsOf, isAcceptable, membershipOf, originOf } from '../../paxos/core/value.js';
import { decodeLevelRecord } from '../../paxos/features/levels.js';
import { entryOf, stateOf } from '../../paxos/storage/records.js';
import { scanAddRequest, scanItem } from '../../protocol/add_request.js';
import { decode } from '../../protocol/messages.js';
import { CommandKind, commandError, decodeCommand } from '../../store/host/state/command.js';
import type { DeliveryMark } from '../../store/numbered/reconciliation/consumer_ledger.js';

/**
 * Decodes the body of an entry record (an accepted Paxos value) or a state record (an acceptor's promise, or the
 * longest lease that it has granted). A part that cannot be decoded becomes `{ unknown: reason }`.
 */
export function explain(kind: string, instance: number, body: Uint8Array): unknown {
  return orUnknown(() => (kind === 'state' ? explainState(instance, body) : explainEntry(instance, body)));
}

function explainState(slot: number, body: Uint8Array): unknown {
  const state = stateOf(slot, body);
  if (state === null) return { unknown: `state slot ${slot}` };
  if (state.type === 'promise') return { type: 'promise', ballot: explainBallot(state.ballot) };
  return { type: 'longest_grant', lease_ms: state.lease_ms };
}

function explainEntry(instance: number, body: Uint8Array): unknown {
  const { ballot, chosen_through, value } = entryOf(instance, body);
  if (!Number.isSafeInteger(ballot) || !Number.isSafeInteger(chosen_through))
    return { unknown: 'not in the format of a Paxos entry' };
  return { ballot: explainBallot(ballot), chosen_through, value: orUnknown(() => explainValue(value)) };
}

function explainValue(value: Uint8Array): unknown {
  if (!isAcceptable(value)) return { unknown: `${value.length} bytes that are not a valid Paxos value` };
  const origin = explainBallot(originOf(value));
  const membership = membershipOf(value);
  if (membership !== null) {
    const members = membership.members.map(({ id, role, incarnation, host, port, site }) => ({
      id,
      role,
      // The key `birth` holds the incarnation: the random id of the member's data
      // folder.
      birth: incarnation,
      host,
      port,
      site,
    }));
    return { type: 'members', origin, based_on: membership.based_on, next_id: membership.next_id, members };
  }
  const commands = commandsOf(value).map(({ offset, length }) => {
    return orUnknown(() => explainCommand(value.subarray(offset, offset + length)));
  });
  return { type: value[0] === 0 ? 'noop' : 'batch', origin, commands };
}

function explainCommand(bytes: Uint8Array): unknown {
  const level = decodeLevelRecord(bytes);
  if (level !== null) return { type: 'feature_level', level };
  const error = commandError(bytes);
  if (error !== null) return { unknown: error };
  const command = decodeCommand(bytes);
  switch (command.kind) {
    case CommandKind.cursors: {
      const updates = command.updates.map(({ mark, queue_id, consumer_group, prev }) => {
        return { mark: mark && explainMark(mark), queue_id, consumer_group, prev };
      });
      return { type: 'cursors', updates };
    }
    case CommandKind.audit: {
      const queues = command.entries.map(({ queue_id, items, a, b }) => ({ queue_id, items, a, b }));
      return { type: 'audit', about: command.about, queues };
    }
    case CommandKind.replay: {
      const entries = command.entries.map(({ queue_id, consumer_group, target, through, epoch, point }) => {
        return {
          queue_id,
          consumer_group,
          target,
          through,
          epoch,
          point: { items: point.items, a: point.a, b: point.b },
        };
      });
      return { type: 'replay', identity: command.identity, entries };
    }
    case CommandKind.drop:
      return { type: 'drop', letters: command.letter_ids };
    case CommandKind.bury: {
      const letters = command.letters.map(({ queue_id, consumer_group, pub_id, cursor, attempts, reason, item }) => {
        return { queue_id, consumer_group, pub_id, cursor, attempts, reason, bytes: item.length };
      });
      return { type: 'bury', time_ms: command.time_ms, letters };
    }
    case CommandKind.fence: {
      const fences = command.fences.map(({ queue_id, consumer_group, token }) => ({ queue_id, consumer_group, token }));
      return { type: 'fence', fences };
    }
    case CommandKind.progress: {
      const { queue_id, consumer_group, finished } = command;
      return {
        type: 'progress',
        queue_id,
        consumer_group,
        finished: finished.map(({ cursor_id }) => Number(cursor_id)),
      };
    }
    case CommandKind.delay: {
      const items = command.items.map(({ due_ms, item }) => ({ due_ms, item: explainItem(item) }));
      return { type: 'delay', time_ms: command.time_ms, queue_id: command.queue_id, items };
    }
    case CommandKind.catalog:
      return { type: 'catalog', ...printable(decode('CatalogCommand', command.body)) };
    case CommandKind.member_list:
      return { type: 'member_list', based_on: command.based_on, list: Buffer.from(command.content).toString() };
    case CommandKind.store_list: {
      const { based_on, restored_store, list } = command;
      return { type: 'store_list', based_on, restored_store, list: JSON.stringify(list) };
    }
    case CommandKind.end_restore_hold:
      return { type: 'end_restore_hold', restore_id: command.restore_id };
    case CommandKind.last_mark:
      return { type: 'last_mark', mark_ms: command.mark_ms };
    case CommandKind.relay:
      return {
        type: 'relay',
        put: command.put?.id,
        forget: command.forget,
        expire_before_ms: command.expire_before_ms,
      };
    case CommandKind.partition: {
      const { clock_ms, wall_ms, body } = command;
      return { type: 'partition', clock_ms, wall_ms, ...printable(decode('PartitionCommand', body)) };
    }
    case CommandKind.add: {
      const { timestamp_ms, body, released } = command;
      const { topic_id, store_id, queue_id, items: spans } = scanAddRequest(body);
      const items = Array.from({ length: spans.length }, (_, i) =>
        explainItem(body.subarray(spans.startOf(i), spans.endOf(i))),
      );
      return { type: 'add', timestamp_ms, topic_id, store_id, queue_id, items, released: released ?? undefined };
    }
  }
}

/** Prints a protobuf message with the field names of its definition. Bytes become their count, and bigints strings. */
function printable(message: object): object {
  const convert = (value: unknown): unknown => {
    if (value instanceof Uint8Array) return { bytes: value.length };
    if (Array.isArray(value)) return value.map(convert);
    if (typeof value === 'bigint') return String(value);
    return typeof value === 'object' && value !== null ? printable(value) : value;
  };
  return Object.fromEntries(
    Object.entries(message).map(([name, value]) => [name, name === 'credentials' ? undefined : convert(value)]),
  );
}

/** Decodes a consumer group's reconciliation data up to a cursor. `a` and `b` are the digest of its items. */
function explainMark({ epoch, cursor, items, a, b, counters }: DeliveryMark): unknown {
  const {
    delivered,
    filtered: passed_over,
    handled,
    retried,
    dead_lettered,
    dropped,
    unaccounted,
    mismatches,
  } = counters;
  const tallies = { delivered, passed_over, handled, retried, dead_lettered, dropped, unaccounted, mismatches };
  return { epoch, cursor, items, a, b, tallies };
}

/** 64-bit numbers are strings, because JSON parsers would round them. */
function explainItem(item: Uint8Array): unknown {
  return orUnknown(() => {
    const { topic_id, pub_id, handle_id, uin, consumer_group_ids, atime, atime_ms, count } = scanItem(item);
    const keys = { topic_id, pub_id, handle_id, uin: String(uin), consumer_group_ids: String(consumer_group_ids) };
    return { ...keys, atime, atime_ms, count, bytes: item.length };
  });
}

function explainBallot(ballot: Ballot): unknown {
  return { number: ballot, round: roundOf(ballot), replica: replicaNumberOf(replicaOf(ballot)) };
}

function orUnknown(decode: () => unknown): unknown {
  try {
    return decode();
  } catch (error) {
    if (error instanceof PhxError) return { unknown: error.message };
    throw error;
  }
}
