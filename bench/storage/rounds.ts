/**
 * Measures the subjects (the log engines and their baselines) in alternating rounds, so that drift in the machine's
 * speed affects all of them equally.
 */
import { mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import { assert } from '../../src/ts/errors.js';
import type { Metrics, Subject } from './command.js';
import { medians } from './medians.js';
import { MeasuredProcess } from './process.js';

/** The metrics of each round, by subject. */
export type Rounds<K extends string> = ReadonlyMap<Subject, readonly Metrics<K>[]>;

/** Measures each subject once per round, rotating the subject that goes first. */
export async function inRounds<S extends Subject, K extends string>(
  rounds: number,
  subjects: readonly S[],
  measure: (subject: S, round: number) => Promise<Metrics<K>>,
): Promise<Rounds<K>> {
  const found = new Map<Subject, Metrics<K>[]>();
  for (const subject of subjects) found.set(subject, []);
  for (let round = 0; round < rounds; round++) {
    for (let turn = 0; turn < subjects.length; turn++) {
      const subject = subjects[(turn + round) % subjects.length];
      assert(subject !== undefined, 'each turn has its subject');
      found.get(subject)?.push(await measure(subject, round));
    }
  }
  return found;
}

/** Returns one metric of a subject for every round; empty if the subject did not run. */
export function column<K extends string>(rounds: Rounds<K>, subject: Subject, key: K): number[] {
  return (rounds.get(subject) ?? []).map((metrics) => metrics[key]);
}

/** Medians of a subject, or null if it was not measured. */
export function mediansOf<K extends string>(
  rounds: Rounds<K>,
  subject: Subject,
  keys: readonly K[],
): Metrics<K> | null {
  const metrics = rounds.get(subject);
  return metrics === undefined || metrics.length === 0 ? null : medians(metrics, keys);
}

/** One worker process per subject, each with its own sub-folder of `folder`. */
export class Processes {
  readonly #folder: string;
  readonly #bySubject = new Map<Subject, MeasuredProcess>();

  private constructor(folder: string) {
    this.#folder = folder;
  }

  /** Runs `use` with one process for each subject, and ends them. */
  static async with<T>(
    folder: string,
    subjects: readonly Subject[],
    profile: string | null,
    use: (processes: Processes) => Promise<T>,
  ): Promise<T> {
    const processes = new Processes(folder);
    try {
      for (const subject of subjects) processes.#bySubject.set(subject, new MeasuredProcess(profile));
      return await use(processes);
    } finally {
      for (const one of processes.#bySubject.values()) await one.end();
    }
  }

  of(subject: Subject): MeasuredProcess {
    const found = this.#bySubject.get(subject);
    assert(found !== undefined, `${subject} has a process`);
    return found;
  }

  /** Opens a log for each subject, and writes to it until it truncates and reuses its segments. */
  async openLogsInSteadyState(segment_bytes: number): Promise<void> {
    for (const [subject, one] of this.#bySubject) {
      const folder = join(this.#folder, subject);
      await mkdir(folder);
      await one.ask({ task: 'open', subject, folder, segment_bytes, sync: true });
      if (subject !== 'limit') await one.ask({ task: 'prime' });
    }
  }

  async close(): Promise<void> {
    for (const one of this.#bySubject.values()) await one.ask({ task: 'close' });
  }
}
