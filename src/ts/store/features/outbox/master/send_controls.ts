/** Handles the SendControls request: finds the targets of an outbox's aborts and signals, and checks the right to them. */
import { OUTBOX_ID } from '../../../../common/queue_api/message_fields.js';
import {
  type ControlOutcome,
  type ControlsRequest,
  type ControlsResponse,
  decode,
  encode,
  type Init,
  type QueueTarget,
  type RowControl,
  type RowSignal,
  type SignalCommand,
  type TargetedControl,
} from '../../../../protocol/messages.js';
import { checkArgument, checkInteger } from '../../../../protocol/queues/errors.js';
import { checkKey, SIGNAL_VALUE_BYTES_MAX } from '../../../../protocol/queues/limits.js';
import { CONTROLS_MAX, Verdict } from '../../../../protocol/queues/verdicts.js';
import { checkEntry } from '../../../../protocol/queues/workflows.js';
import { findByDedupId } from '../../../delivery/find_message.js';
import { hashOf, signalIdHash } from '../../../delivery/names.js';
import type { QueueContext } from '../../../host/context.js';
import type { RecordReader } from '../../../host/record_reader.js';
import type { Partition } from '../../../queue/partition.js';
import { outboxIdOf } from '../../identities/master/identities.js';
import { statusesOf } from '../../results/state/status.js';
import { endsWait } from '../../workflows/state/signals.js';
import { durableSourcesOf, outboxIdsOf } from '../state/feature.js';
import { REMEMBERED_NUMBERS } from '../state/recent_verdicts.js';
import { checkOutbox, commandOfAbort, outboxIdBytes } from './outbox_rows.js';
import { checkDurableSource } from './source_check.js';

/** The outbox that has sent a message, according to its record. */
interface Sender {
  /** Empty unless a relay has sent the message. */
  readonly outbox_id: string;
  /** The hash of the outbox's own id, or 0. */
  readonly outbox_tag: number;
}

/** Applies the controls whose targets a partition has, and advances their source in the same command. */
export async function sendControls(
  context: QueueContext,
  reader: RecordReader,
  target: QueueTarget,
  { source, controls, may_control }: ControlsRequest,
): Promise<ControlsResponse> {
  checkArgument(source !== undefined, 'the request needs a source');
  checkControls(controls);
  checkDurableSource(
    source,
    controls.map(({ sequence }) => sequence),
  );
  checkOutbox(source);
  // This also makes sure that the partition has stored the sends whose messages the controls may name.
  const highest = durableSourcesOf(context.partition(target)).admit(source, context.partition(target).queue.name);
  const senders = new Senders(context, reader, target);
  const outbox_tag = hashOf(source.outbox);
  const targeted: Init<TargetedControl>[] = [];
  for (const control of controls.filter(({ sequence }) => sequence > highest)) {
    const id = findTarget(context, target, control);
    const sender = await senders.of(id);
    if (sender === undefined) continue;
    const action = actionOf(
      context,
      context.partition(target),
      control,
      id,
      may_control || sender.outbox_tag === outbox_tag,
    );
    targeted.push({ sequence: control.sequence, message_id: id, ...action });
  }
  const { repeated_through, outcomes } = await context.apply(target, 'controls', { source, controls: targeted });
  const { verdicts } = durableSourcesOf(context.partition(target));
  const repeated = controls.flatMap(({ sequence }): ControlOutcome[] => {
    const first = sequence <= repeated_through ? verdicts.find(source.id, sequence) : undefined;
    return first === undefined
      ? []
      : [{ sequence, verdict: first.verdict, message_id: first.message_id, detail: '', outbox_id: '' }];
  });
  const highest_now = durableSourcesOf(context.partition(target)).sequences.get(source.id) ?? Number.MAX_SAFE_INTEGER;
  const described: ControlOutcome[] = [];
  for (const outcome of [...repeated, ...outcomes])
    described.push({ ...outcome, outbox_id: (await senders.of(outcome.message_id))?.outbox_id ?? '' });
  return {
    outcomes: described,
    forgotten_through: Math.max(0, Math.min(repeated_through, highest_now - REMEMBERED_NUMBERS)),
  };
}

/** Reads the records of a request's targets, one at a time and each once. */
class Senders {
  readonly #known = new Map<number, Sender>();
  readonly #context: QueueContext;
  readonly #reader: RecordReader;
  readonly #target: QueueTarget;

  constructor(context: QueueContext, reader: RecordReader, target: QueueTarget) {
    this.#context = context;
    this.#reader = reader;
    this.#target = target;
  }

  /** Resolves to undefined if the partition does not have the message. */
  async of(id: number): Promise<Sender | undefined> {
    if (id === 0 || this.#known.has(id)) return this.#known.get(id);
    const context = this.#context;
    const now = context.now(context.paxosGroupOf(this.#target));
    const [first] = statusesOf(context.partition(this.#target), id, now);
    if (first === undefined) return undefined;
    const [record = new Uint8Array(0)] = await this.#reader.read(this.#target.queue_id, [first.status.ref]);
    const message = decode('QueueMessage', record);
    const sender = { outbox_id: outboxIdOf(message), outbox_tag: message.outbox_tag };
    this.#known.set(id, sender);
    return sender;
  }
}

function checkControls(controls: readonly RowControl[]): void {
  checkInteger('the number of controls', controls.length, 0, CONTROLS_MAX);
  let previous = 0;
  for (const { sequence, outbox_id, message_id, abort, signal } of controls) {
    checkInteger('each sequence number', sequence, previous + 1, Number.MAX_SAFE_INTEGER - 1);
    previous = sequence;
    checkArgument(outbox_id === '' || OUTBOX_ID.test(outbox_id), 'outbox_id must be a UUID of version 4');
    checkInteger('message_id', message_id, 0);
    checkArgument((abort === undefined) !== (signal === undefined), 'a control needs either an abort or a signal');
    if (signal === undefined) continue;
    checkEntry(signal.name, signal.value, SIGNAL_VALUE_BYTES_MAX);
    checkKey('id', signal.id);
    checkInteger('created_at', signal.created_ms, 1);
  }
}

/** The id of the message that a control names in a partition, or 0. */
function findTarget(context: QueueContext, target: QueueTarget, control: RowControl): number {
  if (control.dedup_id !== '') return findByDedupId(context, target, control) ?? 0;
  const outbox_ids = control.outbox_id === '' ? undefined : outboxIdsOf(context.partition(target));
  return outbox_ids?.find(outboxIdBytes(control.outbox_id)) ?? control.message_id;
}

/** What the replicas do for a control, or else its verdict. Throws QueueError if the whole request has to wait. */
function actionOf(
  context: QueueContext,
  partition: Partition,
  { abort, signal }: RowControl,
  id: number,
  may_abort: boolean,
): Init<TargetedControl> {
  if (signal !== undefined) {
    const command = commandOfSignal(signal, id);
    if (!endsWait(partition, command)) context.memory.checkRoomForStep(partition);
    return { signal: command };
  }
  if (abort === undefined || !may_abort) return { verdict: Verdict.forbidden };
  const prepared = commandOfAbort(partition, abort, id);
  if (prepared !== undefined) return { group_id: prepared.group_id, abort: prepared.command };
  return { verdict: Verdict.refused, detail: `queue "${partition.queue.name}" has no group "${abort.group}"` };
}

function commandOfSignal({ name, value, id: signal_id, created_ms, verdict }: RowSignal, id: number): SignalCommand {
  return {
    id,
    name_hash: hashOf(name),
    id_hash: signalIdHash(name, signal_id),
    record: encode('JournalEntry', { name, value }),
    change: undefined,
    is_watched: false,
    sent_ms: created_ms,
    first_verdict: verdict,
  };
}
