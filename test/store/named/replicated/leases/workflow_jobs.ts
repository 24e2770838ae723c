/** A partition whose messages are workflows. A step's name is a number here, which stands for its hash. */
import type { Init, StepCommand } from '../../../../../src/ts/protocol/messages.js';
import { AfterFailure, StepKind } from '../../../../../src/ts/protocol/queues/workflows.js';
import type { Leased } from './fixture.js';
import { SingleJobs } from './single_jobs.js';

/** Replicas never decode an entry of a journal. */
const RECORD = Buffer.from('entry');

export class WorkflowJobs extends SingleJobs {
  /** Receives one message, which must be ready. */
  next(): Leased {
    const [leased] = this.receive({ max: 1 });
    if (leased === undefined) throw new Error('no message is ready');
    return leased;
  }

  /** Sends a message, and receives it. */
  begin(body = 'workflow'): Leased {
    this.add(body);
    return this.next();
  }

  /** Records a finished step, unless `fields` name another kind. */
  step({ id, lease }: Leased, fields: Init<StepCommand> = {}) {
    return this.apply('step', { id, lease, kind: StepKind.run, name_hash: 1, record: RECORD, ...fields });
  }

  sleep(leased: Leased, timeout_ms: number) {
    return this.step(leased, { kind: StepKind.sleep, name_hash: 2, timeout_ms });
  }

  /** Records a failed attempt of a step, whose backoff begins. */
  failStep({ id, lease }: Leased, delay_ms: number) {
    const failure = { name_hash: 3, record: RECORD, after: AfterFailure.retry, attempt: 1, delay_ms };
    return this.apply('fail_step', { id, lease, ...failure });
  }

  /** Sends a signal for which no step waits. It wakes a suspended workflow all the same. */
  signal(id: number) {
    return this.apply('signal', { id, name_hash: 4, record: RECORD });
  }

  continueAsNew({ id, lease }: Leased) {
    return this.apply('continue_as_new', { id, lease, record: RECORD });
  }
}
