/** Sorts a history by workflow, and says which effects a workflow's steps have at a given time. */
import { assert } from '../../../../../src/ts/errors.js';
import type { Call, Effect, History, Operation, Start } from './history.js';
import type { Outline, PlannedStep } from './tree.js';

/** One piece of work. It has several messages if a parent has sent it again under the same keys. */
export class Workflow {
  readonly start: Start;
  readonly outline: Outline;
  readonly ids = new Set<string>();
  readonly children: Workflow[] = [];
  readonly #history: History;

  constructor(history: History, start: Start) {
    const outline = history.outlines.get(start.label);
    assert(outline !== undefined, 'each program has an outline');
    this.#history = history;
    this.start = start;
    this.outline = outline;
  }

  get name(): string {
    return this.start.label;
  }

  get outcomes(): (string | undefined)[] {
    return [...this.ids].map((id) => this.#history.ends.get(id)?.outcome);
  }

  get is_acknowledged(): boolean {
    return this.outcomes.includes('acknowledged');
  }

  /** The requests that have reached the providers in time. */
  get calls(): Call[] {
    return this.#history.calls.filter(({ id, fate }) => this.ids.has(id) && fate !== 'late');
  }

  get undos(): Call[] {
    return this.calls.filter(({ action_key }) => action_key !== undefined);
  }

  get effects(): Effect[] {
    return this.#history.effects.filter(({ call }) => this.ids.has(call.id));
  }

  operations(...kinds: readonly Operation['kind'][]): Operation[] {
    return this.#history.operations.filter(({ id = '', kind }) => this.ids.has(id) && kinds.includes(kind));
  }

  stepNamed(name: string): PlannedStep | undefined {
    return this.outline.steps.find((step) => step.name === name);
  }

  childrenOf(round: number, name: string): Workflow[] {
    return this.children.filter(({ start: { sender } }) => sender?.round === round && sender.step === name);
  }

  /** The effect of a spawn or an invoke is a child that ends as acknowledged. The invoke's next undo reverses it. */
  countLive(round: number, name: string, at = Number.MAX_SAFE_INTEGER): number {
    const isOfStep = (call: Call): boolean => call.round === round && call.step === name;
    const undos = this.undos.filter((undo) => isOfStep(undo) && undo.fate === 'accepted' && undo.arrived_at < at);
    const isLive = ({ is_acknowledged, start }: Workflow): boolean =>
      is_acknowledged && start.at < at && undos.every(({ arrived_at }) => arrived_at < start.at);
    const live = this.effects.filter(
      ({ call, made_at, undone_at }) => isOfStep(call) && made_at < at && at < undone_at,
    );
    return live.length + this.childrenOf(round, name).filter(isLive).length;
  }
}

/** Returns the workflows whose handlers were called. */
export function workflowsOf(history: History): Workflow[] {
  const by_id = new Map<string, Workflow>();
  const by_work = new Map<string, Workflow>();
  for (const start of history.starts) {
    const known = by_id.get(start.id) ?? by_work.get(start.work);
    const workflow = known ?? new Workflow(history, start);
    if (known === undefined) by_work.get(start.sender?.work ?? '')?.children.push(workflow);
    workflow.ids.add(start.id);
    by_id.set(start.id, workflow);
    by_work.set(start.work, workflow);
  }
  return [...new Set(by_id.values())];
}
