/** Commands that select dead letters by id and by position, and dead letters that have outlasted the history. */
import test from 'ava';
import { ONE_GROUP, SteppedQueue } from './stepped.js';

/** A queue with the dead letters "a" to "d", and the id and the position of each. */
function withFourDead() {
  const queue = new SteppedQueue();
  for (const body of ['a', 'b', 'c', 'd']) queue.addDead(body);
  const refs = [...queue.group().dead.from(0)];
  return { queue, ids: refs.map(({ id }) => id), positions: refs.map(({ position }) => position) };
}

test('a redrive by id and by position keeps the order in which the messages died', (t) => {
  const { queue, ids, positions } = withFourDead();
  queue.apply('dead_letters', { redrive: true, ids: ids.slice(1, 3), before: positions[2] });
  t.deepEqual(queue.drain(), ['a', 'b', 'c']);
});

test('the dead letters that a command names use up its steps', (t) => {
  const { queue, ids, positions } = withFourDead();
  queue.withSteps(3, () => queue.apply('dead_letters', { redrive: true, ids: ids.slice(2), before: positions[2] }));
  t.deepEqual(queue.drain(), ['a', 'c', 'd']);
});

/** A queue in which only the dead letter is left of a message. */
function withOldDead(level?: number) {
  const queue = new SteppedQueue({}, ONE_GROUP, level);
  const id = queue.addDead('a');
  queue.trim();
  return { queue, id };
}

test('an old dead letter can be cancelled', (t) => {
  const { queue, id } = withOldDead();
  t.is(queue.apply('cancel', id), 1);
  t.is(queue.counts()?.dead, 0);
});

test('an old dead letter that is dropped leaves no error behind', (t) => {
  const { queue, id } = withOldDead();
  queue.apply('dead_letters', { ids: [id] });
  t.false(queue.laneGroup().outcomes.has_rows);
});

test('at level 4, a redrive does not give an old dead letter its last error back', (t) => {
  const { queue, id } = withOldDead(4);
  queue.redrive();
  t.deepEqual(queue.status(id)?.failures, []);
});

for (const [state, max] of Object.entries({ waits: 0, runs: 1 })) {
  test(`at level 2, an old dead letter can be cancelled while it ${state} after a redrive`, (t) => {
    const { queue, id } = withOldDead(2);
    queue.redrive();
    queue.receive({ max });
    t.is(queue.apply('cancel', id), 1);
  });
}
