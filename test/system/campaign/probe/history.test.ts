import test from 'ava';
import { History, type Numbered } from './history.js';

const message = (number: number, id = `id-${number}`): Numbered => ({ id, key: 'a', body: String(number) });

/** Three messages are confirmed, and the first is acknowledged. */
function begun(): History {
  const history = new History();
  for (const number of [0, 1, 2]) history.confirm(message(number));
  history.deliver(message(0));
  history.acknowledge(message(0));
  return history;
}

const known = (is_acknowledged: boolean) => ({ is_acknowledged, ...message(0) });
const CASES: Record<string, [observe: (history: History) => void, violation: RegExp]> = {
  'a delivery after its ack': [(history) => history.deliver(message(0)), /after its confirmed ack/],
  'a delivery that skips a message': [(history) => history.deliver(message(2)), /a\/1 is lost or reordered/],
  'a second id': [(history) => history.deliver(message(1, 'other')), /stored twice/],
  'a read that misses a message': [(history) => history.read(known(false), undefined), /stale read/],
  'a read that misses an ack': [(history) => history.read(known(true), known(false)), /stale read/],
  'a listing without the last message': [(history) => history.checkStored([message(0), message(1)]), /a\/2 is lost/],
  'a listing out of order': [(history) => history.checkStored([0, 2, 1].map((at) => message(at))), /reordered/],
};

for (const [title, [observe, violation]] of Object.entries(CASES)) {
  test(`the campaign's checker reports ${title}`, (t) => {
    t.throws(() => observe(begun()), { message: violation });
  });
}

test("the campaign's checker accepts the redelivery of a message without a confirmed ack", (t) => {
  const history = begun();
  for (const number of [1, 2, 1, 2]) history.deliver(message(number));
  t.true(history.is_delivered);
});
