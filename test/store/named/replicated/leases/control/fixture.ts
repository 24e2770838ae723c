/** Puts a partition into the situations that its sparse state has to cope with. */
import type { Init, StepCommand } from '../../../../../../src/ts/protocol/messages.js';
import { StepKind } from '../../../../../../src/ts/protocol/queues/workflows.js';
import { SectionReader, SectionWriter } from '../../../../../../src/ts/store/shared/sections.js';
import type { Leased } from '../fixture.js';
import type { Jobs } from '../jobs.js';

/** Applies commands as if others in their Paxos instances had used up the budget, so that they put off all work. */
export function withoutSteps(queue: Jobs, run: () => unknown): void {
  const { steps } = queue.state.budget;
  const { take } = steps;
  queue.replica.twin = null;
  steps.take = () => false;
  run();
  steps.take = take;
}

/** Leases the next message, and records a step of it. */
export function beginWorkflow(queue: Jobs, fields: Init<StepCommand> = {}): Leased[] {
  const leased = queue.receive({ max: 1 });
  const [{ id = 0, lease = 0 } = {}] = leased;
  queue.apply('step', { id, lease, kind: StepKind.run, name_hash: 1, record: Buffer.from('step'), ...fields });
  return leased;
}

/** Fills `copy` from the encoding of `original`. The writer has no spare room, unless `spare_bytes` says so. */
export function restored<Copy extends { decode(reader: SectionReader): void }>(
  original: { encode(writer: SectionWriter): void },
  copy: Copy,
  spare_bytes = 0,
): Copy {
  const writer = new SectionWriter(spare_bytes);
  original.encode(writer);
  copy.decode(new SectionReader(Buffer.concat(writer.parts()), 'snapshot'));
  return copy;
}
