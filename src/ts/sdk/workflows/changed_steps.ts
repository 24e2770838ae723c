/**
 * Checks that a handler still calls the steps of its journal, so that a renamed step does not run again, and a `catch`
 * takes no other branch because its copy of an error lacks a value.
 */
import { PhxQueueError } from '../base/errors.js';
import { pause } from '../base/waiting.js';
import type { StepJson } from '../formats/wire.js';
import type { Lease } from '../leases/lease.js';
import type { Call } from './call.js';
import { asMistake } from './errors.js';
import type { Execution } from './execution.js';
import type { Journal } from './journal.js';

/** How long an action waits for the next call of an earlier step, which another branch may make after some I/O. */
const PATIENCE_MS = 1_000;
/** That time doubles with each attempt up to this, so that a slow branch of an unchanged handler gets through. */
const PATIENCE_MS_MAX = 8_000;
/** The client's own entries have such names. No handler calls them. */
const OWN_PREFIX = 'phxqueue:';

/** Keeps new actions from starting until the handler has called the steps of earlier runs again. */
export class ChangedSteps {
  readonly #execution: Execution;
  readonly #lease: Lease;
  /** The steps that have started in an earlier run, and have no outcome. They are not new, so they never wait. */
  readonly #unfinished: ReadonlySet<string>;
  /** The names of the steps that the handler has yet to call, oldest first. These count in every run. */
  readonly #uncalled: Set<string>;
  /** The same for the steps that ran beside others, and for the open waits. `#findMissing` says when these count. */
  readonly #concurrent: Set<string>;
  readonly #waits: Set<string>;
  /** Fires once no call is missing. */
  #all_called: AbortController | undefined;

  constructor(execution: Execution, lease: Lease) {
    const { journal, source } = execution;
    const steps = lease.json.steps ?? [];
    const recorded = steps.filter(({ name, nested }) => !nested && journal.get(name));
    const unfinished = listUnfinished(journal, steps);
    const expected = unfinished.filter(({ version }) => version >= (source.worker?.version ?? 0));
    this.#execution = execution;
    this.#lease = lease;
    this.#unfinished = new Set(unfinished.map(({ name }) => name));
    this.#uncalled = namesOf([...recorded.filter(({ concurrent }) => !concurrent), ...expected]);
    this.#concurrent = namesOf(recorded.filter(({ concurrent }) => concurrent));
    this.#waits = new Set(journal.start?.waits);
  }

  /** Notes a call, whether or not it is recorded. */
  noteCall(name: string): void {
    for (const names of [this.#uncalled, this.#concurrent, this.#waits]) names.delete(name);
    if (this.#all_called === undefined || this.#findMissing() !== undefined) return;
    this.#all_called.abort();
    this.#all_called = undefined;
  }

  /** Returns a promise if the action of a call must wait. If the earlier steps stay uncalled, the attempt fails. */
  untilCalledAgain(call: Call): Promise<void> | undefined {
    return this.#findMissing() === undefined || this.#unfinished.has(call.name) ? undefined : this.#wait(call);
  }

  /** Returns a step that an abort would undo, and that the handler has not called. */
  findSkippedUndo(): string | undefined {
    const { start } = this.#execution.journal;
    const isSkipped = (name: string): boolean => this.#uncalled.has(name) || this.#concurrent.has(name);
    return start?.undos_pending ? start.begun?.find(isSkipped) : undefined;
  }

  /** Returns the error of a handler that has read a value which its copy of an error lacks, and has left out a call. */
  findDivergence(): PhxQueueError | undefined {
    const read = this.#execution.omitted_read;
    const earlier = read && this.#findMissing();
    if (read === undefined || earlier === undefined) return undefined;
    const cause = `the handler has read "${read.field}" of the error of step "${read.step}", which the journal does not keep`;
    const remedy = "branch on the error's name or code, or catch it inside the step, and then redrive the message";
    const problem = `${cause}, and has not called step "${earlier}" of an earlier run`;
    return asMistake(new PhxQueueError('workflow_diverged', `${problem}: ${remedy}`));
  }

  /**
   * Returns a call that must precede any new action. Concurrent steps count only on the way to an open wait, because an
   * unchanged handler may otherwise call them late. A wait may be removed, unless an error's copy can be the reason.
   */
  #findMissing(): string | undefined {
    const may_diverge = this.#execution.omitted_read !== undefined;
    const [[step], [concurrent], [wait]] = [this.#uncalled, this.#concurrent, this.#waits];
    if (may_diverge) return step ?? concurrent ?? wait;
    return wait === undefined ? step : (step ?? concurrent);
  }

  async #wait(call: Call): Promise<void> {
    const { loss_signal, handler, json } = this.#lease;
    const patience_ms = Math.min(PATIENCE_MS * 2 ** (json.attempt - 1), PATIENCE_MS_MAX);
    const countUncalled = (): number => this.#uncalled.size + this.#concurrent.size + this.#waits.size;
    let count: number;
    do {
      count = countUncalled();
      this.#all_called ??= new AbortController();
      handler.step_clock?.stop();
      await pause(patience_ms, this.#all_called.signal, loss_signal);
      handler.step_clock?.restart();
      this.#execution.checkMayContinue();
    } while (this.#findMissing() !== undefined && countUncalled() < count);
    const earlier = this.#findMissing();
    if (earlier === undefined) return;
    const problem = `step "${call.name}" would start, but the handler has not called step "${earlier}" of an earlier run`;
    const remedy = "to rename, insert or remove a step, raise the worker's option version, and branch on step.version";
    const error = this.findDivergence() ?? new PhxQueueError('steps_changed', `${problem}: ${remedy}`);
    throw this.#execution.stop.fail(error);
  }
}

/** The names of the handler's own steps. */
function namesOf(steps: readonly { readonly name: string }[]): Set<string> {
  return new Set(steps.map(({ name }) => name).filter((name) => !name.startsWith(OWN_PREFIX)));
}

/** The steps that have started and have no outcome, each with the highest version of a worker that must still call it. */
function listUnfinished(journal: Journal, steps: readonly StepJson[]): { name: string; version: number }[] {
  const { version = 0, begun = [], started = [] } = journal.start ?? {};
  // A final attempt may belong to a nested step, which the handler reaches only inside an action.
  const retried = steps.filter(({ name, kind }) => kind === 'retry' && journal.finalErrorOf(name) === undefined);
  const names = [...begun.filter((name) => journal.get(name) === undefined), ...retried.map(({ name }) => name)];
  // The child of an invoke exists, so another name would certainly send a second one.
  const invoked = steps.filter(({ kind }) => kind === 'open_invoke');
  return [
    ...started,
    ...names.map((name) => ({ name, version })),
    ...invoked.map(({ name }) => ({ name, version: Number.POSITIVE_INFINITY })),
  ];
}
