import type { Group } from '../core/group.js';

/** Finds out when a replica that has just started has applied everything that its cluster had chosen by then. */
export class CatchUp {
  /** By group: the commit index when a master was first known. A busy follower always trails the current one. */
  readonly #targets = new Map<number, number>();
  #is_done = false;

  /** Once this has returned true, it always does. */
  check(
    groups: readonly Pick<Group, 'announced_through' | 'applied_through'>[],
    hasMaster: (group: number) => boolean,
  ): boolean {
    if (this.#is_done) return true;
    for (const [group, { announced_through }] of groups.entries()) {
      if (!this.#targets.has(group) && hasMaster(group)) this.#targets.set(group, announced_through);
    }
    this.#is_done = groups.every(
      ({ applied_through }, group) => applied_through >= (this.#targets.get(group) ?? Number.POSITIVE_INFINITY),
    );
    return this.#is_done;
  }
}
