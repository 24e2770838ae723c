/** The RPC methods that read and change the catalog. */

import { FEATURE_LEVEL_MIN } from '../../../../common/queue_api/feature_levels.js';
import type { ReplicatedLog } from '../../../../paxos/replicated_log.js';
import type {
  GroupEntry,
  GroupRequest,
  Init,
  QueueEntry,
  QueueResponse,
  QueueTarget,
} from '../../../../protocol/messages.js';
import { checkArgument, checkInteger, QueueError } from '../../../../protocol/queues/errors.js';
import { BATCH_MESSAGES_MAX } from '../../../../protocol/queues/limits.js';
import { withoutCredentials } from '../../../../protocol/queues/push.js';
import { countFitting } from '../../../../protocol/queues/queue_pages.js';
import { checkConcurrency, checkStrictOrder, fromPatch } from '../../../../protocol/queues/settings.js';
import { RetCode } from '../../../../protocol/ret_code.js';
import { refusal } from '../../../../replica/leadership/mastership.js';
import { type QueueContext, RefusalError } from '../../../host/context.js';
import type { Handlers } from '../../../host/handlers.js';
import { CATALOG_GROUP } from '../state/feature.js';
import { incarnationOf } from '../state/incarnation.js';
import { type CatalogMaster, type Change, queueNotFound, requireQueue, VersionError } from './catalog_master.js';
import * as changes from './changes.js';
import type { Deletions } from './deletions.js';
import { type Directory, directoryOf } from './directory.js';
import { checkPlacement, storesForQueue } from './placement.js';
import type { CheckEntry, StoreRooms } from './store_rooms.js';

/** The methods that the catalog's master serves. */
export type CatalogMethod =
  | 'CreateQueue'
  | 'GetQueue'
  | 'UpdateQueue'
  | 'AdoptDefaults'
  | 'DeleteQueue'
  | 'ListQueues'
  | 'PutGroup'
  | 'PauseGroup'
  | 'DeleteGroup';

/** Builds the handlers of the catalog's methods. */
export function catalogMethods(
  context: QueueContext,
  master: CatalogMaster,
  rooms: StoreRooms,
  deletions: Deletions,
): Pick<Handlers, CatalogMethod> {
  const { machine, view } = context.options;
  const reply = ({ after, created }: Change): Init<QueueResponse> => {
    if (after === undefined) {
      throw new QueueError(
        'queue_not_found',
        'an earlier attempt made this change, but the queue has been deleted since',
        true,
      );
    }
    // The change is complete, so the reply does not depend on this replica still being the master.
    const directory = directoryOf(context, machine.features(CATALOG_GROUP).catalog);
    return { queue: directory.describe(after), created };
  };
  const checkCombined = (entry: QueueEntry): QueueEntry => {
    checkConcurrency(entry);
    checkStrictOrder(entry);
    return entry;
  };
  const changeGroup = (
    method: CatalogMethod,
    { queue_uid }: QueueTarget,
    { queue, group, change }: GroupRequest,
    decide: (directory: Directory, entry: QueueEntry, group: GroupEntry) => QueueEntry,
  ): Promise<Change> => {
    checkArgument(group !== undefined, 'the request needs a group');
    const step = { stamp: change, name: `${method} ${queue} ${group.name}` };
    return master.change(
      queue,
      (directory) => checkCombined(decide(directory, requireQueue(directory, queue, queue_uid), group)),
      step,
    );
  };
  return {
    async CreateQueue(_target, { name, settings, groups, has_groups, stores, change }) {
      const queue = { name, settings: fromPatch(settings), groups: has_groups ? groups : null };
      const decide = (directory: Directory, check: CheckEntry): QueueEntry => {
        const existing = directory.find(name);
        if (existing !== undefined) checkPlacement(existing, stores);
        const { list } = machine.features(CATALOG_GROUP).store_list;
        const weights = existing === undefined ? storesForQueue(list, view().stores, stores) : [];
        return checkCombined(check(directory.catalog, existing, changes.createQueue(directory, weights, queue)));
      };
      const step = { stamp: change, name: `CreateQueue ${name}` };
      return reply(await rooms.checking((check) => master.change(name, (directory) => decide(directory, check), step)));
    },
    GetQueue(_target, { name, include_creating }) {
      const directory = master.directory();
      const queue = directory.show(name) ?? (include_creating ? directory.find(name) : undefined);
      if (queue === undefined) throw queueNotFound(name);
      return { queue: withoutCredentials(queue), incarnation: incarnationOf(machine.features(CATALOG_GROUP)) };
    },
    async UpdateQueue({ queue_uid }, { name, settings, if_version, change }) {
      const decide = (directory: Directory): QueueEntry => {
        const entry = requireQueue(directory, name, queue_uid);
        if (if_version !== 0 && entry.version !== if_version) throw new VersionError(name);
        return checkCombined(changes.updateQueue(directory, entry, fromPatch(settings)));
      };
      return reply(await master.change(name, decide, { stamp: change, name: `UpdateQueue ${name}` }));
    },
    async AdoptDefaults({ queue_uid }, { name, change }) {
      const decide = (directory: Directory): QueueEntry =>
        changes.adoptDefaults(requireQueue(directory, name, queue_uid));
      return reply(await master.change(name, decide, { stamp: change, name: `AdoptDefaults ${name}` }));
    },
    async DeleteQueue({ queue_uid }, { name, if_empty, change }) {
      const decide = (directory: Directory): QueueEntry =>
        changes.deleteQueue(directory, requireQueue(directory, name, queue_uid));
      await deletions.run({ queue: name, if_empty, decide, step: { stamp: change, name: `DeleteQueue ${name}` } });
      return {};
    },
    ListQueues(_target, { after, limit }) {
      checkInteger('limit', limit, 0, BATCH_MESSAGES_MAX);
      const directory = master.directory();
      const names = limit === 0 ? [] : directory.names(after, limit + 1);
      const queues = names.slice(0, limit).flatMap((name) => directory.show(name) ?? []);
      queues.splice(countFitting(queues));
      const next = names.length > queues.length ? queues.at(-1)?.name : '';
      const has_catalog = directory.catalog.cluster_id !== 0;
      // The gateways of release 0.8.0 repeat a change only if a store reports `records_changes`.
      return { queues, next, has_catalog, feature_level: levelOfStore(context.options.log), records_changes: true };
    },
    async PutGroup(target, request) {
      const { removed_overrides, must_exist, sets_kinds, added_kinds } = request;
      const decide = (directory: Directory, entry: QueueEntry, group: GroupEntry): QueueEntry => {
        if (must_exist) changes.findGroup(entry, group.name, target.group_id);
        const changed = changes.putGroup(directory, entry, group, removed_overrides);
        if (added_kinds.length > 0) return changes.addKinds(directory, entry, changed, group.name, added_kinds);
        return sets_kinds ? changes.setKinds(directory, changed, group) : changed;
      };
      const change = (check: CheckEntry): Promise<Change> =>
        changeGroup('PutGroup', target, request, (directory, entry, group) =>
          check(directory.catalog, entry, decide(directory, entry, group)),
        );
      return reply(await rooms.checking(change));
    },
    async PauseGroup(target, request) {
      const decide = (_directory: Directory, entry: QueueEntry, { name, paused }: GroupEntry): QueueEntry => {
        const group = changes.findGroup(entry, name, target.group_id);
        return paused ? changes.pauseGroup(entry, group) : changes.resumeGroup(entry, group);
      };
      return reply(await changeGroup('PauseGroup', target, request, decide));
    },
    async DeleteGroup({ queue_uid, group_id }, { queue, group, if_empty, change }) {
      checkArgument(group !== undefined, 'the request needs a group');
      const decide = (directory: Directory): QueueEntry => {
        const entry = requireQueue(directory, queue, queue_uid);
        return checkCombined(changes.deleteGroup(entry, changes.findGroup(entry, group.name, group_id)));
      };
      const step = { stamp: change, name: `DeleteGroup ${queue} ${group.name}` };
      return reply(await deletions.run({ queue, group: group.name, if_empty, decide, step }));
    },
  };
}

/** The feature level that a store has, or is about to reach. Throws RefusalError while old data is being raised. */
function levelOfStore(log: ReplicatedLog): number {
  const reached = Math.min(...Array.from({ length: log.groups }, (_, paxos_group) => log.featureLevel(paxos_group)));
  const level = Math.max(reached, log.initial_level ?? 0);
  // The caller would give up on this store, although its other Paxos groups are about to follow.
  if (level < FEATURE_LEVEL_MIN) throw new RefusalError(refusal(RetCode.NO_MASTER));
  return level;
}
