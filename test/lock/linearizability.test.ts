/** Tests that the history checkers accept valid histories and reject invalid ones. */
import test from 'ava';
import { checkHolders } from './holders.js';
import { type Answer, checkLinearizable, type Event, type Operation } from './linearizability.js';

function event(called_ms: number, answered_ms: number, operation: Operation, answer: Answer | null): Event {
  return { called_ms, answered_ms: answer === null ? Number.POSITIVE_INFINITY : answered_ms, operation, answer };
}

const get: Operation = { type: 'get' };
const missing: Answer = { type: 'missing' };
const refused: Answer = { type: 'refused' };
const set = (value: string, expected: bigint | null = null): Operation => ({ type: 'set', value, expected });
const written = (version: bigint): Answer => ({ type: 'written', version });
const found = (value: string, version: bigint): Answer => ({ type: 'found', value, version });

test('accepts a sequential history', (t) => {
  const history = [
    event(0, 1, get, missing),
    event(2, 3, set('a', 0n), written(1n)),
    event(4, 5, get, found('a', 1n)),
    event(6, 7, set('never', 0n), refused),
    event(8, 9, set('b', 1n), written(2n)),
    event(10, 11, { type: 'delete', expected: 1n }, refused),
    event(12, 13, { type: 'delete', expected: 2n }, written(0n)),
    event(14, 15, get, missing),
  ];
  t.is(checkLinearizable(history), null);
});

test('concurrent operations may take effect in any order', (t) => {
  const history = [
    event(0, 100, set('a'), written(1n)),
    event(0, 100, set('b'), written(2n)),
    event(10, 20, get, found('a', 1n)),
    event(30, 40, get, found('b', 2n)),
  ];
  t.is(checkLinearizable(history), null);
});

test('a stale read is caught', (t) => {
  const history = [
    event(0, 1, set('a'), written(1n)),
    event(2, 3, set('b'), written(2n)),
    event(4, 5, get, found('a', 1n)),
  ];
  t.regex(checkLinearizable(history) ?? '', /none of these fits:\n.*"answered_ms":5/);
});

test('a read that returns an older value than a previous read is caught', (t) => {
  const history = [
    event(0, 1, set('a'), written(1n)),
    event(2, 100, set('b'), written(2n)),
    event(10, 20, get, found('b', 2n)),
    event(30, 40, get, found('a', 1n)),
  ];
  t.not(checkLinearizable(history), null);
});

test('two successful compare-and-swaps on the same version are caught', (t) => {
  const history = [
    event(0, 1, set('a'), written(1n)),
    event(2, 9, set('b', 1n), written(2n)),
    event(3, 8, set('c', 1n), written(3n)),
  ];
  t.not(checkLinearizable(history), null);
});

test('a write that was lost is caught', (t) => {
  const history = [event(0, 1, set('a'), written(1n)), event(2, 3, get, missing)];
  t.not(checkLinearizable(history), null);
});

test('a refusal of a write whose condition held is caught', (t) => {
  t.not(checkLinearizable([event(0, 1, set('a', 0n), refused)]), null);
});

test('an unanswered write may take effect at any time, or never', (t) => {
  const unknown = event(0, 0, set('a'), null);
  t.is(checkLinearizable([unknown, event(1, 2, get, missing)]), null);
  t.is(checkLinearizable([unknown, event(1, 2, get, missing), event(3, 4, get, found('a', 1n))]), null);
  t.is(checkLinearizable([unknown, event(1, 2, get, found('a', 1n)), event(3, 4, set('b', 1n), written(2n))]), null);
  t.not(checkLinearizable([unknown, event(1, 2, get, found('a', 1n)), event(3, 4, get, missing)]), null);
});

test('a response may depend on an unanswered deletion and an unanswered write after it', (t) => {
  const unknown = [event(2, 0, set('b', 0n), null), event(3, 0, { type: 'delete', expected: 1n }, null)];
  t.is(checkLinearizable([event(0, 1, set('a'), written(1n)), ...unknown, event(4, 5, get, found('b', 3n))]), null);
});

test('rejects a history without trying each subset of its 40 unanswered writes', (t) => {
  const unknown = Array.from({ length: 40 }, (_, at) => event(0, 0, set(`unknown ${at}`), null));
  t.not(checkLinearizable([...unknown, event(1, 2, set('a'), written(1n)), event(3, 4, get, missing)]), null);
});

test('a lease may expire late but not early', (t) => {
  const acquire = (value: string): Operation => ({ type: 'acquire', value, lease_ms: 100 });
  const first = event(0, 10, acquire('a'), written(1n));
  t.is(checkLinearizable([first, event(20, 30, acquire('b'), refused)]), null);
  t.is(checkLinearizable([first, event(20, 100, acquire('b'), written(2n))]), null);
  t.is(checkLinearizable([first, event(200, 210, get, found('a', 1n))]), null, 'a lease may outlast its length');
  t.not(checkLinearizable([first, event(20, 99, acquire('b'), written(2n))]), null);
  t.not(checkLinearizable([first, event(20, 99, get, missing)]), null);
});

test('checks a long history of concurrent clients', (t) => {
  const history: Event[] = [];
  for (let round = 0; round < 300; round += 1) {
    const at = round * 10;
    for (let client = 0; client < 6; client += 1) {
      const version = BigInt(round * 6 + client + 1);
      history.push(event(at, at + 9, set(`${round}-${client}`), written(version)));
    }
    history.push(event(at + 5, at + 9, get, found(`${round}-3`, BigInt(round * 6 + 4))));
  }
  t.is(checkLinearizable(history), null);
});

test('overlapping holders and decreasing tokens are caught', (t) => {
  const first = { token: 1n, called_ms: 0, answered_ms: 5, lease_ms: 100, released_ms: Number.POSITIVE_INFINITY };
  const next = { token: 2n, called_ms: 50, answered_ms: 101, lease_ms: 100, released_ms: Number.POSITIVE_INFINITY };
  t.is(checkHolders([next, first]), null);
  t.regex(checkHolders([first, { ...next, answered_ms: 99 }]) ?? '', /2 was given while 1/);
  t.is(
    checkHolders([
      { ...first, released_ms: 60 },
      { ...next, answered_ms: 70 },
    ]),
    null,
  );
  t.regex(checkHolders([{ ...first, token: 3n }, next]) ?? '', /3 was given while 2/);
  t.regex(checkHolders([first, { ...next, token: 1n }]) ?? '', /given twice/);
});
