/** Tests the checker of the generated handlers that soak/programs.test.ts runs. */
import { readFileSync } from 'node:fs';
import test from 'ava';
import { mutatedFiles } from '../../../support/mutants.js';
import { findDifferentPaths, findRepeatedActions, type SeenEvent } from './checker.js';
import { PYTHON_MUTANTS, SAGA_MUTANTS } from './mutants.js';

const process_of_test: SeenEvent['process'] = { was_killed: false };

/** Converts lines such as "call a" and "value a 1" to the events of one run. */
function eventsOf(run: string, lines: string, process = process_of_test): SeenEvent[] {
  return lines.split(', ').map((line) => {
    const [event, step = '', value] = line.split(' ');
    const outcome = event === 'error' ? { final: true, error: [value] } : value ? { value: Number(value) } : {};
    return { event: event as SeenEvent['event'], id: 'm', round: 1, run, step, process, ...outcome };
  });
}

test('the checker notices another winner of a race, and a caught failure that a later run does not see', (t) => {
  const paths = (first: string, second: string) =>
    findDifferentPaths([...eventsOf('1', first), ...eventsOf('2', second)]);
  t.is(paths('call a, call b, value b 1', 'call a, call b, value a 1').length, 1);
  t.is(paths('call a, error a x, call b, begin b', 'call a, value a 1').length, 1);
  t.is(paths('call a, error a x', 'call a, value a 1').length, 0);
});

test('the checker notices a repeated action, unless its worker was killed before the record', (t) => {
  const repeats = (first: string, was_killed: boolean) =>
    findRepeatedActions([...eventsOf('1', first, { was_killed }), ...eventsOf('2', 'begin a')]).length;
  t.is(repeats('begin a, success a', false), 1);
  t.is(repeats('begin a, success a', true), 0);
  t.is(repeats('begin a, success a, value a 1', true), 1);
});

test('every mutant of the sagas applies to the compiled code', (t) => {
  for (const mutant of SAGA_MUTANTS) t.notThrows(() => mutatedFiles(mutant));
});

test('every Python mutant replaces a function that its module calls', (t) => {
  for (const { module, target } of Object.values(PYTHON_MUTANTS)) {
    const source = readFileSync(`clients/python/src/phxqueue/_workflows/${module}.py`, 'utf8');
    t.regex(source, new RegExp(`(?<!def )\\b${target.split('.').at(-1)}\\(`));
  }
});
