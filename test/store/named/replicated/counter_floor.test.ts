import test from 'ava';
import { like } from '../../../support/like.js';
import { Replica, TestQueue } from './leases/fixture.js';

test('after a restore, the ids and leases of a new queue start above those that the old cluster can have issued', (t) => {
  const floor = 2 ** 40;
  const replica = new Replica();
  replica.twin = null;
  replica.machine.features(0).counter_floor.floor = floor;
  const queue = new TestQueue({}, undefined, replica);
  queue.send(['a']);
  like(t, queue.receive(), [{ id: floor + 1, lease: floor + 1 }]);
});
