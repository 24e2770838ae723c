/** Deliberate bugs in named queues. The simulator must catch each one, and must name the rule that it breaks. */
import type { PlantedMutant } from '../../support/mutants.js';

const BACKLOG = 'store/queue/lanes/backlog.js';
const SCHEDULER = 'store/queue/lanes/scheduler.js';
const OUTCOMES = 'store/queue/tables/outcomes.js';
const ABORTS = 'store/queue/aborts.js';
const LEASE_GROUP = 'store/queue/lease_group.js';
const SETTLE = 'store/queue/settle.js';
const PAIRS_TEST = 'test/sim/queues/pairs/pairs.test.js';
const RETURNS = 'store/features/returns/state/returns.js';

const AGREED_CLOCK = 'paxos/clocks/agreed_clock.js';

export const MUTANTS: readonly PlantedMutant[] = [
  {
    name: 'a master follows its own clock',
    violation: /expired early:/,
    changes: [{ file: AGREED_CLOCK, from: "if (this.#source === 'own')", to: 'if (true)' }],
  },
  {
    name: 'a master follows its own clock while no majority agrees',
    violation: /delivered early:|dedup_id stored twice:/,
    changes: [
      { file: AGREED_CLOCK, from: 'majority?.includes(this.#own)', to: 'majority?.includes(this.#own) ?? true' },
    ],
  },
  {
    name: 'a master notices a step of its clock only at the next comparison',
    violation: /dedup_id forgotten early:/,
    changes: [
      { file: AGREED_CLOCK, from: ' || Math.abs(wall_ms - now_ms - this.#own.first_offset_ms) > STEP_MS', to: '' },
    ],
  },
  {
    name: 'the catalog keeps no record of its changes',
    violation: /change applied twice:/,
    changes: [{ file: 'store/cluster/catalog/state/feature.js', from: 'changes.add(change);', to: '' }],
  },
  {
    name: 'a partition keeps no record of a purge, replay, redrive or drop',
    violation: /change applied twice: \w+(Group|Messages)/,
    changes: [{ file: 'store/host/changes/records.js', from: 'this.add(done);', to: '' }],
  },
  {
    name: 'a dead letter frees its key despite strict_order',
    violation: /strict order broken:/,
    changes: [{ file: LEASE_GROUP, from: '!blocksKeys(this.settings)', to: 'true' }],
  },
  {
    name: 'every nack with `dead` counts as a refusal',
    violation: /no message passes a failed one/,
    test_file: PAIRS_TEST,
    changes: [{ file: SETTLE, from: 'reason, refused)', to: 'reason, dead)' }],
  },
  {
    name: 'an expired last lease frees its key',
    violation: /no message passes a failed one/,
    test_file: PAIRS_TEST,
    changes: [
      {
        file: SETTLE,
        from: 'deadLetter(delivery, now.wall_ms, null)',
        to: 'deadLetter(delivery, now.wall_ms, null, true)',
      },
    ],
  },
  {
    name: 'a dead letter frees its key for the later messages of its reply',
    violation: /no message passes a failed one/,
    test_file: PAIRS_TEST,
    changes: [
      {
        file: LEASE_GROUP,
        from: 'this.blocksKey(ref, is_refused))',
        to: 'this.blocksKey(ref, is_refused || delivery.next !== null))',
      },
    ],
  },
  {
    name: 'a reversed purge leaves the keys free',
    violation: /a reversed purge passes no dead letter/,
    test_file: PAIRS_TEST,
    changes: [
      {
        file: 'store/queue/lanes/replay.js',
        from: 'group.redrives.reblockFrom(first, staying);',
        to: '',
      },
    ],
  },
  {
    name: 'a dead letter that is redriven after a purge joins the end of the backlog',
    violation: /and its reversal runs first/,
    test_file: 'test/store/named/replicated/leases/default_order.test.js',
    changes: [
      {
        file: 'store/features/replays/state/dead_letters.js',
        from: 'group.redrives.reblockForRedrive(selected)',
        to: 'void 0',
      },
    ],
  },
  {
    name: 'an expired lease counts as acknowledged',
    violation: /lost message:/,
    changes: [
      {
        file: SETTLE,
        from: 'if (!isExhausted(group, delivery)) {',
        to: "if (!isExhausted(group, delivery)) { return group.settle(delivery, 'acknowledged');",
      },
    ],
  },
  {
    name: 'an extension does not move the deadline',
    violation: /two leases of a message:/,
    changes: [
      {
        file: SETTLE,
        from: 'now.clock_ms + (duration_ms < 0 ? group.settings.lease_ms : duration_ms)',
        to: 'delivery.due_ms',
      },
    ],
  },
  {
    name: 'the clock of a new master is ahead, which ends the running leases',
    violation: /two leases of a message:/,
    changes: [
      {
        file: 'store/host/context.js',
        from: 'applied(this.state(paxos_group).clock_ms, stamped_by)',
        to: 'applied(this.state(paxos_group).clock_ms + 60_000, stamped_by)',
      },
    ],
  },
  {
    name: 'a message may follow one of its key that another receive holds',
    violation: /two leases of a key:/,
    changes: [
      {
        file: BACKLOG,
        from: 'if (!group.unsettled.setSuccessor(key_hash, next) && next !== 0)',
        to: 'if (next !== 0)',
      },
    ],
  },
  {
    name: 'a message that waits for a retry does not block its key',
    violation: /key out of order:/,
    changes: [
      {
        file: BACKLOG,
        from: 'offerSuccessor(position) {',
        to: `successorOf(key_hash) { return this.#group.unsettled.successorOf(key_hash); }
          offerSuccessor(position) {`,
      },
      {
        file: 'store/queue/lanes/taken_messages.js',
        from: "if (to === 'ready')",
        to: `const successor = to === 'backoff' ? this.#backlog.successorOf(delivery.ref.key_hash) : 0;
          if (successor !== 0) this.unblocked(successor);
          if (to === 'ready')`,
      },
    ],
  },
  {
    name: 'the scheduler ignores priorities between tenants',
    violation: /priority passed over:/,
    changes: [{ file: SCHEDULER, from: '(other.lane?.priority ?? 0) - (one.lane?.priority ?? 0) ||', to: '' }],
  },
  {
    name: 'an urgent message overtakes an earlier one of its key',
    violation: /key out of order:|two leases of a key:/,
    changes: [
      {
        file: BACKLOG,
        from: 'if (!is_blocked)',
        to: 'if (!is_blocked || lane % 16 === (9 ^ 4))',
      },
    ],
  },
  {
    name: 'a tenant may have one message more in flight than its limit',
    violation: /tenant concurrency exceeded:/,
    changes: [{ file: SCHEDULER, from: 'in_flight >= this.#concurrency', to: 'in_flight > this.#concurrency' }],
  },
  {
    name: "a lease does not count against its tenant's rate",
    violation: /tenant rate exceeded:/,
    changes: [{ file: SCHEDULER, from: 'if (this.#interval_ms > 0)', to: 'if (false)' }],
  },
  {
    name: 'the tenant that was served last goes first',
    violation: /tenant starved:/,
    changes: [{ file: SCHEDULER, from: 'one.served - other.served ||\n', to: 'other.served - one.served ||\n' }],
  },
  {
    name: 'a late ack is answered but not applied',
    violation: /acknowledged message returned:/,
    changes: [
      {
        file: SETTLE,
        from: 'if (!isAcknowledgeable(delivery)',
        to: 'if (delivery.state !== DeliveryState.IN_FLIGHT) return true; if (!isAcknowledgeable(delivery)',
      },
    ],
  },
  {
    name: 'a dedup_id is compared only with those of the same send',
    violation: /dedup_id (stored twice|forgotten early):/,
    changes: [
      {
        file: 'store/host/partitions/append.js',
        from: 'dedup.find(digest, wall_ms - settings.dedup_window_ms) ??',
        to: '',
      },
      { file: 'store/host/partitions/append.js', from: 'judgeOnce(partition, message, wall_ms) ??', to: '' },
    ],
  },
  {
    name: "a partition ignores the producer's sequence numbers",
    violation: /retried send stored twice:/,
    changes: [{ file: 'store/host/partitions/append.js', from: 'cursorOf?.(sequence)', to: 'undefined' }],
  },
  {
    name: 'a dead-letter queue forgets what its sources have forwarded',
    violation: /dead letter stored twice:/,
    changes: [{ file: 'store/host/partitions/append.js', from: 'partition.sources.get(send.source)', to: 'undefined' }],
  },
  {
    name: 'the forwarder removes waiting sends that were not in its batch',
    violation: /send of an ack lost:/,
    changes: [
      {
        file: 'store/features/forwarding/state/waiting_sends.js',
        from: 'refs.removeBefore(number + 1)',
        to: 'refs.clear()',
      },
    ],
  },
  {
    name: 'a target forgets which waiting sends it has stored',
    violation: /send of an ack stored twice:/,
    changes: [
      {
        file: 'store/host/partitions/append.js',
        from: 'partition.sources.get(send.source)',
        to: "(send.source.endsWith('/0') ? undefined : partition.sources.get(send.source))",
      },
    ],
  },
  {
    name: 'the master sends the messages of an ack whose lease has ended',
    violation: /send without its ack:/,
    changes: [
      {
        file: 'store/features/forwarding/master/waiting_send_methods.js',
        from: 'isOpen(index) && has_space',
        to: 'has_space',
      },
      {
        file: SETTLE,
        from: 'return group.leases.endingOf(lease) === action;',
        to: 'return group.leases.endingOf(lease) === action || (request.admitAck?.(index, undefined), false);',
      },
    ],
  },
  {
    name: 'a receipt of an earlier delivery settles a later one',
    violation: /stale receipt accepted:/,
    changes: [{ file: SETTLE, from: 'delivery?.lease !== lease', to: '!delivery?.lease' }],
  },
  {
    name: 'a message survives the expiry of its last lease',
    violation: /too many attempts:/,
    changes: [
      {
        file: SETTLE,
        from: 'if (!isExhausted(group, delivery))',
        to: 'if (true)',
      },
    ],
  },
  {
    name: 'a restored checkpoint forgets when messages were first received',
    violation: /has a different snapshot/,
    changes: [
      {
        file: 'store/queue/tables/unsettled.js',
        from: 'for (const row of this.#rows.decode(reader))',
        to: 'for (const row of this.#rows.decode(reader)) if ((new Delivery(this.#rows, row).first_received_ms = 0) === 0)',
      },
    ],
  },
  {
    name: 'a purged message counts as acknowledged',
    violation: /false outcome:/,
    changes: [
      {
        file: 'store/queue/outcome.js',
        from: 'bulk[outcome].has(first.position)',
        to: 'bulk[outcome].has(0)',
      },
    ],
  },
  {
    name: 'an error is recorded under the next attempt',
    violation: /false errors:/,
    changes: [{ file: OUTCOMES, from: 'attempt: row.attempt,', to: 'attempt: row.attempt + 1,' }],
  },
  {
    name: 'the result of a first attempt is not kept',
    violation: /result lost or changed:/,
    changes: [{ file: OUTCOMES, from: ' || has_note', to: '' }],
  },
  {
    name: "a message that leaves the history takes the next one's result with it",
    violation: /result lost or changed:/,
    changes: [{ file: OUTCOMES, from: 'table.remove(id);', to: 'table.remove(id); table.remove(id + 1);' }],
  },
  {
    name: 'a queue forgets which dead letters have come back',
    violation: /returned twice:/,
    changes: [
      {
        file: 'store/host/partitions/append.js',
        from: 'partition.sources.get(send.source)',
        to: '(send.returned ? undefined : partition.sources.get(send.source))',
      },
    ],
  },
  {
    name: 'a dead letter that is returned also stays in the dead-letter queue',
    violation: /returned twice:/,
    changes: [{ file: RETURNS, from: 'partition.cancel(id);', to: 'if (id % 2 === 0) partition.cancel(id);' }],
  },
  {
    name: 'a finished return also removes the returns that have not been sent',
    violation: /lost on the way back:/,
    changes: [{ file: RETURNS, from: ' && ref.position < command.sent_before', to: '' }],
  },
  {
    name: 'a run is sent by one command, and its schedule advanced by the next',
    violation: /run sent twice:/,
    changes: [
      {
        file: 'store/features/schedules/master/run_sender.js',
        from: 'await this.#send(partition, schedule, command);',
        to: `await this.#send(partition, schedule, { ...command, next_ms: due_ms, run: { ...run, missed: 0 } });
          await this.#context.apply(targetOf(partition), 'schedule', { ...command, run: { due_ms, missed } });`,
      },
    ],
  },
  {
    name: 'a run applies although its schedule has advanced',
    violation: /a second copy of a step has no effect/,
    test_file: 'test/store/named/schedules/runs.test.js',
    changes: [
      { file: 'store/features/schedules/state/apply.js', from: 'run.due_ms !== schedule.next_ms', to: 'false' },
    ],
  },
  {
    name: 'a run that a full queue refuses is not counted',
    violation: /runs not accounted for:/,
    changes: [{ file: 'store/features/schedules/master/run_sender.js', from: 'missed + 1', to: 'missed' }],
  },
  {
    name: 'an aborted message is retried after a nack or an expiry',
    violation: /aborted message started:/,
    changes: [{ file: ABORTS, from: 'ids.push(each.id);', to: 'continue;' }],
  },
  {
    name: 'the late ack of an aborted message is answered, but its sends are dropped',
    violation: /ack lost:/,
    changes: [{ file: SETTLE, from: 'request.admitAck?.(index, undefined) === false', to: 'false' }],
  },
  {
    name: 'a replacement ends the new message together with the old one',
    violation: /update never ran:/,
    changes: [
      {
        file: 'store/host/partitions/append.js',
        from: 'replaced.push(earlier.id);',
        to: 'replaced.push(earlier.id, id);',
      },
    ],
  },
  {
    name: 'a group may have one message more in flight than its concurrency',
    violation: /(?<!tenant )concurrency exceeded:/,
    changes: [
      {
        file: 'store/queue/lanes/lane_group.js',
        from: 'group_id) - this.unsettled.taken_slots',
        to: 'group_id) + 1 - this.unsettled.taken_slots',
      },
    ],
  },
  {
    name: "a master takes a subscription's limit as further credit",
    violation: /limit exceeded:|a delivery stays within the credit/,
    changes: [
      {
        file: 'store/delivery/subscriptions/subscription.js',
        from: 'this.#limit - this.#delivered',
        to: 'this.#limit',
      },
    ],
  },
  {
    name: 'a subscription keeps the overlapping leases that it cannot deliver',
    violation: /abandoned lease:/,
    changes: [
      {
        file: 'store/delivery/subscriptions/pending_leases.js',
        from: '!is_known || grants.length === 0',
        to: 'true',
      },
    ],
  },
];
