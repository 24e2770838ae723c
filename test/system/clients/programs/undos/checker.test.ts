/** Tests the checker of ledgers with scripted histories of one order. */
import test from 'ava';
import { mutatedFiles } from '../../../../support/mutants.js';
import { findViolations } from './checker.js';
import { History } from './history.js';
import { UNDO_MUTANTS } from './mutants.js';
import { Providers } from './providers.js';
import { outlinesOf, type Tree } from './tree.js';

const ORDER: Tree = {
  label: 'order',
  rounds: 1,
  statements: [
    { op: 'effect', name: 'charge', declares: 'undo' },
    { op: 'effect', name: 'reserve', declares: 'undo' },
    { op: 'effect', name: 'ship', declares: 'final' },
  ],
};
const ALL_STEPS = 'charge a, reserve b, ship c';

/** Plays lines such as "charge KEY", "undo charge KEY", "abort" and "redrive", and returns the broken rules. */
async function judge(script: string, outcome: 'acknowledged' | 'aborted'): Promise<string[]> {
  const history = new History();
  const providers = new Providers(history, { faultOf: () => 'none', disturb: async () => undefined }, Number);
  for (const [label, outline] of outlinesOf(ORDER)) history.outlines.set(label, outline);
  history.starts.push({ id: 'm', label: 'order', work: 'w', sender: undefined, at: history.now() });
  history.ends.set('m', { group: 'default', state: 'settled', attempts: 1, outcome });
  for (const [at, line] of script.split(', ').entries()) {
    const [first = '', second = '', third = ''] = line.split(' ');
    const labels = { label: 'order', id: 'm', run: String(at), round: 1 };
    if (first === 'abort' || first === 'redrive')
      history.operations.push({ kind: first, id: 'm', began_at: history.now(), ended_at: history.now() });
    else if (first === 'undo') await providers.answer({ step: second, key: line, action_key: third, ...labels });
    else await providers.answer({ step: first, key: second, ...labels });
  }
  return findViolations(history).map((violation) => violation.replace(/:.*/, ''));
}

test('an acknowledged workflow needs each effect once, and an undone key has no effect again', async (t) => {
  const undone = 'charge x, abort, undo charge x, redrive';
  t.deepEqual(await judge(`charge a, ${ALL_STEPS}`, 'acknowledged'), []);
  t.deepEqual(await judge(`${undone}, ${ALL_STEPS}`, 'acknowledged'), []);
  t.deepEqual(await judge(`${undone}, charge x, reserve b, ship c`, 'acknowledged'), ['missing effect']);
  t.deepEqual(await judge(`charge x, ${ALL_STEPS}`, 'acknowledged'), ['repeated effect']);
});

test('an aborted workflow keeps no effect of a step that has an undo or is final', async (t) => {
  const undos = 'abort, undo reserve b, undo charge a';
  t.deepEqual(await judge(`charge a, reserve b, ${undos}`, 'aborted'), []);
  t.deepEqual(await judge('charge a, abort', 'aborted'), ['effect of an aborted workflow']);
  t.deepEqual(await judge(`${ALL_STEPS}, ${undos}`, 'aborted'), ['effect of an aborted workflow']);
});

test('undos need a cause, run in reverse order, and are followed by no action without a redrive', async (t) => {
  t.deepEqual(await judge('charge a, undo charge a', 'aborted'), ['undo without a cause']);
  const forwards = 'charge a, reserve b, abort, undo charge a, undo reserve b';
  t.deepEqual(await judge(forwards, 'aborted'), ['wrong order of undos']);
  const resumed = 'charge a, abort, undo charge a, reserve b, undo reserve b';
  t.deepEqual(await judge(resumed, 'aborted'), ['action while undoing']);
});

test('every mutant of the undos applies to the compiled code', (t) => {
  for (const mutant of UNDO_MUTANTS) t.notThrows(() => mutatedFiles(mutant));
});
