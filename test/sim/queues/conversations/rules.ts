/**
 * The rules on conversations. A handler carries the values of all signals that it has read from one run to the next. The
 * rules compare each such transcript with the answers that the senders have got.
 */
import { NEVER } from '../history.js';
import type { Reporter } from '../workflows/rules.js';

/** A signal whose sending has begun. Its value is also its id. */
export interface SentSignal {
  readonly name: string;
  readonly value: string;
  readonly began_ms: number;
  /** The time and the content of the first answer. */
  confirmed_ms: number;
  is_late: boolean;
  /** Set if its first request has asked to learn when it is read. */
  ticket?: string;
  is_read?: boolean;
}

/** A signal in a transcript. A wait for one name may pass older signals of other names. */
export interface Read {
  readonly value: string;
  readonly by_name: boolean;
}

/** A time in which a group may have had its message as a dead letter, and so may have got no signals. */
interface Absence {
  readonly lease: number;
  readonly from_ms: number;
  until_ms: number;
}

/** One conversation, in all of its groups. */
export class Conversation {
  readonly id: string;
  readonly signals: SentSignal[] = [];
  /** The groups that have read the last signal. */
  readonly ended = new Set<string>();
  may_be_aborted = false;
  readonly #reporter: Reporter;
  readonly #absences = new Map<string, Absence[]>();
  /** The value and the index of each entry, by its group, its generation and its name. */
  readonly #entries = new Map<string, string>();

  constructor(reporter: Reporter, id: string) {
    this.#reporter = reporter;
    this.id = id;
  }

  /** Notes that the sending of a new signal begins. */
  sending(name: string): SentSignal {
    const value = `${name}${this.signals.length}`;
    const signal = { name, value, began_ms: this.#reporter.now_ms(), confirmed_ms: NEVER, is_late: false };
    this.signals.push(signal);
    return signal;
  }

  /** Notes an answer to a signal. */
  confirmed(signal: SentSignal, { duplicate, late }: { duplicate: boolean; late: boolean }): void {
    if (late) this.#reporter.sometimes('a signal is late');
    if (signal.confirmed_ms === NEVER) [signal.confirmed_ms, signal.is_late] = [this.#reporter.now_ms(), late];
    else if (late !== signal.is_late)
      this.#violate('signal answered differently', `${signal.value} was late only once`);
    else if (duplicate) this.#reporter.sometimes('a signal is repeated with its id');
  }

  /** Notes that a nack begins which makes a dead letter. */
  dying(group: string, lease: number): void {
    const absence = { lease, from_ms: this.#reporter.now_ms(), until_ms: NEVER };
    this.#absences.set(group, [...(this.#absences.get(group) ?? []), absence]);
  }

  /** Notes a delivery. No nack of an earlier lease can apply after it. */
  delivered(group: string, lease: number): void {
    for (const absence of this.#absences.get(group) ?? [])
      if (absence.lease < lease) absence.until_ms = Math.min(absence.until_ms, this.#reporter.now_ms());
  }

  /** Checks that an entry has the value and the place that it had before in its generation. */
  recorded(group: string, generation: number, name: string, index: number, value: string): void {
    const [key, content] = [`${group} ${generation} ${name}`, `${index}: ${value}`];
    const first = this.#entries.get(key) ?? content;
    this.#entries.set(key, first);
    if (first !== content) this.#violate('step changed', `"${key}" was ${first}, and is now ${content}`);
  }

  /** Checks the newest signal of a transcript. */
  read(group: string, transcript: readonly Read[]): void {
    const [last, earlier] = [transcript.at(-1), new Set(transcript.slice(0, -1).map(({ value }) => value))];
    const signal = this.signals.find(({ value }) => value === last?.value);
    if (last === undefined || signal === undefined) {
      this.#violate('signal invented', `group ${group} reads ${last?.value}`);
      return;
    }
    signal.is_read = true;
    if (earlier.has(signal.value)) this.#violate('signal read twice', `group ${group} reads ${signal.value} again`);
    if (signal.is_late) this.#violate('late signal read', `group ${group} reads ${signal.value}`);
    for (const other of this.signals) {
      if (other.confirmed_ms >= signal.began_ms || other.is_late || earlier.has(other.value)) continue;
      if ((last.by_name && other.name !== signal.name) || this.#mayLack(group, other)) continue;
      // Whether the older signal has vanished or comes later, this one has passed it.
      this.#violate('signal skipped', `group ${group} reads ${signal.value}, but has not read ${other.value}`);
    }
  }

  #mayLack(group: string, { began_ms, confirmed_ms }: SentSignal): boolean {
    const absences = this.#absences.get(group) ?? [];
    return absences.some(({ from_ms, until_ms }) => from_ms <= confirmed_ms && began_ms <= until_ms);
  }

  #violate(rule: string, detail: string): void {
    this.#reporter.violate(rule, `in the conversation ${this.id}, ${detail}`);
  }
}
