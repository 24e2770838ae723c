/** Deliberate bugs in moves. The simulator must catch some, and the tests of virtual stores the others. */
import type { PlantedMutant } from '../../support/mutants.js';

const [REPLICATED, MASTER] = ['store/cluster/moves/state/', 'store/cluster/moves/master/'];
const [APPLY, STATE, DRIVER] = [`${REPLICATED}apply.js`, `${REPLICATED}moved_state.js`, `${MASTER}driver.js`];

type Bug = [name: string, file: string, from: string, to: string, failing_test: RegExp];

// biome-ignore format: two lines for each bug
const OF_MOVES: readonly Bug[] = [
  ['the sequence numbers stay behind', STATE, 'partitions.sequences.merge(', 'void (',
    /deduplication survive a move/],
  ['the records of changes stay behind', STATE, 'changes.merge(moved.changes);', '',
    /a purge that is repeated/],
  ["leases keep the source's deadlines", STATE, 'resumeClock(partition, moved.clock_ms, partitions.clock_ms);', '',
    /does not count against a lease/],
  ['a cancelled freeze counts against leases', APPLY, 'resumeClock(partition, placement.frozen_at_ms, now.clock_ms);', '',
    /does not count against a lease/],
  ['a cancelled move freezes its source', APPLY, 'epoch <= placement.abandoned_epoch', 'false',
    /its late requests do not disturb/],
  ['a late thaw ends a later freeze', APPLY, 'placement.frozen_for > epoch', 'false',
    /its late requests do not disturb the next move/],
  ['a replacing copy keeps its counters', APPLY, 'raisedCounter(counter, state.wall_ms)', 'counter',
    /the source replaces a lost target/],
  ['a new epoch keeps the old state', APPLY, 'arrival.restart(move)', 'arrival.move = move',
    /a damaged state is sent again|moves when the target returns/],
  ['records are not compared', `${REPLICATED}record_map.js`, '!== refs.getInt32(at + RefField.checksum, true)', '=== 0.5',
    /a damaged record cancels/],
  ['a running message refers to the old log', `${REPLICATED}arrival.js`, 'unsettled.relocate(ref)', '',
    /a running message refers/],
  ['the state is not compared', `${REPLICATED}arrival.js`, 'checksum !== stateChecksum(this.#checksum, state)', 'false',
    /a damaged state is sent again/],
  ['arriving records are truncated', 'store/host/partitions/state.js', 'records.first_instance', 'Infinity',
    /the source frees its log|restart from checkpoints/],
  ['a forced move ends without its switched target', DRIVER, 'is_forced: false', 'is_forced: true',
    /the source replaces a lost target/],
  ['the wall clock goes back', STATE, 'moved.wall_ms', '0',
    /takes over the source/],
  ['the counter floor stays behind', STATE, 'moved.floor', '0',
    /takes over the source/],
  ["tenants keep the source's times", STATE, 'scheduler.shiftClock(', 'void (',
    /rate limit continues/],
  ['forgotten changes count as new', 'store/host/changes/records.js', 'selected.forgotten_ms = this.forgotten_ms;', '',
    /takes over the source/],
  ['forgotten producers count as new', 'store/shared/producer_sequences.js', 'this.#quotas.noteForgotten(owner, forgotten_ms)', '',
    /takes over the source/],
  ['a late open succeeds', APPLY, 'move.epoch < arrival.move.epoch', 'false',
    /a step of an earlier epoch/],
  ['a late discard removes a later copy', APPLY, '?? 0) <= epoch', '?? 0) >= 0',
    /a step of an earlier epoch/],
  ['a serving copy is dropped', APPLY, '!placements.isSuspended(partition)', 'false',
    /a serving copy is never dropped/],
  ['an older copy replaces a newer one', APPLY, 'moved_to.epoch <= placements.ensure(id).epoch', 'false',
    /a step of an earlier epoch/],
  ['a running target is removed', 'serve/stores.js', '&& is_down', '',
    /can be removed only after the switch/],
  ['a plan has no limit', `${MASTER}service.js`, 'MOVES_MAX - catalog.moves.by_id.size', 'Infinity',
    /moves beyond the limit/],
  ['new records are throttled', `${MASTER}upload.js`, 'instance <= this.#backlog_through', 'true',
    /a backlog is throttled/],
];

// biome-ignore format: two lines for each bug
const OF_RESTORES: readonly Bug[] = [
  ['a restored store serves at once', 'store/host/backup/renewal.js', 'if (rejoins)', 'if (false)',
    /a restored source serves nothing/],
  ['a restored catalog confirms at once', `${MASTER}service.js`, '!directory.catalog.moves.is_restored', 'true',
    /a restored catalog confirms nothing/],
  ['an outdated copy keeps serving', 'store/cluster/catalog/master/reconciler.js', "{ step: 'suspend' }", 'undefined',
    /an operator can confirm a restored catalog/],
  ['a revived partition counts as missing', 'store/cluster/catalog/master/reconciliation.js', 'open[each.index] === undefined', 'false',
    /brings back a queue/],
  ['a recovery forgets the placements', 'restore/queue_survey.js', 'listed?.moved ?? []', '[]',
    /settings from an outdated copy/],
  ['an emptied source is installed again', DRIVER, "{ step: 'create' }", 'undefined',
    /a source that a restore has emptied/],
  ['a move switches without a freeze', `${MASTER}upload.js`, 'this.#freeze() !== undefined', 'true',
    /a source that a restore has emptied/],
  ['a missing partition starts empty', `${MASTER}copies.js`, 'starts_empty ? config', 'true ? config',
    /starts empty only if an operator accepts/],
  ['the last copy is dropped after a switch', DRIVER, 'const has_arrived = ', 'const has_arrived = true || ',
    /one whole copy is left/],
  ['the last copy is dropped after a restore', `${MASTER}resolver.js`, "state === 'serving'", 'true',
    /a restored source keeps its copy/],
  ['a backup leaves out a thaw', 'store/host/backup/two_cuts.js', 'resumesService(content.move)', 'false',
    /frozen at its first cut/],
  ['a restored source keeps a change from the target', DRIVER, 'this.#switch(move, EntryState.UPDATING)', 'this.#switch(move)',
    /a complete target gets the changes/],
];

function caughtBy(test: string, [name, file, from, to, violation]: Bug): PlantedMutant {
  return { name, violation, test_file: `test/store/named/moves/${test}.test.js`, changes: [{ file, from, to }] };
}

export const MUTANTS: readonly PlantedMutant[] = [
  {
    name: 'a frozen partition applies commands',
    violation: /frozen copy changed:|two copies serve:/,
    changes: [{ file: `${REPLICATED}placements.js`, from: 'placement?.frozen_for ||', to: '' }],
  },
  {
    name: 'the source thaws after the switch',
    violation: /two copies serve:/,
    changes: [{ file: DRIVER, from: "step: 'drop',", to: "step: 'thaw', epoch: move.epoch," }],
  },
  ...OF_MOVES.map((bug) => caughtBy('moves', bug)),
  ...OF_RESTORES.map((bug) => caughtBy('restores', bug)),
];
