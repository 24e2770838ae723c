import type { PlantedMutant } from '../../../support/mutants.js';

const QUEUE = 'store/queue';
const BACKLOG = `${QUEUE}/lanes/backlog.js`;
const SCHEDULER = `${QUEUE}/lanes/scheduler.js`;

/** The bugs in filters and holds that the simulator must find. */
export const FILTER_MUTANTS: readonly PlantedMutant[] = [
  {
    name: 'a message overtakes its key across a skipped message',
    violation: /key overtaken:/,
    changes: [
      { file: BACKLOG, from: '(this.#group.filter ?? this.#shared).chains', to: 'this.#shared.chains' },
      { file: BACKLOG, from: 'ref.key_hash !== 0 && this.#group.filter === null', to: 'ref.key_hash !== 0' },
      { file: `${QUEUE}/lanes/shared_backlog.js`, from: 'groups.some(usesSharedChains)', to: 'true' },
    ],
  },
  {
    name: 'a replay leaves out an unsettled message of another kind',
    violation: /key overtaken:/,
    changes: [
      { file: `${QUEUE}/lanes/replay.js`, from: '!this.#taken.positions.has(position) && !group', to: '!group' },
    ],
  },
  {
    name: 'a new message ignores the filter',
    violation: /unwanted kind:/,
    changes: [{ file: `${QUEUE}/partition.js`, from: 'if (group.accepts(ref))', to: 'if (true)' }],
  },
  {
    name: 'a delayed message loses its kind',
    violation: /missing kind:/,
    changes: [{ file: `${QUEUE}/tables/message_ref.js`, from: 'ref.kind_hash)', to: '0)' }],
  },
  {
    name: 'the scheduler ignores the hold of a tenant',
    violation: /leased during a hold:/,
    changes: [{ file: SCHEDULER, from: ' || this.holds.has(tenant.hash)', to: '' }],
  },
  {
    name: 'the scheduler ignores the hold of a group',
    violation: /leased during a hold:/,
    changes: [{ file: SCHEDULER, from: 'if (this.holds.has(WHOLE_GROUP))', to: 'if (false)' }],
  },
  {
    name: 'a moved hold keeps the clock of its source',
    violation: /leased during a hold:|held without a hold:/,
    changes: [{ file: SCHEDULER, from: 'this.holds.shift(by_ms);', to: '' }],
  },
  {
    name: 'a postponed message lets no other go first',
    violation: /postponed message went first:/,
    changes: [{ file: SCHEDULER, from: 'const has_turn = goes_first', to: 'const has_turn = true' }],
  },
  {
    name: 'a resume ends no hold',
    violation: /held without a hold:/,
    changes: [{ file: `${QUEUE}/lanes/lane_group.js`, from: 'this.scheduler.endHolds();', to: ';' }],
  },
];
