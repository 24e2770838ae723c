/** Ends a wait or an invoke while actions run beside it, so that a slow step holds up no other branch. */
import { Backoff, type BackoffLimits } from '../../common/backoff.js';
import { startTimer } from '../clock.js';
import { asPhxQueueError } from '../errors.js';
import { isTooOld } from './errors.js';
import { isFull, type JournalWriter } from './journal_writer.js';
import { type Pending, toSuspension, type Waits } from './waits.js';

/** The pauses between two questions. Short actions end before the first one, and so cost no request. */
const ASK_BACKOFF: BackoffLimits = { first_ms: 100, longest_ms: 1_000 };

/**
 * Asks the server until something is over, and only then lets it record that. A late copy of the question finishes nothing,
 * and one of the second request finds its entry finished, so the journal gets no entry that the handler misses.
 */
export class WaitWatcher {
  readonly #waits: Waits;
  readonly #writer: JournalWriter;
  readonly #isWanted: () => boolean;
  #is_watching = false;

  /** `isWanted` says whether actions run, and the handler may get further outcomes. */
  constructor(waits: Waits, writer: JournalWriter, isWanted: () => boolean) {
    this.#waits = waits;
    this.#writer = writer;
    this.#isWanted = isWanted;
  }

  /** Starts to watch the pending calls, unless that is in progress or needless. */
  watch(): void {
    if (this.#is_watching || this.#select().length === 0) return;
    this.#is_watching = true;
    void this.#askUntilOver();
  }

  /** Backoffs end in the worker. */
  #select(): Pending[] {
    return this.#isWanted() ? this.#waits.select(false).filter(({ attempt }) => attempt === undefined) : [];
  }

  async #askUntilOver(): Promise<void> {
    for (const backoff = new Backoff(ASK_BACKOFF); ; ) {
      await new Promise<void>((resolve) => startTimer(resolve, backoff.next())?.unref());
      const asked = this.#select();
      if (asked.length === 0) break;
      const answer = await this.#writer.isOver(toSuspension(asked)).catch(asPhxQueueError);
      // Below feature level 5, only a suspension ends a wait. It also reports any other lasting error.
      if (typeof answer !== 'boolean' && isTooOld(answer)) return;
      if (answer !== true || !this.#isWanted() || !asked.every((each) => this.#waits.has(each))) continue;
      await this.#finish(asked);
      break;
    }
    this.#is_watching = false;
  }

  async #finish(asked: readonly Pending[]): Promise<void> {
    try {
      const reply = await this.#writer.write('suspend', { keep_lease: true, ...toSuspension(asked) });
      if (reply.index !== undefined || reply.steps?.length) this.#waits.apply(asked, reply);
    } catch (error) {
      // The server may have recorded an end, so the handler must not continue without it.
      if (!isFull(error)) for (const each of asked) this.#waits.fail(each, error);
    }
  }
}
