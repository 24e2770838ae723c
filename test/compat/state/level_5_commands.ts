/** Produces a log with the commands of feature level 5 that the pair simulator never proposes. */
import { encode } from '../../../src/ts/protocol/messages.js';
import { AfterFailure, StepKind } from '../../../src/ts/protocol/queues/workflows.js';
import { hashOf } from '../../../src/ts/store/delivery/names.js';
import type * as Fixture from '../../store/named/replicated/leases/fixture.js';
import { valueOfCommands } from './recorded_logs.js';

/** The fields of a command that name a step or a signal, and hold its value. */
export function entry(name: string): { name_hash: number; record: Uint8Array } {
  return { name_hash: hashOf(name), record: encode('JournalEntry', { name, value: '{}' }) };
}

function writeWorkflow(queue: Fixture.TestQueue): void {
  const next = (generation = 0) => {
    const [leased] = queue.receive();
    return { id: leased?.id, lease: leased?.lease, generation };
  };
  queue.send(['order']);
  const first = next();
  queue.apply('step', { ...first, ...entry('reserve') });
  queue.apply('fail_step', { ...first, ...entry('charge') });
  queue.apply('fail_step', { after: AfterFailure.retry, attempt: 1, delay_ms: 100, ...first, ...entry('refund') });
  const wait = { kind: StepKind.any_signal, awaited_hashes: [hashOf('vote')], ...entry('votes') };
  queue.apply('step', { open_record: wait.record, timeout_ms: 500, ...first, ...wait });
  for (const id_hash of [1, 2, 1]) queue.apply('signal', { id: first.id, id_hash, ...entry('vote') });
  const second = next();
  queue.apply('step', { ...second, ...wait });
  queue.apply('continue_as_new', { record: entry('').record, ...second });
  queue.apply('step', { ...next(1), ...entry('reserve') });
  queue.tick(60_000);
  queue.nack(queue.receive(), { dead: true });
  queue.apply('dead_letters', { redrive: true, ids: [first.id ?? 0], from_step_hash: hashOf('reserve') });
  queue.apply('step', { kind: StepKind.signal, timeout_ms: 60_000, ...next(2), ...entry('approved') });
}

/** The hexadecimal values of the log. `fixture` is the module of the release. */
export function level5Values({ TestQueue }: typeof Fixture): string[] {
  const queue = new TestQueue({ concurrency: 4, keep_results: true });
  writeWorkflow(queue);
  queue.send(['a', 'b', 'c', 'd', { body: 'delayed', delay_ms: 5_000 }]);
  queue.apply('share', { round: 1, limit: 4, share: 1 });
  queue.ack(queue.receive());
  queue.apply('share', { round: 1, limit: 4, share: 2, is_raise: true });
  const leased = queue.receive();
  queue.wall_ms -= 600_000;
  queue.apply('reset_time', { to_ms: queue.wall_ms }, { queue_uid: 0 });
  queue.ack(leased);
  for (const pause_ms of [1, 1, 700_000]) queue.tick(pause_ms);
  queue.drain();
  return queue.replica.log.map((command) => valueOfCommands([[command]]));
}
