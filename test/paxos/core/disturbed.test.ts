/** Each kind of change of the members is disturbed between two of its messages. Then each voter must win an election. */
import test from 'ava';
import type { Member } from '../../../src/ts/paxos/core/members_codec.js';
import type { MembersChange } from '../../../src/ts/paxos/core/types.js';
import { Random } from '../../support/random.js';
import { SEED } from '../../support/seeded.js';
import { IS_SOAK } from '../../support/tiers.js';
import { TEST_TIMEOUT_MS } from '../../support/waiting.js';
import { memberOf } from './probe.js';
import { Script } from './script.js';

const TICK_MS = 20;
/** A disturbance lasts longer than a lease and an election. */
const OUTAGE_MS = 700;
const PATIENCE_MS = 10_000;

/** A scripted cluster with an operator, who repeats each request until it has taken effect. */
class Cluster {
  readonly script = new Script();
  /** The replicas that run, or that are about to restart. */
  readonly ids = new Set([1, 2, 3]);
  /** The commands that a leader has applied. */
  readonly confirmed: string[] = [];
  #now_ms = 0;
  #repairs: { readonly at_ms: number; readonly run: () => void }[] = [];

  get leader(): number | undefined {
    return [...this.ids].find((id) => this.script.isMaster(id));
  }

  /** The members that the master has in effect, or undefined during an election or a change. */
  get members(): readonly Member[] | undefined {
    const { leader } = this;
    const configurations = leader === undefined ? [] : (this.script.group(leader)?.configurations ?? []);
    return configurations.length === 1 ? configurations[0]?.members : undefined;
  }

  /** Ends a disturbance after `OUTAGE_MS`. */
  later(run: () => void): void {
    this.#repairs.push({ at_ms: this.#now_ms + OUTAGE_MS, run });
  }

  /** Lets time pass until a condition holds, and calls `ask` with the leader before each tick. */
  until(what: string, holds: () => boolean, ask?: (leader: number) => void): void {
    for (const until_ms = this.#now_ms + PATIENCE_MS; !holds(); this.#now_ms += TICK_MS) {
      if (this.#now_ms >= until_ms) throw new Error(`gave up waiting until ${what}`);
      while ((this.#repairs[0]?.at_ms ?? Number.POSITIVE_INFINITY) <= this.#now_ms) this.#repairs.shift()?.run();
      const { leader } = this;
      if (leader !== undefined) ask?.(leader);
      this.script.pass(TICK_MS);
    }
  }

  recover(): void {
    this.until('the disturbance has ended', () => this.#repairs.length === 0 && this.members !== undefined);
  }

  change(change: MembersChange, id: number, role: Member['role'] | undefined): void {
    const hasRole = (): boolean =>
      this.members !== undefined && this.members.find((each) => each.id === id)?.role === role;
    this.until(`${id} is ${role ?? 'removed'}`, hasRole, (leader) => this.script.change(leader, change));
    this.write(`${change.type} ${id}`);
  }

  join(id: number): void {
    this.ids.add(id);
    this.script.join(id);
  }

  add(id: number): void {
    this.change({ type: 'add_learner', member: memberOf(id) }, id, 'learner');
    this.change({ type: 'promote', id }, id, 'voter');
  }

  /** Removes a member, which must learn of that. */
  remove(id: number, change: MembersChange = { type: 'remove', id }): void {
    this.change(change, id, undefined);
    this.until(`${id} knows that it is removed`, () => this.script.group(id)?.removed === true);
  }

  write(text: string): void {
    const isApplied = (): boolean => this.leader !== undefined && this.script.applied(this.leader).includes(text);
    this.until(`"${text}" is applied`, isApplied, (leader) => this.script.propose(leader, text));
    this.confirmed.push(text);
  }

  crash(id: number): void {
    if (this.script.group(id) === null) return;
    this.script.crash(id);
    this.later(() => this.script.start(id));
  }

  /** Leaves the election to one voter, and restarts the master, which so cannot hand its leadership over. */
  elect(id: number): void {
    const { script, leader } = this;
    if (leader === undefined || leader === id) return;
    script.crash(leader);
    script.start(leader);
    for (const each of this.ids) script.mayLead(each, each === id);
    this.until(`${id} has won an election`, () => this.leader === id);
  }
}

/** Each operation begins with the voters 1, 2 and 3. It returns the voters that must remain, the newest first. */
const OPERATIONS: Record<string, (cluster: Cluster, leader: number, others: number[]) => number[]> = {
  'growth to five voters'(cluster) {
    for (const id of [4, 5]) {
      cluster.join(id);
      cluster.add(id);
    }
    return [5, 4, 3, 2, 1];
  },
  'the removal of the leader'(cluster, leader, others) {
    cluster.remove(leader);
    return others;
  },
  'the replacement of a follower'(cluster, leader, [replaced = 0, other = 0]) {
    cluster.join(4);
    cluster.remove(replaced, { type: 'replace', id: replaced, by: memberOf(4) });
    return [4, other, leader];
  },
  'the return of a removed replica under a new id'(cluster, leader, [removed = 0, other = 0]) {
    cluster.remove(removed);
    cluster.recover();
    cluster.until('the replica knows that it is removed', () => cluster.script.group(removed)?.removed === true);
    cluster.script.rejoin(removed, 4);
    cluster.ids.add(4).delete(removed);
    cluster.add(4);
    return [4, other, leader];
  },
  'shrinking to one voter, and growing again'(cluster, leader, others) {
    for (const id of others) cluster.remove(id);
    cluster.join(4);
    cluster.add(4);
    return [4, leader];
  },
};

/** A disturbance happens while a message is in transit. The message is lost if the result is true. */
const DISTURBANCES: Record<string, (cluster: Cluster, from: number, to: number) => unknown> = {
  'the message is lost': () => true,
  'its sender crashes': (cluster, from) => cluster.crash(from),
  'its receiver crashes': (cluster, _from, to) => cluster.crash(to),
  'all replicas crash'(cluster) {
    for (const id of cluster.ids) cluster.crash(id);
  },
  'its sender is cut off'(cluster, sender) {
    cluster.script.hold(({ from, to }) => from === sender || to === sender);
    cluster.later(() => cluster.script.release());
  },
  'its receiver pauses'(cluster, _from, to) {
    cluster.script.pause(to);
    cluster.later(() => cluster.script.resume(to));
  },
  'the disk of its receiver hangs'(cluster, _from, to) {
    cluster.script.holdDisk(to);
    cluster.later(() => cluster.script.syncDisk(to));
  },
  'all replicas truncate their logs'({ ids, script }) {
    for (const id of ids) script.checkpoint(id);
  },
  'the leadership is transferred'({ leader, script }) {
    if (leader !== undefined) script.transfer(leader, null);
  },
};

/** Runs an operation, and returns the types of its messages. `disturb` happens at the message with the number `step`. */
function run(operation: (typeof OPERATIONS)[string], step = -1, disturb?: (typeof DISTURBANCES)[string]): string[] {
  const cluster = new Cluster();
  const { script } = cluster;
  cluster.write('first');
  const [leader = 0, types] = [cluster.leader, [] as string[]];
  script.lose(
    ({ from, to, message }) => types.push(message.type) === step + 1 && disturb?.(cluster, from, to) === true,
  );
  const voters = operation(
    cluster,
    leader,
    [1, 2, 3].filter((id) => id !== leader),
  );
  script.heal();
  cluster.recover();
  const found = cluster.members?.map(({ id, role }) => `${role} ${id}`).sort();
  if (String(found) !== String(voters.map((id) => `voter ${id}`).sort())) throw new Error(`the members are ${found}`);
  for (const id of voters) {
    cluster.elect(id);
    cluster.write(`led by ${id}`);
    const lost = cluster.confirmed.filter((text) => !script.applied(id).includes(text));
    if (lost.length > 0) throw new Error(`${id} lacks the commands ${lost}`);
  }
  const logOf = (id: number): string => String(script.applied(id));
  cluster.until('the voters have the same log', () => new Set(voters.map(logOf)).size === 1);
  return types;
}

/** Each change needs 64 no-ops, whose messages are all alike, so only some of those are disturbed. */
function stepsOf(types: readonly string[]): number[] {
  return [...types.keys()].filter((step) => !types[step]?.startsWith('accept') || step % 7 === 0);
}

for (const [name, operation] of Object.entries(OPERATIONS)) {
  test(`after ${name}, each voter can win an election, whatever has happened between two messages`, (t) => {
    t.timeout(TEST_TIMEOUT_MS * (IS_SOAK ? 10 : 1));
    const [types, random] = [run(operation), new Random(SEED + name.length)];
    for (const [what, disturb] of Object.entries(DISTURBANCES)) {
      for (const step of IS_SOAK ? stepsOf(types) : [random.pick(stepsOf(types))])
        t.notThrows(() => run(operation, step, disturb), `${what} at message ${step}, ${types[step]}`);
    }
  });
}
