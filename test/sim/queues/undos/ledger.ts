/**
 * What the providers have done for the orders, and the rules on it. An acknowledged workflow has undone nothing since its
 * last start, and an aborted one has undone every step that may have begun.
 */
import { NEVER } from '../history.js';
import type { Reporter } from '../workflows/rules.js';
import { type Job, type Step, stepsOf } from './orders.js';

/** What a provider knows of one key. */
interface Effect {
  readonly step: string;
  has_acted: boolean;
  undone_ms: number;
}

/** One piece of work. A replay or a restore can give a child several messages, which share its keys. */
export class Order {
  readonly work: string;
  readonly steps: readonly Step[];
  readonly parent: Order | undefined;
  /** The invoke of its parent. */
  readonly invoke: Job['parent'];
  readonly children: Order[] = [];
  /** By key. */
  readonly effects = new Map<string, Effect>();
  /** Whether an ack has begun. */
  may_be_acknowledged = false;
  /** Whether the undo of its parent's invoke has come after its last effect. */
  is_compensated = false;
  /** Whether a redrive from a step has begun, which repeats a final step on purpose. */
  may_repeat = false;
  /** The first cut of the earliest restore that has taken back a time in which the order's tree was known. */
  restored_to_ms = NEVER;
  last_undo_ms = -1;

  constructor(work: string, job: Job, parent: Order | undefined) {
    this.work = work;
    this.steps = stepsOf(job);
    this.parent = parent;
    this.invoke = job.parent;
    parent?.children.push(this);
  }

  get root(): Order {
    return this.parent?.root ?? this;
  }

  /** How often a step's effect stands. That of an invoke is a child whose own first step stands. */
  standing({ name, kind }: Step): number {
    if (kind !== 'invoke')
      return [...this.effects.values()].filter(
        (each) => each.step === name && each.has_acted && each.undone_ms === NEVER,
      ).length;
    return this.children.filter(
      (child) =>
        child.invoke?.step === name &&
        !child.is_compensated &&
        child.steps.some((each) => each.declares && child.standing(each) > 0),
    ).length;
  }
}

/** The orders of a run, with their providers. */
export class Ledger {
  /** Whether operators remove and replay children too. One that loses its parent in that way can keep its effects. */
  readonly has_orphans: boolean;
  readonly #reporter: Reporter;
  readonly #orders = new Map<string, Order>();

  constructor(reporter: Reporter, has_orphans: boolean) {
    this.has_orphans = has_orphans;
    this.#reporter = reporter;
  }

  /** The order with an identity. */
  order(work: string, job: Job): Order {
    const order = this.#orders.get(work) ?? new Order(work, job, job.parent && this.#orders.get(job.parent.work));
    this.#orders.set(work, order);
    return order;
  }

  /** Checks a start record that the store has accepted, and whose request has begun at `asked_ms`. */
  begun(order: Order, { name }: Step, key: string, asked_ms: number): void {
    if ((order.effects.get(key)?.undone_ms ?? NEVER) < asked_ms && !hasForgottenUndo(order))
      this.#violate('undone key used', order, `begins "${name}" under the key that it has undone`);
  }

  /** Lets a provider act, unless it knows the key. */
  act(order: Order, step: Step, key: string): void {
    const effect = effectOf(order, step.name, key);
    if (!effect.has_acted) order.is_compensated = false;
    effect.has_acted = true;
    const may_repeat = hasForgottenUndo(order) || (step.declares === 'final' && order.may_repeat);
    if (order.standing(step) > 1 && !may_repeat) this.#violate('effect repeated', order, `has "${step.name}" twice`);
  }

  /** Lets a provider cancel a key. For an invoke, it takes back all that the child has done so far. */
  undo(order: Order, name: string, key: string): void {
    const effect = effectOf(order, name, key);
    const now_ms = this.#reporter.now_ms();
    effect.undone_ms = Math.min(effect.undone_ms, now_ms);
    order.root.last_undo_ms = now_ms;
    for (const child of order.children) child.is_compensated ||= child.invoke?.key === key;
    if (!effect.has_acted && order.children.length === 0) this.#reporter.sometimes('an undo finds no effect');
  }

  /** Notes a restore whose first cut was at this time. */
  restored(first_ms: number): void {
    for (const { root } of this.#orders.values()) root.restored_to_ms = Math.min(root.restored_to_ms, first_ms);
  }

  /** Judges an order by the last outcome of one of its messages, which is empty if the store no longer knows it. */
  judge(order: Order, outcome: string): void {
    const left = order.steps.filter((step) => this.#isAccountable(step) && order.standing(step) > 0);
    if (outcome === 'acknowledged') {
      if (order.root.last_undo_ms >= 0) this.#reporter.sometimes('an order is acknowledged after undos');
      if (!hasForgottenUndo(order)) this.#checkFulfilled(order);
    } else if (outcome === 'aborted') {
      if (order.effects.size > 0) this.#reporter.sometimes('an order is aborted after its undos');
      if (left.length > 0) this.#violate('aborted without undo', order, `keeps ${namesOf(left)}`);
    } else if (left.length > 0 && order.root.restored_to_ms === NEVER && !mayBeBeyondUndo(order))
      this.#violate('removed without undo', order, `has the outcome "${outcome}", and keeps ${namesOf(left)}`);
  }

  #checkFulfilled(order: Order): void {
    const with_effects = order.steps.filter(({ kind, declares }) => kind === 'invoke' || declares !== undefined);
    const missing = with_effects.filter((step) => order.standing(step) === 0);
    const repeated = with_effects.filter(
      (step) => step.declares === 'undo' && this.#isAccountable(step) && order.standing(step) > 1,
    );
    if (missing.length > 0) this.#violate('acknowledged after undo', order, `lacks ${namesOf(missing)}`);
    if (repeated.length > 0) this.#violate('effect repeated', order, `has ${namesOf(repeated)} twice`);
  }

  /** Whether an order answers for a surplus effect of a step. */
  #isAccountable({ kind, declares }: Step): boolean {
    return declares !== undefined && !(kind === 'invoke' && this.has_orphans);
  }

  #violate(rule: string, { work }: Order, detail: string): void {
    this.#reporter.violate(rule, `the order ${work} ${detail}`);
  }
}

/** Whether the order's tree has had an undo since a backup that was restored. */
function hasForgottenUndo({ root }: Order): boolean {
  return root.last_undo_ms >= root.restored_to_ms;
}

/** Whether an order may have passed the point at which it can be undone, so that an operator may remove it. */
function mayBeBeyondUndo(order: Order): boolean {
  const isIrrevocable = (step: Step): boolean =>
    step.kind === 'invoke'
      ? step.declares !== 'undo' &&
        order.children.some((child) => child.invoke?.step === step.name && child.may_be_acknowledged)
      : step.declares === 'final' && order.standing(step) > 0;
  return order.may_be_acknowledged || order.steps.some(isIrrevocable);
}

function effectOf({ effects }: Order, step: string, key: string): Effect {
  const effect = effects.get(key) ?? { step, has_acted: false, undone_ms: NEVER };
  effects.set(key, effect);
  return effect;
}

function namesOf(steps: readonly Step[]): string {
  return steps.map(({ name }) => `"${name}"`).join(', ');
}
