import type { QueueContext } from '../../../../host/context.js';
import type { RecordReader } from '../../../../host/record_reader.js';
import type { MessageRef } from '../../../../queue/tables/message_ref.js';
import { RecordMatcher } from './record_matcher.js';
import type { SearchBudget } from './search_budget.js';
import { nextStep, REQUEST_MS_MAX } from './steps.js';

/** Applies `contains` to the candidates of one step of an action, within the limits of one page of a listing. */
export class TextFilter {
  readonly #context: QueueContext;
  readonly #reader: RecordReader;
  readonly #budget: SearchBudget;

  constructor(context: QueueContext, reader: RecordReader, budget: SearchBudget) {
    this.#context = context;
    this.#reader = reader;
    this.#budget = budget;
  }

  /** Examines the first of some messages, at least one. Resolves to at most `count_max` that have the text and the kind. */
  select(
    queue_id: number,
    refs: readonly MessageRef[],
    { contains, kind }: { readonly contains: string; readonly kind: string },
    count_max: number,
  ): Promise<[matches: MessageRef[], examined: number]> {
    const { limits, options } = this.#context;
    const budget = this.#budget;
    const until_ms = options.environment.monotonic_ms() + REQUEST_MS_MAX;
    return budget.run(async () => {
      const matcher = new RecordMatcher(contains, kind);
      const matches: MessageRef[] = [];
      let examined = 0;
      let read_bytes = 0;
      const isOver = (): boolean =>
        matches.length === count_max ||
        read_bytes + matcher.decompressed_bytes >= limits.searched_bytes_max ||
        options.environment.monotonic_ms() >= until_ms;
      while (examined < refs.length && (examined === 0 || !isOver())) {
        await budget.pause();
        const step = nextStep(refs, examined, limits.search_step_bytes_max);
        for (const record of await budget.read(this.#reader.scan(queue_id, step))) {
          const { decompressed_bytes } = matcher;
          const match = matcher.matches(record) ? refs[examined] : undefined;
          examined += 1;
          read_bytes += record.length;
          if (match !== undefined) matches.push(match);
          else if (matcher.decompressed_bytes === decompressed_bytes) continue;
          if (isOver()) return [matches, examined];
          await budget.pause();
        }
      }
      return [matches, examined];
    });
  }
}
