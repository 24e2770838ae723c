import type { LogRecord } from '../../src/ts/wal/engine.js';
import { FailingLog } from './failing_log.js';

/** A log whose appends finish late, but in order. */
export class SlowLog extends FailingLog {
  /** Each append also waits for the promise that this returns. */
  wait: (records: readonly LogRecord[]) => Promise<void> = () => Promise.resolve();
  #last: Promise<void> = Promise.resolve();

  override append(records: readonly LogRecord[], done: (error: Error | null) => void): void {
    const waited = this.wait(records);
    super.append(records, (error) => {
      this.#last = Promise.all([this.#last, waited]).then(() => done(error));
    });
  }
}
