/** Counts the cases that a campaign has reached. A long one must reach each of them. */
import type { History, Operation } from './history.js';
import { type Workflow, workflowsOf } from './workflow.js';

const isChild = ({ start }: Workflow): boolean => start.sender !== undefined;
const hasUndone = ({ undos }: Workflow): boolean => undos.length > 0;
const hasAfterUndo = (workflow: Workflow, kind: Operation['kind']): boolean =>
  workflow.operations(kind).some(({ began_at }) => workflow.undos.some(({ arrived_at }) => arrived_at < began_at));

const CASES: Readonly<Record<string, (workflow: Workflow) => boolean>> = {
  trees: (workflow) => !isChild(workflow),
  children: isChild,
  'aborted after undos': (workflow) => hasUndone(workflow) && workflow.outcomes.includes('aborted'),
  'acknowledged after undos': (workflow) => hasUndone(workflow) && workflow.is_acknowledged,
  'children with undone steps': (workflow) => isChild(workflow) && hasUndone(workflow),
  'with undone invokes': (workflow) => workflow.undos.some(({ step }) => workflow.stepNamed(step)?.op === 'invoke'),
  'with undos in a second round': ({ undos }) => undos.some(({ round }) => round > 1),
  'with refused undos': ({ undos }) => undos.some(({ fate }) => fate === 'refused'),
  'aborted too late': (workflow) => workflow.operations('abort').some(({ status }) => status?.abortTooLate),
  'redriven after an undo': (workflow) => hasAfterUndo(workflow, 'redrive'),
  'redriven from a step after an undo': (workflow) => hasAfterUndo(workflow, 'redrive_from_step'),
  'redriven with new keys': (workflow) => workflow.operations('redrive_with_new_keys').length > 0,
};

/** Gives the number of workflows for most cases, and otherwise that of the events. */
export function countCases(histories: readonly History[]): Record<string, number> {
  const workflows = histories.flatMap(workflowsOf);
  const sum = (count: (history: History) => number): number => histories.reduce((all, each) => all + count(each), 0);
  return {
    ...Object.fromEntries(Object.entries(CASES).map(([name, isCase]) => [name, workflows.filter(isCase).length])),
    kills: sum(({ killed }) => killed.size),
    'lost leases': sum(({ lost_leases }) => lost_leases.size),
    replays: sum(({ operations }) => operations.filter(({ kind }) => kind === 'replay').length),
  };
}
