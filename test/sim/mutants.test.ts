import { existsSync } from 'node:fs';
import test from 'ava';
import { mutatedFiles } from '../support/mutants.js';
import { failuresInTap, isCatch, MUTANT_SETS } from './mutants.js';
import { describeFailure } from './simulators.js';

const MUTANTS = new Set(MUTANT_SETS.flatMap(({ mutants }) => mutants));

test('every mutant applies to the compiled code', (t) => {
  for (const mutant of MUTANTS) t.notThrows(() => mutatedFiles(mutant));
});

test('the test file of every mutant exists', (t) => {
  for (const { test_file } of MUTANTS) if (test_file !== undefined) t.true(existsSync(`dist/${test_file}`), test_file);
});

test('no mutant accepts an arbitrary failure', (t) => {
  const failure = 'seed 1 FAILED: Violation: at 1.000 ms: replica 1 failed unexpectedly\nnot ok 1 - a test';
  for (const { name, violation } of MUTANTS) t.false(isCatch(violation, failure), name);
});

test('broken code or a dead worker is no catch, even if the pattern matches', (t) => {
  const wrap = (cause: Error): string => describeFailure(new Error('lost', { cause: new Error('inner', { cause }) }));
  t.true(isCatch(/lost/, wrap(new Error('x'))));
  for (const Kind of [TypeError, ReferenceError, SyntaxError]) t.false(isCatch(/lost/, wrap(new Kind('x'))));
  t.false(isCatch(/worker/, 'the worker process exited with 1'));
});

test('a test file catches a mutant only if the named test fails, and not through broken code', (t) => {
  const failures = failuresInTap(
    'not ok 1 - first\n  name: AssertionError\nok 2 - second\nnot ok 3 - third\n\n  name: TypeError\n1..3\n',
  );
  const caught = [/first/, /second/, /third/].map((title) => failures.some((failure) => isCatch(title, failure)));
  t.deepEqual(caught, [true, false, false]);
});
