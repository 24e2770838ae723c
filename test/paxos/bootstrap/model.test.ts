/**
 * Property tests of the bootstrap protocol under random fault sequences. model.ts defines the simulated cluster and its
 * faults. An incarnation is one lifetime of a replica's data.
 */
import test from 'ava';
import { fc } from '../../support/seeded.js';
import { IS_SOAK } from '../../support/tiers.js';
import { type Fault, Model } from './model.js';

const RUNS = IS_SOAK ? 2_000 : 25;

function faults(replicas: number, kinds: readonly Fault['type'][]): fc.Arbitrary<Fault[]> {
  const replica = fc.integer({ min: 1, max: replicas });
  const pick = fc.nat({ max: 30 });
  const all: Readonly<Record<Fault['type'], fc.Arbitrary<Fault>>> = {
    crash: fc.record({ type: fc.constant('crash' as const), replica, pick }),
    start: fc.record({ type: fc.constant('start' as const), replica }),
    wipe: fc.record({ type: fc.constant('wipe' as const), replica }),
    damage: fc.record({ type: fc.constant('damage' as const), replica }),
    copy: fc.record({ type: fc.constant('copy' as const), replica }),
    restore: fc.record({ type: fc.constant('restore' as const), replica }),
    form_with_majority: fc.record({ type: fc.constant('form_with_majority' as const), replica }),
    hello: fc.record({ type: fc.constant('hello' as const), replica, peer: replica }),
    deliver: fc.record({ type: fc.constant('deliver' as const), pick }),
    lose: fc.record({ type: fc.constant('lose' as const), pick }),
    duplicate: fc.record({ type: fc.constant('duplicate' as const), pick }),
    sync: fc.record({ type: fc.constant('sync' as const), replica, pick }),
    vote: fc.record({ type: fc.constant('vote' as const), replica }),
    settle: fc.record({ type: fc.constant('settle' as const) }),
    replace: fc.record({ type: fc.constant('replace' as const), replica, pick }),
    join_progress: fc.record({ type: fc.constant('join_progress' as const), replica }),
    grow: fc.record({ type: fc.constant('grow' as const), replica }),
    disconnect: fc.record({ type: fc.constant('disconnect' as const), replica, pick }),
  };
  const weights: Record<string, number> = {
    deliver: 30,
    sync: 25,
    start: 10,
    hello: 8,
    vote: 6,
    settle: 1,
    replace: 6,
    join_progress: 6,
  };
  const weighted = kinds.map((kind) => ({ weight: weights[kind] ?? 2, arbitrary: all[kind] }));
  return fc.array(fc.oneof(...weighted), { minLength: 20, maxLength: 250, size: 'max' });
}

/** Events that never lose durable state. */
const BENIGN = [
  'crash',
  'start',
  'hello',
  'deliver',
  'lose',
  'duplicate',
  'sync',
  'vote',
  'disconnect',
  'settle',
] as const;
const DISK_FAULTS = ['wipe', 'damage', 'copy', 'restore'] as const;
/** The faults that lose durable state. */
const DATA_LOSS: readonly Fault['type'][] = ['wipe', 'damage', 'restore'];
/** The events that let a replica rejoin after it has lost its disk. */
const REJOIN = ['replace', 'join_progress'] as const;

/** Applies a fault sequence to a new cluster. The disk of replica `spared` stays intact. */
function run(replicas: number, sequence: readonly Fault[], spared: number | null = null): Model {
  const model = new Model(replicas);
  for (const fault of sequence) {
    const spares = 'replica' in fault && fault.replica === spared && DATA_LOSS.includes(fault.type);
    if (!spares) model.apply(fault);
  }
  return model;
}

/** Returns a cluster that has bootstrapped. */
function bootstrapped(replicas: number): Model {
  const model = new Model(replicas);
  for (const replica of model.replica_numbers) model.start(replica);
  model.settle();
  return model;
}

/** Throws if the model broke a safety rule or bootstrapped more than one cluster. */
function assertSafe(model: Model): void {
  if (model.violations.length > 0) throw new Error(model.violations.join('; '));
  if (model.clusters.size > 1) throw new Error(`several clusters: ${[...model.clusters].join(' and ')}`);
}

/** Like `fc.assert`, but reports only the shrunk counterexample. */
function check<Ts>(property: fc.IProperty<Ts>): void {
  const { failed, errorInstance, counterexample, seed } = fc.check(property, { numRuns: RUNS });
  if (failed) throw new Error(`seed ${seed}: ${errorInstance}\n${JSON.stringify(counterexample)}`);
}

for (const replicas of [1, 3, 5]) {
  test(`${replicas} replicas: after any crashes, one cluster bootstraps once all are up, and all vote`, (t) => {
    check(
      fc.property(faults(replicas, BENIGN), (sequence) => {
        const model = run(replicas, sequence);
        for (const replica of model.replica_numbers) model.start(replica);
        model.settle();
        assertSafe(model);
        if (model.voting().length < replicas) throw new Error(model.notReadyReasons());
      }),
    );
    t.pass();
  });
}

test('a cluster of three grows to five voters, regardless of when each configuration changes', (t) => {
  check(
    fc.property(
      faults(3, [...BENIGN, 'grow']),
      faults(5, [...BENIGN, ...DISK_FAULTS, ...REJOIN, 'grow']),
      (before, after) => {
        const model = new Model(5, 3);
        for (const fault of before) model.apply(fault);
        for (const replica of model.replica_numbers) model.start(replica);
        model.settle();
        // A configuration that grows before bootstrap may block the bootstrap, but must not break safety.
        if (model.clusters.size === 0) return assertSafe(model);
        for (const fault of after) {
          const spares = 'replica' in fault && fault.replica !== 5 && DATA_LOSS.includes(fault.type);
          if (!spares) model.apply(fault);
        }
        for (let round = 0; round < 3; round += 1) {
          for (const replica of model.replica_numbers) {
            model.apply({ type: 'crash', replica, pick: 30 });
            model.apply({ type: 'grow', replica });
            model.start(replica);
            model.settle();
          }
          model.admitJoiners();
        }
        assertSafe(model);
        if (model.voting().length < 5) throw new Error(model.notReadyReasons());
      },
    ),
  );
  t.pass();
});

// Each majority of three overlaps each majority of four. That is not true of three and five: see machine.test.ts.
test('configurations of three and four replicas bootstrap at most one cluster, even with --form-with-majority', (t) => {
  check(
    fc.property(faults(4, [...BENIGN, 'grow', 'form_with_majority']), (sequence) => {
      const model = new Model(4, 3);
      for (const fault of sequence) model.apply(fault);
      for (const replica of model.replica_numbers) model.start(replica);
      model.settle();
      assertSafe(model);
    }),
  );
  t.pass();
});

/**
 * Restores replica 3 from a backup and restarts it twice, once without contact to its peers. Returns the voter count.
 */
function votersAfterUnseenStart(meanwhile: readonly Fault[]): number {
  const replica = 3;
  const crash: Fault = { type: 'crash', replica, pick: 0 };
  const start: Fault = { type: 'start', replica };
  const settle: Fault = { type: 'settle' };
  const model = bootstrapped(3);
  const scenario: Fault[] = [{ type: 'copy', replica }, crash, start, settle, ...meanwhile, settle, crash];
  scenario.push({ type: 'restore', replica }, start, { type: 'sync', replica, pick: 0 }, crash, start, settle);
  for (const fault of scenario) model.apply(fault);
  assertSafe(model);
  return model.voting().length;
}

test('a restored backup with a higher boot count is detected only if it lacks a vote that peers know of', (t) => {
  t.is(votersAfterUnseenStart([]), 3);
  t.is(votersAfterUnseenStart([{ type: 'vote', replica: 3 }]), 2);
});

for (const replicas of [3, 5]) {
  test(`${replicas} replicas: one intact disk prevents a second cluster and votes by wiped replicas`, (t) => {
    check(
      fc.property(faults(replicas, [...BENIGN, ...DISK_FAULTS]), (sequence) => {
        const model = run(replicas, sequence, 1);
        for (const replica of model.replica_numbers) model.start(replica);
        model.settle();
        assertSafe(model);
        if ([...model.voters.values()].some((incarnations) => incarnations.size > 1))
          throw new Error('two incarnations of one replica voted');
      }),
    );
    t.pass();
  });

  test(`${replicas} replicas: while all disks are intact, --form-with-majority bootstraps at most one cluster`, (t) => {
    check(
      fc.property(faults(replicas, [...BENIGN, 'form_with_majority']), (sequence) => {
        const model = run(replicas, sequence);
        for (const replica of model.replica_numbers) model.start(replica);
        model.settle();
        assertSafe(model);
      }),
    );
    t.pass();
  });

  test(`${replicas} replicas: a folder that every peer knows to be stale never votes`, (t) => {
    check(
      fc.property(
        faults(replicas, [...BENIGN, 'copy']),
        fc.integer({ min: 1, max: replicas }),
        faults(replicas, BENIGN),
        (before, replica, after) => {
          const model = run(replicas, before);
          for (const each of model.replica_numbers) model.start(each);
          model.settle();
          for (const each of model.replica_numbers) model.apply({ type: 'vote', replica: each });
          model.settle();
          model.processes.delete(replica);
          model.restore(replica);
          for (const fault of after) model.apply(fault);
          model.start(replica);
          model.settle();
          assertSafe(model);
        },
      ),
    );
    t.pass();
  });

  test(`${replicas} replicas: a replica rejoins and votes after any fault of its disk`, (t) => {
    check(
      fc.property(faults(replicas, [...BENIGN, ...DISK_FAULTS, ...REJOIN]), (sequence) => {
        const model = bootstrapped(replicas);
        for (const fault of sequence) {
          const spares = 'replica' in fault && fault.replica !== replicas && DATA_LOSS.includes(fault.type);
          if (!spares) model.apply(fault);
        }
        for (let round = 0; round < 3; round += 1) {
          for (const replica of model.replica_numbers) model.start(replica);
          model.settle();
          model.admitJoiners();
        }
        assertSafe(model);
        if (model.voting().length < replicas) throw new Error(model.notReadyReasons());
      }),
    );
    t.pass();
  });

  test(`${replicas} replicas: damaged logs never bootstrap a new cluster, even with --form-with-majority`, (t) => {
    check(
      fc.property(faults(replicas, [...BENIGN, ...REJOIN, 'damage', 'form_with_majority']), (sequence) => {
        const model = bootstrapped(replicas);
        for (const fault of sequence) model.apply(fault);
        for (const replica of model.replica_numbers) model.apply({ type: 'damage', replica });
        for (const replica of model.replica_numbers) model.start(replica);
        for (const replica of model.replica_numbers) model.apply({ type: 'form_with_majority', replica });
        model.settle();
        model.admitJoiners();
        assertSafe(model);
        if (model.voting().length > 0) throw new Error(`${model.voting()} vote`);
      }),
    );
    t.pass();
  });

  test(`${replicas} replicas: a joining replica votes only after all groups have admitted it`, (t) => {
    check(
      fc.property(faults(replicas, [...BENIGN, ...DISK_FAULTS, ...REJOIN]), (sequence) => {
        const model = bootstrapped(replicas);
        for (const fault of sequence) model.apply(fault);
        for (const replica of model.replica_numbers) model.start(replica);
        model.settle();
        model.admitJoiners();
        if (model.violations.length > 0) throw new Error(model.violations.join('; '));
      }),
    );
    t.pass();
  });

  test(`${replicas} replicas: a backup from before a replica joined does not vote under that incarnation`, (t) => {
    check(
      fc.property(faults(replicas, [...BENIGN, ...REJOIN]), (after) => {
        const model = bootstrapped(replicas);
        const replica = replicas;
        model.apply({ type: 'wipe', replica });
        model.start(replica);
        model.settle();
        model.apply({ type: 'copy', replica });
        model.admitJoiners();
        for (const each of model.replica_numbers) model.apply({ type: 'vote', replica: each });
        model.settle();
        if (!model.voting().includes(replica)) throw new Error(model.notReadyReasons());
        model.processes.delete(replica);
        model.restore(replica);
        if (model.forbidden.size !== 1) throw new Error('the peers do not know that the copy is stale');
        for (const fault of after) model.apply(fault);
        for (const each of model.replica_numbers) model.start(each);
        model.settle();
        model.admitJoiners();
        assertSafe(model);
        if (!model.voting().includes(replica)) throw new Error(model.notReadyReasons());
      }),
    );
    t.pass();
  });
}
