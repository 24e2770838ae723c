/** Finds, redrives and drops the dead letters that match a filter. */
import { HISTORY_LOST, LEASE_EXPIRED, withoutStack } from '../../../../common/text/error_text.js';
import type { Init, MatchingDeadRequest, QueueTarget, ScanResponse } from '../../../../protocol/messages.js';
import { checkInteger, QueueError } from '../../../../protocol/queues/errors.js';
import { checkBatch } from '../../../../protocol/queues/limits.js';
import { optionalHash } from '../../../delivery/names.js';
import type { QueueContext } from '../../../host/context.js';
import type { RecordReader } from '../../../host/record_reader.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import { isLostLetter } from '../../../queue/lost_history.js';
import type { MessageRef } from '../../../queue/tables/message_ref.js';
import { ownRenewalFor } from '../../identities/master/new_keys.js';
import { skips } from '../../replays/state/dead_letters.js';
import { checkFilters, findMatches, type Readers } from './matches.js';
import { type Selection, takeStep } from './scan.js';

/** The positions to search, and what to look for. */
interface Search {
  readonly from: number;
  readonly before: number;
  readonly reason: string;
  readonly count_max: number;
}

/** Examines the next `count_max` dead letters. Resolves to those that match, and to the first position that it has not examined. */
export async function searchDeadLetters(
  reader: RecordReader,
  target: QueueTarget,
  group: LeaseGroup,
  { from, before, reason, count_max }: Search,
): Promise<[matches: MessageRef[], next: number]> {
  const examined: MessageRef[] = [];
  let next = before;
  for (const ref of group.dead.from(from)) {
    if (examined.length === count_max) next = Math.min(before, ref.position);
    if (ref.position >= next) break;
    examined.push(ref);
  }
  return [await withError(reader, target, group, examined, reason), next];
}

/** The letters whose last error contains a text. Its stack does not count, because the frames would match many texts by accident. */
async function withError(
  reader: RecordReader,
  target: QueueTarget,
  group: LeaseGroup,
  letters: MessageRef[],
  text: string,
): Promise<MessageRef[]> {
  if (text === '') return letters;
  const errors = await readLastErrors(reader, target, group, letters);
  return letters.filter((_, at) => withoutStack(errors[at] ?? '').includes(text));
}

/** Reads the last error of each of some dead letters. */
export async function readLastErrors(
  reader: RecordReader,
  { queue_id }: Pick<QueueTarget, 'queue_id'>,
  group: LeaseGroup,
  dead: readonly MessageRef[],
): Promise<string[]> {
  const stored = dead.flatMap(({ position }) => group.reasons.get(position) ?? []);
  const records = await reader.read(queue_id, stored);
  const errors = new Map(stored.map(({ position }, at) => [position, Buffer.from(records[at] ?? []).toString()]));
  return dead.map(
    ({ id, position }) => errors.get(position) ?? (isLostLetter(group, id) ? HISTORY_LOST : LEASE_EXPIRED),
  );
}

/** Handles a RemoveMatchingDead request. */
export function removeMatchingDead(
  context: QueueContext,
  readers: Readers,
  target: QueueTarget,
  request: MatchingDeadRequest,
): Promise<Init<ScanResponse>> {
  const { redrive, reason, ids, progress, change, from_step, new_keys, force, only_staying, dry_run } = request;
  checkFilters(request);
  checkBatch(ids.length);
  for (const id of ids) checkInteger('each id', id, 1);
  const group = context.partition(target).group(target.group_id);
  const from_step_hash = optionalHash('from_step', from_step);
  const renewal = redrive ? ownRenewalFor(context, target, { new_keys, change }) : 0;
  const wanted = new Set(ids);
  const accepts = ({ id }: MessageRef): boolean => wanted.size === 0 || wanted.has(id);
  const { searched_dead_max, ended_messages_max } = context.limits;
  // Without `reason`, a step takes every letter that it finds, and a short one delays the other queues less.
  const count_max = reason === '' ? Math.min(searched_dead_max, ended_messages_max) : searched_dead_max;
  return takeStep(context, target, {
    name: `${redrive ? 'redrive' : 'drop'} matching ${group.entry.name}`,
    progress,
    change,
    dry_run,
    async search(partition, from, before) {
      const search = { lists: [group.dead.from(from)], before, count_max, accepts };
      const [letters, next] = await findMatches(context, readers, partition, request, search);
      const matches = await withError(readers.reader, target, group, letters, reason);
      const positions = matches.map(({ position }) => position);
      const mode = { redrive, is_forced: force, only_staying, is_forwarded: false };
      const count: Selection['count'] = () => {
        const skipped = matches.filter((letter) => skips(group, mode, letter)).length;
        return { count: matches.length - skipped, left_out: redrive ? 0 : skipped };
      };
      const apply: Selection['apply'] = async (record) => {
        const { dead_letter_queue } = partition.settings;
        // A dead letter may already have a copy there, and a redrive would leave the message in both queues.
        if (redrive && dead_letter_queue !== '' && positions.length > 0 && !only_staying) {
          throw new QueueError(
            'queue_in_use',
            `the dead letters are moving to queue "${dead_letter_queue}": try again`,
          );
        }
        return context.apply(target, 'dead_letters', { positions, from_step_hash, renewal, change: record, ...mode });
      };
      return { next, count, apply };
    },
  });
}
