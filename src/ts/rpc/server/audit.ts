/** Logs the administrative calls that an RPC server answers. docs/operations/security.md describes the lines. */
import type { LogFields, Logger } from '../../common/logger.js';
import { PhxError } from '../../errors.js';
import { decodeJson } from '../../protocol/member_list.js';
import { decode, type QueueTarget } from '../../protocol/messages.js';
import type { RpcMethod } from './server.js';

/** A larger request is logged without its arguments, because decoding it could exhaust the heap. */
const DECODED_BYTES_MAX = 128 * 1024;
/** How many characters of an argument a line repeats. */
const TEXT_LENGTH_MAX = 100;
/** A user may paste a secret where a name belongs. */
const LIKE_SECRET = /[\w.~+/=-]{64,}/g;

type Arguments = Readonly<Record<string, unknown>>;
/** Returns the arguments that the line shows, or null if the request only reads. */
type Describe = (body: Uint8Array) => Arguments | null;

const ofQueue: Describe = (body) => ({ queue: decode('QueueRequest', body).name });
const ofGroup: Describe = (body) => {
  const { queue, group } = decode('GroupRequest', body);
  return { queue, group: group?.name };
};
const ofPartition: Describe = (body) => {
  const { queue_uid, queue_id, group_id }: Partial<QueueTarget> = decode('TargetRequest', body).target ?? {};
  return { queue_uid, queue_id, group_id };
};

const ofSchedule: Describe = (body) => ({ schedule: decode('ScheduleRequest', body).name, ...ofPartition(body) });

/** The administrative methods. Those that move messages, and those that nodes call on their own, are absent. */
const AUDITED: Readonly<Record<string, Describe>> = {
  Members: (body) => {
    const { wanted, place } = decode('MembersRequest', body);
    return wanted === 0 ? null : { replica: place, role: ['voter', 'learner', 'removed'][wanted - 1] };
  },
  ChangeMembers: (body) => {
    const { action, address, by } = decodeJson<Arguments>(body);
    return { change: action, member: address, by };
  },
  ChangeStores: (body) => {
    const { action, id, addresses, weight, preferred_site } = decodeJson<Arguments>(body);
    return action === 'read' ? null : { change: action, store: id, addresses, weight, preferred_site };
  },
  HandOver: (body) => {
    const { group_ids, place } = decode('HandOverRequest', body);
    return { group_ids, replica: place };
  },
  Replay: (body) => {
    const { cursor, timestamp_s, consumer_group_ids, pub_ids } = wrappedJson(body);
    const is_query = cursor === undefined && timestamp_s === undefined;
    return is_query ? null : { cursor, timestamp_s, consumer_group_ids, pub_ids };
  },
  ResetFences: (body) => {
    const { queue_ids, consumer_group_ids } = wrappedJson(body);
    return { queue_ids, consumer_group_ids };
  },
  Upgrade: (body) => {
    const { level } = wrappedJson(body);
    return level === 0 ? null : { feature_level: level };
  },
  Backup: (body) => (decodeJson<Arguments>(body)['step'] === 'open' ? {} : null),
  DropDeadLetter: (body) => ({ id: String(decode('DropDeadLetterRequest', body).letter_id) }),
  CreateKey: (body) => ({ subject: decode('CreateKeyRequest', body).key?.name }),
  RevokeKey: (body) => ({ subject: decode('RevokeKeyRequest', body).id }),
  CreateQueue: ofQueue,
  UpdateQueue: ofQueue,
  DeleteQueue: ofQueue,
  PutGroup: ofGroup,
  PauseGroup: ofGroup,
  DeleteGroup: ofGroup,
  SetPush: (body) => {
    const { queue, group, push } = decode('SetPushRequest', body);
    return { queue, group, pushes: push !== undefined };
  },
  ReplayGroup: ofPartition,
  PurgeGroup: ofPartition,
  PurgeMatching: ofPartition,
  RedriveMessages: ofPartition,
  DropMessages: ofPartition,
  DropWaitingSends: ofPartition,
  CancelMessage: ofPartition,
  RescheduleMessage: ofPartition,
  RemoveMatchingDead: ofPartition,
  ReturnMessages: ofPartition,
  PutSchedule: ofSchedule,
  PauseSchedule: ofSchedule,
  RunSchedule: ofSchedule,
  DeleteSchedule: ofSchedule,
};

/** Makes an administrative method log a line with the message "audit". Returns any other method unchanged. */
export function audited(name: string, method: RpcMethod, logger: Logger): RpcMethod {
  const describe = AUDITED[name];
  if (describe === undefined) return method;
  return async (body, caller) => {
    const shown = shownArguments(describe, body);
    if (shown === null) return method(body, caller);
    // The socket forgets both when the caller disconnects.
    const { address, certificate_name: certificate } = caller;
    let result: number | 'failed' = 'failed';
    try {
      const answer = await method(body, caller);
      result = answer.result;
      return answer;
    } finally {
      logger.info({ action: name, result, ...printable({ address, certificate }), ...shown }, 'audit');
    }
  };
}

function shownArguments(describe: Describe, body: Uint8Array): LogFields | null {
  try {
    const found = body.length > DECODED_BYTES_MAX ? {} : describe(body);
    return found && printable(found);
  } catch (error) {
    // The method itself refuses a malformed request. JSON that is nested too deeply to print causes a RangeError.
    if (error instanceof PhxError || error instanceof RangeError) return {};
    throw error;
  }
}

function printable(fields: Arguments): LogFields {
  const entries = Object.entries(fields).flatMap(([name, value]) => {
    if (value === undefined) return [];
    const text = (typeof value === 'string' ? value : JSON.stringify(value)).replace(LIKE_SECRET, '[hidden]');
    return [[name, text.slice(0, TEXT_LENGTH_MAX).replace(/[^ -~]/g, '?')]];
  });
  return Object.fromEntries(entries);
}

function wrappedJson(body: Uint8Array): Arguments {
  return decodeJson(Buffer.from(decode('StringValue', body).value || '{}'));
}
