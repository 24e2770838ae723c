/** A partition with the operations that the tests of single jobs share. */
import { statusesOf } from '../../../../../src/ts/store/features/results/state/status.js';
import { type Message, TestQueue } from './fixture.js';

export const TWO_GROUPS = [{ group_id: 1 }, { group_id: 2 }];
export const DAY_MS = 86_400_000;
export const PENDING = { dedup_id: 'd', dedup_mode: 'pending' } as const;

export const replacing = (fields: Partial<Message> = {}) =>
  ({ dedup_id: 'd', dedup_mode: 'replace', ...fields }) as const;

export class Jobs extends TestQueue {
  /** Sends one message, and returns its id. */
  add(body: string, fields: Partial<Message> = {}): number {
    return this.send([{ body, ...fields }]).ids[0] ?? 0;
  }

  /** Group 0 means all groups. */
  abort(id = 0, group_id = 0, reason = ''): number {
    return this.apply('abort', { id, reason: Buffer.from(reason) }, { group_id });
  }

  status(id = 0, group_index = 0) {
    return statusesOf(this.partition, id, this)[group_index]?.status;
  }

  outcomes(id = 0) {
    return statusesOf(this.partition, id, this).map(({ status }) => status.outcome);
  }

  replay(group_id = 1): number {
    return this.apply('replay', { since_ms: 0 }, { group_id });
  }

  redrive(group_id = 1): number {
    return this.apply('dead_letters', { redrive: true, before: this.partition.end_position }, { group_id });
  }
}
