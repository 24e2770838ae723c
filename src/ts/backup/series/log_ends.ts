import { crc32 } from 'node:zlib';
import { PhxError } from '../../errors.js';
import { decodeValues } from '../../protocol/backup.js';
import { type GroupId, keyOfGroup, type LogPosition, type LogRange, type Mark, type MarkedGroup } from '../mark.js';
import type { Page } from './log_object.js';

interface LogEnd extends GroupId {
  readonly cluster: string;
  instance: number;
  chain: number;
}

/**
 * How far a series has the log of each Paxos group. The follower and the readers both use it to check that the values
 * lead from the base to each mark, as the masters have applied them.
 */
export class LogEnds {
  readonly #ends = new Map<string, LogEnd>();

  /** Starts at the second cuts of a base or a mark. */
  constructor({ groups }: { readonly groups: readonly Omit<MarkedGroup, 'first_cut'>[] }) {
    for (const { id, group, cluster, second_cut } of groups) {
      this.#ends.set(keyOfGroup({ id, group }), { id, group, cluster, ...second_cut });
    }
  }

  /** The next instance of each Paxos group. */
  get positions(): LogPosition[] {
    return Array.from(this.#ends.values(), ({ id, group, instance }) => ({ id, group, from: instance + 1 }));
  }

  /** Whether a mark is of the same stores as the base. */
  hasStoresOf({ groups }: Mark): boolean {
    const isKnown = (marked: Mark['groups'][number]): boolean =>
      this.#ends.get(keyOfGroup(marked))?.cluster === marked.cluster;
    return groups.length === this.#ends.size && groups.every(isKnown);
  }

  /** The instances that are still missing up to a mark. */
  rangesThrough({ groups }: Mark): LogRange[] {
    const ranges = groups.map(({ id, group, second_cut }) => {
      return { id, group, from: this.#endOf({ id, group }).instance + 1, through: second_cut.instance };
    });
    return ranges.filter(({ from, through }) => from <= through);
  }

  /** Moves the end of a Paxos group. Throws PhxError LOG_CORRUPT. */
  append(page: Page): void {
    const end = this.#endOf(page);
    const values = decodeValues(page.values);
    for (const value of values) end.chain = crc32(value, end.chain);
    end.instance += values.length;
  }

  /** Whether every log ends at the second cut of a mark of the same stores. */
  isAt({ groups }: Mark): boolean {
    return groups.every((marked) => this.#endsAt(marked));
  }

  /** Throws PhxError LOG_CORRUPT unless every log ends at a mark's second cut. */
  check(mark: Mark): void {
    if (!this.hasStoresOf(mark)) throw new PhxError('LOG_CORRUPT', 'the mark has other stores than the base');
    for (const marked of mark.groups) {
      if (this.#endsAt(marked)) continue;
      const { id, group } = marked;
      throw new PhxError('LOG_CORRUPT', `the values of store ${id}, Paxos group ${group}, do not lead to the mark`);
    }
  }

  #endsAt({ id, group, second_cut }: MarkedGroup): boolean {
    const { instance, chain } = this.#endOf({ id, group });
    return instance === second_cut.instance && chain === second_cut.chain;
  }

  #endOf(group: GroupId): LogEnd {
    const end = this.#ends.get(keyOfGroup(group));
    if (end === undefined)
      throw new PhxError('LOG_CORRUPT', `the base lacks store ${group.id}, Paxos group ${group.group}`);
    return end;
  }
}
