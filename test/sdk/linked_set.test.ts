import test from 'ava';
import { type Linked, LinkedSet } from '../../src/ts/sdk/working/linked_set.js';

class Member implements Linked<Member> {
  owner: object | undefined;
  earlier: Member | undefined;
  later: Member | undefined;
}

test('has the members and the order of a Set after any four additions and deletions', (t) => {
  for (let steps = 0; steps < 6 ** 4; steps += 1) {
    const members = [new Member(), new Member(), new Member()];
    const [linked, model] = [new LinkedSet<Member>(), new Set<Member>()];
    for (const step of [0, 1, 2, ...steps.toString(6).padStart(4, '0')].map(Number)) {
      for (const set of [linked, model]) set[step < 3 ? 'add' : 'delete'](members[step % 3] as Member);
    }
    const describe = (set: typeof linked | typeof model): string =>
      `${set.size} ${[...set].map((each) => members.indexOf(each))} ${members.map((each) => set.has(each))}`;
    t.is(describe(linked), describe(model));
  }
});

test('a member that moves to another set during a loop is skipped, and references no old neighbour', (t) => {
  const [set, other] = [new LinkedSet<Member>(), new LinkedSet<Member>()];
  const members = [new Member(), new Member(), new Member()] as const;
  for (const member of members) set.add(member);
  const seen: number[] = [];
  for (const member of set) {
    seen.push(members.indexOf(member));
    set.delete(members[1]);
    other.add(members[1]);
  }
  t.deepEqual(seen, [0, 2]);
  t.deepEqual([other.size, members[1].earlier, members[1].later], [1, undefined, undefined]);
});
