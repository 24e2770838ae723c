/** Each group gets exactly its kinds, keeps them until something ends them, and leases each key in order. */

import { SettleAction } from '../../../../src/ts/protocol/queues/methods.js';
import { strictOrderJson } from '../../../../src/ts/protocol/queues/strict_order.js';
import type { Reporter } from '../workflows/rules.js';
import { type Change, describe, type GroupView, passes, type Row, type View } from './view.js';

/** Checks the commands of one partition. */
export class KindRules {
  readonly #reporter: Reporter;
  /** The ids that were aborted, cancelled, or delayed during a purge. A group may miss them. */
  readonly #removed = new Set<number>();
  /** By "group position": the messages that a replay has added, and that had ended or were skipped until then. */
  readonly #replayed = new Set<string>();
  /** By "group id": whether a message without a delay passed the filter when it was sent. */
  readonly #passed = new Map<string, boolean>();

  constructor(reporter: Reporter) {
    this.#reporter = reporter;
  }

  check(change: Change): void {
    const { command, before, after } = change;
    this.#removed.add(command.abort?.id ?? command.cancel);
    for (const id of command.end_messages?.ids ?? []) this.#removed.add(id);
    if (command.purge ?? command.purge_matching) for (const { id } of before.delayed) this.#removed.add(id);
    // One tick may make a message ready and trim it from the history, but only if every group skips it.
    const ids = new Set([...after.rows.values(), ...after.delayed].map(({ id }) => id));
    const gone = before.delayed.filter(({ id }) => !ids.has(id));
    for (const [group_id, group] of after.groups) {
      const lost = gone.find((row) => passes(group, row) && !this.#removed.has(row.id));
      if (lost !== undefined) this.#reporter.violate('lost message', describe(group, lost));
      for (const row of after.rows.values()) this.#checkEntry(change, group, row);
      for (const position of before.groups.get(group_id)?.open ?? []) {
        const row = before.rows.get(position);
        if (row !== undefined && !group.open.has(position) && !this.#mayLeave(change, group, row))
          this.#reporter.violate('lost message', describe(group, row));
      }
      if (group_id === command.group_id) this.#checkOrder(change, group);
      if (group.unexamined.size > 0) this.#reporter.sometimes('a replay takes several commands');
    }
    this.#checkCounts(change, gone);
  }

  /** A restore keeps what was open at the first cut, and filters each later send as the old cluster did. */
  checkRestored(cut: View, restored: View): void {
    for (const [group_id, group] of restored.groups) {
      const was = cut.groups.get(group_id);
      for (const row of was ? new Map([...cut.rows, ...restored.rows]).values() : []) {
        const { position, id } = row;
        const expected = cut.rows.has(position) ? was?.open.has(position) : this.#passed.get(`${group_id} ${id}`);
        if (expected === !group.open.has(position) && !was?.unexamined.has(position) && !row.is_redriven)
          this.#reporter.violate('backlog changed by a restore', describe(group, row));
        if (expected === false && !cut.rows.has(position))
          this.#reporter.sometimes('a send between the cuts is skipped');
      }
    }
  }

  #checkEntry(change: Change, group: GroupView, row: Row): void {
    const { group_id } = group.entry;
    const was = change.before.groups.get(group_id);
    if (was?.open.has(row.position)) return;
    if (was?.lifted.has(row.position) && mayBlockAgain(change, was)) return;
    const [cause, has_entered] = [causeOfEntry(change, group, row), group.open.has(row.position)];
    const expected = cause === 'redrive' || (cause !== null && passes(group, row));
    if (has_entered && !expected) this.#reporter.violate('unwanted kind', `${describe(group, row)}, cause: ${cause}`);
    // A replay delivers a redriven copy only in place of its original.
    const is_optional =
      this.#removed.has(row.id) || cause === 'long replay' || (row.is_redriven && cause !== 'redrive');
    if (expected && !has_entered && !is_optional)
      this.#reporter.violate('missing kind', `${describe(group, row)}, cause: ${cause}`);
    if (cause === 'send') this.#passed.set(`${group_id} ${row.id}`, expected);
    if (has_entered && cause?.endsWith('replay')) this.#replayed.add(`${group_id} ${row.position}`);
    if (cause !== null && !passes(group, row)) this.#reporter.sometimes(`a filter lacks the kind of a ${cause}`);
  }

  #mayLeave({ command, partition, before }: Change, group: GroupView, row: Row): boolean {
    const { group_id } = group.entry;
    const was = before.groups.get(group_id);
    if (this.#removed.has(row.id) || (was?.unexamined.has(row.position) && !passes(group, row))) return true;
    if (partition.group(group_id).dead.firstWithId(row.id) !== undefined) return true;
    // A message that is both redriven and replayed may run once.
    const isCopy = (position: number): boolean => position !== row.position && before.rows.get(position)?.id === row.id;
    if ([...group.open].some(isCopy)) return true;
    if (command.group_id !== group_id) return false;
    const settlement = command.settle?.settlement;
    if (settlement?.action === SettleAction.ACK) return settlement.ids.includes(row.id);
    return (command.purge ?? command.purge_matching) !== undefined;
  }

  #checkOrder({ leased, before, after, partition }: Change, group: GroupView): void {
    const { group_id } = group.entry;
    const { settings, unsettled } = partition.group(group_id);
    for (const [at, row] of leased.entries()) {
      if (!passes(group, row)) this.#reporter.sometimes('a backlog outlasts its filter');
      const is_retry = before.groups.get(group_id)?.started.has(row.position);
      for (const other of row.key === '' ? [] : after.rows.values()) {
        if (other.key !== row.key || other.tenant !== row.tenant || other.id === row.id) continue;
        const is_earlier = other.position < row.position;
        if (is_earlier && !passes(group, other))
          this.#reporter.sometimes(
            `a key continues after another kind, strict_order: ${strictOrderJson(settings.strict_order)}`,
          );
        if (!group.open.has(other.position) || leased.slice(0, at).includes(other)) continue;
        // A replay does not interrupt the messages that it leaves out.
        const goes_first = is_retry && (row.is_redriven || this.#replayed.has(`${group_id} ${other.position}`));
        const is_running = group.leases.has(other.id) && !leased.some(({ id }) => id === other.id);
        if ((is_earlier && !goes_first) || is_running || unsettled.placeholders.has(other.position))
          this.#reporter.violate('key overtaken', `${describe(group, row)} passes ${describe(group, other)}`);
      }
    }
  }

  #checkCounts({ partition, before, after }: Change, gone: readonly Row[]): void {
    const check = (name: string, count: number, rows: readonly Row[]): void => {
      if (count > rows.length || count < rows.filter(({ id }) => !this.#removed.has(id)).length)
        this.#reporter.violate('wrong count', `${name} is ${count} instead of ${rows.length}`);
    };
    const groups = [...after.groups.values()];
    const added = [...after.rows.values()].filter((row) => !before.rows.has(row.position) && !row.is_redriven);
    const unmatched = [...added, ...gone].filter((row) => !groups.some((group) => passes(group, row)));
    check('the rise of unmatched', after.unmatched - before.unmatched, unmatched);
    if (unmatched.length > 0) this.#reporter.sometimes('every group skips a message');
    for (const [group_id, group] of after.groups) {
      const delayed = after.delayed.filter((row) => passes(group, row));
      check(`delayed in group ${group.entry.name}`, partition.delayedCount(partition.group(group_id)), delayed);
    }
  }
}

/** After a purge, a redrive or a replay returns a dead letter to its place in its key, whatever its kind. */
function mayBlockAgain({ command }: Change, { entry, is_behind }: GroupView): boolean {
  return is_behind || (command.group_id === entry.group_id && (command.dead_letters ?? command.replay) !== undefined);
}

/** Why a command offers a message to a group, or null if it does not. */
function causeOfEntry({ command, before }: Change, { entry }: GroupView, row: Row): string | null {
  const was = before.groups.get(entry.group_id);
  const is_addressed = command.group_id === entry.group_id;
  if (was === undefined) return entry.starts_at_latest ? null : 'new group';
  if (!before.rows.has(row.position)) {
    if (row.is_redriven) return is_addressed ? 'redrive' : null;
    return before.delayed.some(({ id }) => id === row.id) ? 'due message' : 'send';
  }
  if (is_addressed && command.replay !== undefined && row.time_ms >= command.replay.since_ms) return 'replay';
  return was.unexamined.has(row.position) ? 'long replay' : null;
}
