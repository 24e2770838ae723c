/**
 * Injects disk corruption that replicas must repair by themselves: flipped bits in any number of logs, and erased
 * sectors in the logs of a minority of the replicas while they run.
 */

import { logIdentity } from '../../../src/ts/paxos/bootstrap/identity.js';
import { NODE_GROUP } from '../../../src/ts/paxos/bootstrap/node_records.js';
import { shadowGroupOf } from '../../../src/ts/paxos/checkpoint/format.js';
import { entryOf } from '../../../src/ts/paxos/storage/records.js';
import { RecordKind } from '../../../src/ts/wal/engine.js';
import { RECORD_HEADER_BYTES, recordBytes } from '../../../src/ts/wal/format/format.js';
import { eraseSector, flipBit, keyOf, type Target, targetsOf } from './damage.js';
import type { Machine } from './machine.js';
import type { World } from './world.js';

/** Probabilities that a flip hits all logs instead of two, hits the same record in each, and is followed by a crash. */
const IN_ALL_LOGS = 0.2;
const SAME_KEY = 0.5;
const THEN_CRASH = 0.5;

const RECORD_TYPES = [
  'an entry',
  'the last entry',
  'a state',
  'a checkpoint chunk',
  'a node record',
  'any record',
] as const;
type RecordType = (typeof RECORD_TYPES)[number];

/** Flips one bit in a record of each of two logs, or of all. This must not cause any log to be quarantined. */
export function flipBits(world: World): void {
  const random = world.random('rot');
  // Skip replicas that are starting. At startup, flipped bits are corrected first and the engine then reads the log, so
  // a bit that flips between those two steps would not be corrected.
  const machines = world.machines.filter(({ process }) => process === null || process.node !== null);
  const count = random.chance(IN_ALL_LOGS) ? machines.length : Math.min(2, machines.length);
  const type = random.pick(RECORD_TYPES);
  const is_same_key = random.chance(SAME_KEY);
  const crashes = random.chance(THEN_CRASH);
  let key: string | null = null;
  for (let index = 0; index < count; index += 1) {
    const [machine] = machines.splice(random.integer(0, machines.length - 1), 1);
    if (machine === undefined) return;
    const targets = ofType(targetsIn(machine), type, world.plan.groups);
    if (targets.length === 0) continue;
    const target: Target = targets.find((each) => keyOf(each) === key) ?? random.pick(targets);
    if (is_same_key) key ??= keyOf(target);
    const in_header = random.chance(0.5);
    const what = flipBit(target, in_header ? RECORD_HEADER_BYTES : recordBytes(target.body_bytes), random);
    world.trace(`${machine.id} has a flipped bit: ${what}`);
    world.sometimes(`a bit flips in: ${type}`);
    machine.onFlipped();
    if (crashes) machine.crash();
  }
}

/**
 * Erases a sector in the log of a running replica. The replica's scrubber, which rereads the log in the background, has
 * to repair the damage unless the process ends first.
 */
export function eraseSectorOfOne(world: World): void {
  const { plan } = world;
  const random = world.random('rot');
  const machine = random.pick(world.machines);
  const { process } = machine;
  if (process === null || !process.awake || !world.mayLoseDisk(machine)) return;
  const all = targetsIn(machine);
  const targets = ofType(all, random.pick(RECORD_TYPES), plan.groups);
  if (targets.length === 0) return;
  const target = random.pick(targets);
  const before = target.in.inode.bytes();
  const { from, to } = eraseSector(target);
  for (const { kind, group, instance, offset, body_bytes, is_latest, in: segment } of all) {
    const start = offset + RECORD_HEADER_BYTES;
    const is_hit = segment === target.in && offset < to && from < start + body_bytes;
    if (!is_hit || !is_latest || kind !== RecordKind.entry || group >= plan.groups) continue;
    process.expectVote(group, entryOf(instance, before.subarray(start, start + body_bytes)));
  }
  world.trace(`${machine.id} has an erased sector: bytes ${from} to ${to} of segment ${target.in.segment}`);
  world.sometimes('a sector is erased');
  machine.onErased();
}

function targetsIn({ disk, identity }: Machine): Target[] {
  return targetsOf(disk, logIdentity(identity));
}

function ofType(all: readonly Target[], type: RecordType, groups: number): readonly Target[] {
  const latest = all.filter(({ is_latest }) => is_latest);
  const ofGroups = (kind: number): Target[] => latest.filter((each) => each.kind === kind && each.group < groups);
  switch (type) {
    case 'an entry':
      return ofGroups(RecordKind.entry);
    case 'the last entry':
      return ofGroups(RecordKind.entry).slice(-1);
    case 'a state':
      return ofGroups(RecordKind.state);
    case 'a checkpoint chunk':
      return latest.filter(({ group }) => group >= shadowGroupOf(0) && group < shadowGroupOf(groups)).slice(-groups);
    case 'a node record':
      return latest.filter(({ group }) => group === NODE_GROUP);
    case 'any record':
      return all;
  }
}
