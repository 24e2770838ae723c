/** Deliberate bugs in moves. The simulator must catch some, and the tests of virtual stores the others. */
import type { Mutant } from '../support/mutants.js';

const [REPLICATED, MASTER] = ['store/named/replicated/moves/', 'store/named/master/moves/'];
const [APPLY, STATE, DRIVER] = [`${REPLICATED}apply.js`, `${REPLICATED}moved_state.js`, `${MASTER}driver.js`];

type Bug = [name: string, file: string, from: string, to: string];

// biome-ignore format: one row for each bug
const OF_MOVES: readonly Bug[] = [
  ['the sequence numbers stay behind', STATE, 'partitions.sequences.merge(', 'void ('],
  ['the records of changes stay behind', STATE, 'changes.merge(moved.changes);', ''],
  ["leases keep the source's deadlines", STATE, 'resumeClock(partition, moved.clock_ms, partitions.clock_ms);', ''],
  ['a cancelled freeze counts against leases', APPLY, 'resumeClock(partition, placement.frozen_at_ms, now.clock_ms);', ''],
  ['a cancelled move freezes its source', APPLY, 'epoch <= placement.abandoned_epoch', 'false'],
  ['a late thaw ends a later freeze', APPLY, 'placement.frozen_for > epoch', 'false'],
  ['a replacing copy keeps its counters', APPLY, 'counter + COUNTER_GAP', 'counter'],
  ['a new epoch keeps the old state', APPLY, 'arrival.restart(move)', 'arrival.move = move'],
  ['records are not compared', `${REPLICATED}record_map.js`, 'rows.getInt32(at + Field.checksum, true) !== checksum', 'false'],
  ['the state is not compared', `${REPLICATED}arrival.js`, 'checksum !== stateChecksum(this.#checksum, state)', 'false'],
  ['arriving records are truncated', 'store/named/replicated/leases/state.js', 'records.first_instance', 'Infinity'],
  ['a forced move ends without its switched target', DRIVER, 'is_forced: false', 'is_forced: true'],
  ['new records are throttled', `${MASTER}upload.js`, 'instance <= this.#backlog_through', 'true'],
];

// biome-ignore format: one row for each bug
const OF_RESTORES: readonly Bug[] = [
  ['a restored store serves at once', 'store/backup/renewal.js', 'if (rejoins)', 'if (false)'],
  ['a restored catalog confirms at once', `${MASTER}service.js`, '!directory.catalog.moves.is_restored', 'true'],
  ['a missing partition starts empty', `${MASTER}copies.js`, 'starts_empty ? config', 'true ? config'],
  ['the last copy is dropped after a switch', DRIVER, 'const has_arrived = ', 'const has_arrived = true || '],
  ['the last copy is dropped after a restore', `${MASTER}resolver.js`, "state === 'serving'", 'true'],
  ['a backup leaves out a thaw', 'store/backup/two_cuts.js', 'resumesService(content.move)', 'false'],
  ['a restored source keeps a change from the target', DRIVER, 'this.#switch(move, EntryState.UPDATING)', 'this.#switch(move)'],
];

function caughtBy(test: string, [name, file, from, to]: Bug): Mutant {
  return { name, test_file: `test/store/named/moves/${test}.test.js`, changes: [{ file, from, to }] };
}

export const MUTANTS: readonly Mutant[] = [
  {
    name: 'a frozen partition applies commands',
    violation: /frozen copy changed:|two copies serve:/,
    seeds: { sim_moves: 1 },
    changes: [{ file: `${REPLICATED}placements.js`, from: 'placement?.frozen_for ||', to: '' }],
  },
  {
    name: 'the source thaws after the switch',
    violation: /two copies serve:/,
    seeds: { sim_moves: 1 },
    changes: [{ file: DRIVER, from: "step: 'drop',", to: "step: 'thaw', epoch: move.epoch," }],
  },
  ...OF_MOVES.map((bug) => caughtBy('moves', bug)),
  ...OF_RESTORES.map((bug) => caughtBy('restores', bug)),
];
