/** Waiting sends, runs of schedules and dead letters arrive exactly once. Only a restore may repeat them. */
import { decode } from '../../../../../src/ts/protocol/messages.js';
import { formatMessageId } from '../../../../../src/ts/protocol/queues/ids.js';
import type { AckOutcomes } from '../../../../../src/ts/store/features/forwarding/state/ack_with_sends.js';
import { waitingSendsOf } from '../../../../../src/ts/store/features/forwarding/state/waiting_sends.js';
import type { Change, Observer } from '../observer.js';
import { type Job, placeOf } from '../view.js';

/** The id by which clients know a job's message. */
export function publicId({ partition: { queue, index }, id }: Job): string {
  return formatMessageId(queue, { index, id });
}

/** Notes the messages of an ack or a spawn. The generator settles one lease with each request. */
export function noteSends({ command, result, partition, before, after }: Change, observer: Observer): void {
  const { facts } = observer;
  const { ack_with_sends: ack, step, group_id } = command;
  const sends = (ack ?? step)?.sends ?? [];
  if (sends.length === 0) return;
  const name = `${placeOf(partition)}#${step?.id ?? ack?.settlement?.ids[0]}@${group_id}`;
  const waiting = [...waitingSendsOf(partition).targets()].flatMap(({ refs }) => [...refs.from(0)]);
  const labels = sends.map(({ record }) => Buffer.from(decode('QueueMessage', record).body).toString());
  const applies = ack
    ? (result as AckOutcomes).applied[0]
    : before.get(name)?.journal.length !== after.get(name)?.journal.length;
  if (!applies || labels.some((label) => facts.last('sent', label))) return;
  const leases = [before.get(name)?.lease, ...facts.all('aborted_lease', name)];
  observer.check(leases.includes(step?.lease ?? ack?.settlement?.leases[0]), 'a lost lease sends nothing', name);
  const numbers = waiting.map(({ position }) => position).sort((one, other) => one - other);
  for (const [at, label] of labels.entries()) {
    const number = numbers.at(at - labels.length) ?? 0;
    const route = `${placeOf(partition)} ${sends[at]?.queue}/${sends[at]?.partition}`;
    facts.add('sent', label, facts.last('route', route) ?? label);
    facts.add('route', route, label);
    facts.add('numbers', name, number);
    if (step) facts.add('child', `${placeOf(partition)} ${number}`, label);
  }
  if (step) facts.add('children', name, `${facts.last('children', name) ?? ''} ${labels.join(' ')}`);
}

/** Checks the messages that a command has stored. */
export function checkArrivals({ command: { send }, stored }: Change, observer: Observer): void {
  const { facts, restores } = observer;
  if (send === undefined || send.returned) return;
  for (const { label, origin, is_run } of stored.values()) {
    if (origin?.id) {
      const way = `${origin.id} ${origin.group}`;
      facts.add('copied', way);
      observer.check(
        restores > 0 || facts.count('copied', way) <= facts.count('died', way),
        'a dead letter moves once',
        way,
      );
      continue;
    }
    const repeats = send.source === '' ? 0 : restores;
    observer.check(facts.count('stored', label) <= repeats, 'a message is stored once', label);
    observer.checkAcross(
      send.source === '' || is_run || facts.last('sent', label),
      'only an ack that applies sends',
      label,
    );
    facts.add('stored', label);
    observer.checkAcross(
      facts.last('stored', String(facts.last('sent', label) ?? label)),
      'waiting sends keep their order',
      label,
    );
  }
}

/** Follows dead letters to the dead-letter queue and back. */
export function followDeadLetters({ command, before, after, partition, result }: Change, { facts }: Observer): void {
  const wayOf = (job: Job): string => `${publicId(job)} ${job.group.entry.name}`;
  for (const [name, was] of before) {
    const added = (after.get(name)?.dead_letters ?? 0) - was.dead_letters;
    if (added > 0) facts.add('died', wayOf(was));
    if (added < 0 && command.dead_letters?.before && partition.settings.dead_letter_queue)
      facts.add('forwarded', wayOf(was));
    const { origin } = was.content;
    if (command.returns && !after.has(name) && origin?.group === 'default') facts.add('taken', `${origin.id} default`);
  }
  const { ids = [], group_ids = [] } = command.send?.returned ?? {};
  for (const [at, id] of ids.entries()) {
    const job = after.get(`${placeOf(partition)}#${id}@${group_ids[at]}`);
    if (job && !(result as { duplicates: boolean[] }).duplicates[at]) facts.add('returned', wayOf(job));
  }
}

/** Checks, once all is quiet, that nothing was lost on its way. */
export function checkAllArrived(observer: Observer): void {
  const { facts, restores } = observer;
  for (const label of facts.keys('sent'))
    observer.checkAcross(facts.last('stored', label), 'every waiting send arrives', label);
  for (const way of facts.keys('forwarded'))
    observer.checkAcross(facts.count('copied', way) >= facts.count('forwarded', way), 'every dead letter arrives', way);
  for (const way of facts.keys('taken')) {
    const extra = facts.count('returned', way) - facts.count('taken', way);
    observer.checkAcross(extra === 0 || (extra > 0 && restores > 0), 'a redriven message comes back once', way);
  }
}
