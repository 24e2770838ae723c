/** A partition whose commands can be given few steps, so that a handful of messages leave unfinished work. */
import { FEATURE_LEVEL_MAX } from '../../../../../src/ts/common/queue_api/feature_levels.js';
import type { GroupEntry, Init, QueueSettings } from '../../../../../src/ts/protocol/messages.js';
import type { MessageRef } from '../../../../../src/ts/store/queue/tables/message_ref.js';
import { SectionReader, SectionWriter } from '../../../../../src/ts/store/shared/sections.js';
import { type Message, Replica } from './fixture.js';
import { Jobs } from './jobs.js';

export const ONE_GROUP = [{ group_id: 1 }];

/** Its replica has no twin, which would have all the steps. */
export class SteppedQueue extends Jobs {
  constructor(
    settings: Partial<QueueSettings> = {},
    groups: readonly Init<GroupEntry>[] = ONE_GROUP,
    level = FEATURE_LEVEL_MAX,
  ) {
    super(settings, groups, Object.assign(new Replica(), { level, twin: null }));
  }

  laneGroup(group_id = 1) {
    return this.partition.laneGroup(group_id);
  }

  /** Gives each command of `run` this many steps, as if other commands of its instance had used the rest. */
  withSteps<Result>(steps: number, run: () => Result): Result {
    const { budget } = this.state;
    const { serve } = budget;
    budget.serve = () => {
      budget.steps.left = steps;
    };
    try {
      return run();
    } finally {
      budget.serve = serve;
    }
  }

  /** Sends a message to a queue in which nothing is ready, and makes it a dead letter of the first group. */
  addDead(body: string, fields: Partial<Message> = {}): number {
    const id = this.add(body, fields);
    this.nack(this.receive(), { dead: true });
    return id;
  }

  /** Removes all history. */
  trim(): void {
    this.tick(0, 0);
  }

  /** Returns a list that collects the ids which a group announces as settled. */
  announcements(group_id = 1): number[] {
    const ids: number[] = [];
    this.laneGroup(group_id).onSettled = (id) => ids.push(id);
    return ids;
  }
}

/** A reference whose id is its position, unless `fields` has another. */
export function refAt(position: number, fields: Partial<MessageRef> = {}): MessageRef {
  const location = { instance: position, offset: 0, length: 1, checksum: position };
  return { position, id: position, key_hash: 0, time_ms: 0, attempts: 0, lane: 0, ...location, ...fields };
}

/** The numbers from 1 to `count`. */
export function upTo(count: number): number[] {
  return Array.from({ length: count }, (_, at) => at + 1);
}

/** Encodes a part of the state with a writer that has no spare capacity. */
export function encoded(part: { encode(writer: SectionWriter): void }): SectionReader {
  const writer = new SectionWriter(0);
  part.encode(writer);
  return new SectionReader(Buffer.concat(writer.parts()), 'snapshot');
}
