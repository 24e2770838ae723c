import test from 'ava';
import { CatchUp } from '../../../src/ts/paxos/driver/catch_up.js';

/** A replica of one Paxos group. */
class Follower {
  announced_through = 0;
  chosen_through = 0;
  applied_through = 0;
  received_through: number | null = null;
  has_master = true;
  #now_ms = 0;
  readonly catch_up: CatchUp = new CatchUp({
    groups: [this],
    hasMaster: () => this.has_master,
    receivedThrough: () => this.received_through,
    monotonic_ms: () => this.#now_ms,
  });

  isReadyAfter(delay_ms: number, applied: number, announced: number, chosen = applied): boolean {
    this.#now_ms += delay_ms;
    [this.applied_through, this.announced_through, this.chosen_through] = [applied, announced, chosen];
    return this.catch_up.reason() === '';
  }
}

test('a returning replica is ready once it trails a busy master by about a second', (t) => {
  const follower = new Follower();
  t.false(follower.isReadyAfter(0, 10, 450));
  t.is(follower.catch_up.reason(), 'catching up in 1 of 1 Paxos groups; log entries left: 440');
  t.false(follower.isReadyAfter(60_000, 450, 700), 'the master has moved on meanwhile');
  t.false(follower.isReadyAfter(20_000, 700, 710));
  t.true(follower.isReadyAfter(1_000, 710, 720));
});

test('neither load nor a change of master ends readiness', (t) => {
  const follower = new Follower();
  t.true(follower.isReadyAfter(0, 5, 5));
  follower.has_master = false;
  follower.isReadyAfter(1_500, 5, 5);
  follower.has_master = true;
  t.true(follower.isReadyAfter(500, 5, 5_000, 4_990));
  t.true(follower.isReadyAfter(5_000, 50, 7_000, 6_990));
  t.true(follower.isReadyAfter(5_000, 100, 9_000, 8_990));
});

test('a hung disk ends readiness, but an idle group does not', (t) => {
  const follower = new Follower();
  for (let poll = 0; poll < 5; poll += 1) t.true(follower.isReadyAfter(5_000, 5, 5));
  t.true(follower.isReadyAfter(500, 5, 6, 6));
  t.true(follower.isReadyAfter(5_000, 5, 200, 200));
  t.false(follower.isReadyAfter(5_500, 5, 450, 450));
  t.false(follower.isReadyAfter(500, 30, 450, 450));
  t.true(follower.isReadyAfter(500, 450, 450));
});

test('a loaded follower stays ready while it drains its disk and then fetches a gap', (t) => {
  const follower = new Follower();
  t.true(follower.isReadyAfter(0, 5, 5));
  for (const applied of [10, 40, 70, 100]) t.true(follower.isReadyAfter(4_000, applied, 450, 100));
  t.true(follower.isReadyAfter(4_000, 200, 900, 300));
});

test('a loaded follower is ready after a short election', (t) => {
  const follower = new Follower();
  t.true(follower.isReadyAfter(0, 5, 5));
  for (const applied of [10, 40]) t.true(follower.isReadyAfter(4_000, applied, 450, 450));
  follower.has_master = false;
  follower.isReadyAfter(500, 50, 450, 450);
  follower.has_master = true;
  t.true(follower.isReadyAfter(500, 60, 450, 450));
});

test('a replica that was frozen has to catch up again', (t) => {
  const follower = new Follower();
  t.true(follower.isReadyAfter(0, 5, 5));
  t.false(follower.isReadyAfter(60_000, 10, 450));
  t.false(follower.isReadyAfter(3_500, 30, 450));
  t.true(follower.isReadyAfter(60_000, 450, 450));
});

test('a replica that was cut off has to catch up again', (t) => {
  const follower = new Follower();
  t.true(follower.isReadyAfter(0, 5, 5));
  follower.has_master = false;
  follower.isReadyAfter(60_000, 5, 5);
  follower.has_master = true;
  t.false(follower.isReadyAfter(500, 5, 450));
  t.false(follower.isReadyAfter(500, 10, 450));
});

test('a state transfer ends readiness at once, and its entries count as progress', (t) => {
  const follower = new Follower();
  t.true(follower.isReadyAfter(0, 5, 5));
  follower.received_through = 400;
  t.false(follower.isReadyAfter(500, 5, 450));
  t.regex(follower.catch_up.reason(), /left: 50$/);
});

test('the backlog is what was chosen when the replica first knew the master', (t) => {
  const follower = new Follower();
  const check = (applied: number, announced: number, has_master = true): boolean => {
    follower.has_master = has_master;
    follower.isReadyAfter(5_000, applied, announced);
    return follower.catch_up.hasAppliedBacklog();
  };
  t.deepEqual(
    [check(0, 0, false), check(0, 10), check(9, 20), check(10, 30), check(11, 40, false)],
    [false, false, false, true, true],
  );
});
