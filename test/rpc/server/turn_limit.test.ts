import test from 'ava';
import { TurnLimit } from '../../../src/ts/rpc/server/turn_limit.js';

/** Each piece of work takes 4 ms, and the turn limit is 10 ms. */
function fixture(): { limit: TurnLimit<number>; events: string[]; turn: () => void } {
  const events: string[] = [];
  const turns: (() => void)[] = [];
  let now_ms = 0;
  const limit = new TurnLimit<number>({
    turn_ms_max: 10,
    begin: (work) => {
      now_ms += 4;
      events.push(`begin ${work}`);
    },
    pause: (work) => events.push(`pause ${work}`),
    resume: (work) => events.push(`resume ${work}`),
    nextTurn: (callback) => turns.push(callback),
    now_ms: () => now_ms,
  });
  const turn = (): void => {
    events.push('turn');
    for (const callback of turns.splice(0)) callback();
  };
  return { limit, events, turn };
}

test('work that fits into the turn starts at once', (t) => {
  const { limit, events, turn } = fixture();
  for (const work of [1, 2, 3]) limit.take(work);
  turn();
  limit.take(4);
  t.deepEqual(events, ['begin 1', 'begin 2', 'begin 3', 'turn', 'begin 4']);
});

test('excess work starts in order in later turns, and each source resumes when its work has started', (t) => {
  const { limit, events, turn } = fixture();
  for (const work of [1, 2, 3, 4, 5, 6, 7]) limit.take(work);
  t.deepEqual(events.splice(0), ['begin 1', 'begin 2', 'begin 3', 'pause 4', 'pause 5', 'pause 6', 'pause 7']);
  turn();
  t.deepEqual(events.splice(0), ['turn', 'begin 4', 'resume 4', 'begin 5', 'resume 5', 'begin 6', 'resume 6']);
  limit.take(8);
  t.deepEqual(events.splice(0), ['pause 8'], 'new work does not overtake queued work');
  turn();
  t.deepEqual(events.splice(0), ['turn', 'begin 7', 'resume 7', 'begin 8', 'resume 8']);
  turn();
  limit.take(9);
  t.deepEqual(events.splice(0), ['turn', 'begin 9']);
});
