/** Judges what sagas have done, given what their operator has asked for. It never reads a journal. */
import type { Origin, WorkerEvent } from './program.js';
import { CLEAN_UP } from './saga.js';

/** A request that the server has confirmed. `saw_abort` is a status which shows that an abort has reached a child. */
export interface Operation {
  readonly kind: 'abort' | 'saw_abort' | 'redrive_from_step';
  readonly id: string;
}

/** The events of a single worker and the operations of a single operator, each in their order. */
export interface History {
  readonly events: readonly WorkerEvent[];
  readonly operations: readonly Operation[];
}

/** Lists the broken rules, each as "rule: detail". */
export function findWrongEffects(history: History): string[] {
  return [...findCatchesWithoutCause(history), ...findStepsAfterAborts(history), ...findStepsOfReplaced(history)];
}

/** Maps each child that has been replaced to the position of the first event of a replacement. */
export function findReplacements(events: readonly WorkerEvent[]): Map<string, number> {
  const runs = [...new Set(events.map(({ run }) => run))];
  const replacements = new Map<string, number>();
  for (const [id, old] of originsOf(events)) {
    const at = events.findIndex(
      ({ origin }) =>
        origin?.id === old.id && origin.step === old.step && runs.indexOf(origin.run) > runs.indexOf(old.run),
    );
    if (at !== -1) replacements.set(id, at);
  }
  return replacements;
}

/** A call that may suspend its message fails only because of an action, a child or an abort. */
function findCatchesWithoutCause({ events, operations }: History): string[] {
  const origins = originsOf(events);
  const has = (kind: Operation['kind'], id: string) => operations.some((each) => each.kind === kind && each.id === id);
  const mayBeAborted = (id: string): boolean => {
    const parent = origins.get(id)?.id;
    return has('abort', id) || (parent !== undefined && (has('redrive_from_step', parent) || mayBeAborted(parent)));
  };
  const hasCause = (event: WorkerEvent): boolean => {
    const [name, text] = event.error ?? [];
    if (isAbort(event)) return mayBeAborted(event.id);
    if (name !== 'ChildFailedError') return String(text).includes('planned failure');
    const children = [...origins].filter(([, { id, step }]) => id === event.id && step === event.step);
    // The worker also cancels an asyncio handler at a lost lease, which fails an attempt without an `error`.
    const hasFailed = (id: string) => events.some((each) => each.id === id && (each.error || each.event === 'problem'));
    return mayBeAborted(event.id) || children.some(([id]) => has('abort', id) || hasFailed(id));
  };
  return events
    .filter((event) => event.may_suspend && !hasCause(event))
    .map((event) => `catch without a cause: ${describe(event)} fails with ${event.error}`);
}

/** A run that was delivered after an abort sends no child, and starts an abortable step only to clean up after that abort. */
function findStepsAfterAborts({ events, operations }: History): string[] {
  const [late_runs, cleaning_runs, findings] = [new Set<string>(), new Set<string>(), new Set<string>()];
  for (const each of events) {
    const { event, id, run, step, origin } = each;
    const earlier = event === 'start' ? operations.slice(0, each.operations) : [];
    if (earlier.some((operation) => operation.id === id && operation.kind !== 'redrive_from_step')) late_runs.add(run);
    if (isAbort(each)) cleaning_runs.add(run);
    if (origin && late_runs.has(origin.run)) findings.add(`step after an abort: ${describe(origin)}`);
    if (each.abortable && late_runs.has(run) && !(cleaning_runs.has(run) && step.startsWith(CLEAN_UP)))
      findings.add(`step after an abort: ${describe(each)}`);
  }
  return [...findings];
}

/** Once a replacement has begun, no action of the old child starts. */
function findStepsOfReplaced({ events }: History): string[] {
  return [...findReplacements(events)].flatMap(([child, at]) =>
    events
      .slice(at)
      .filter(({ event, id }) => event === 'begin' && id === child)
      .map((each) => `${each.step.startsWith(CLEAN_UP) ? 'clean-up' : 'step'} of a replaced child: ${describe(each)}`),
  );
}

function originsOf(events: readonly WorkerEvent[]): Map<string, Origin> {
  return new Map(events.flatMap(({ id, origin }) => (origin ? [[id, origin] as const] : [])));
}

function isAbort({ error }: WorkerEvent): boolean {
  return error?.[2] === 'abort_requested';
}

function describe({ id, run, step }: Origin): string {
  return `step ${step} of ${id} in run ${run}`;
}
