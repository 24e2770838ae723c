/** The RPC methods that read and change the catalog. */
import type { GroupEntry, GroupRequest, QueueEntry, QueueResponse, QueueTarget } from '../../../protocol/messages.js';
import { checkArgument, checkInteger, QueueError } from '../../../protocol/queues/errors.js';
import { BATCH_MESSAGES_MAX } from '../../../protocol/queues/limits.js';
import { fromPatch } from '../../../protocol/queues/settings.js';
import { type CatalogMaster, type Change, queueNotFound, requireQueue } from '../background/catalog_master.js';
import * as changes from '../catalog/changes.js';
import { Directory } from '../catalog/directory.js';
import { CATALOG_GROUP } from '../catalog/feature.js';
import type { QueueContext } from '../context.js';
import type { Handlers } from '../service.js';

/** The methods that the catalog's master serves. */
export type CatalogMethod =
  | 'CreateQueue'
  | 'GetQueue'
  | 'UpdateQueue'
  | 'DeleteQueue'
  | 'ListQueues'
  | 'PutGroup'
  | 'PauseGroup'
  | 'DeleteGroup';

/** Builds the handlers of the catalog's methods. */
export function catalogMethods(context: QueueContext, master: CatalogMaster): Pick<Handlers, CatalogMethod> {
  const { machine, view } = context.options;
  const reply = ({ after }: Change, created = false): QueueResponse => {
    // The change is complete, so the reply does not depend on this replica still being the master.
    const directory = new Directory(machine.features(CATALOG_GROUP).catalog, view().pubs);
    return { queue: directory.describe(after), created };
  };
  const changeGroup = (
    { queue_uid }: QueueTarget,
    { queue, group }: GroupRequest,
    decide: (directory: Directory, entry: QueueEntry, group: GroupEntry) => QueueEntry,
  ): Promise<Change> => {
    checkArgument(group !== undefined, 'the request needs a group');
    return master.change(queue, (directory) => decide(directory, requireQueue(directory, queue, queue_uid), group));
  };
  return {
    async CreateQueue(_target, { name, settings, groups, has_groups }) {
      const queue = { name, settings: fromPatch(settings), groups: has_groups ? groups : null };
      const change = await master.change(name, (directory) => changes.createQueue(directory, view().stores, queue));
      return reply(change, change.before === undefined && change.after.pub_id === 0);
    },
    GetQueue(_target, { name, include_creating }) {
      const directory = master.directory();
      const queue = directory.show(name) ?? (include_creating ? directory.find(name) : undefined);
      if (queue === undefined) throw queueNotFound(name);
      return { queue };
    },
    async UpdateQueue({ queue_uid }, { name, settings, if_version }) {
      const decide = (directory: Directory): QueueEntry => {
        const entry = requireQueue(directory, name, queue_uid);
        if (if_version !== 0 && entry.version !== if_version) {
          throw new QueueError('queue_exists', `queue "${name}" has changed meanwhile: read it again`);
        }
        return changes.updateQueue(directory, entry, fromPatch(settings));
      };
      return reply(await master.change(name, decide));
    },
    async DeleteQueue({ queue_uid }, { name }) {
      await master.change(name, (directory) =>
        changes.deleteQueue(directory, requireQueue(directory, name, queue_uid)),
      );
      return {};
    },
    ListQueues(_target, { after, limit }) {
      checkInteger('limit', limit, 0, BATCH_MESSAGES_MAX);
      const directory = master.directory();
      const names = limit === 0 ? [] : directory.names().filter((name) => name > after);
      const queues = names.slice(0, limit).flatMap((name) => directory.show(name) ?? []);
      const next = names.length > limit ? names[limit - 1] : '';
      return { queues, next, has_catalog: directory.catalog.cluster_id !== 0 };
    },
    async PutGroup(target, request) {
      const change = await changeGroup(target, request, changes.putGroup);
      return reply(change, change.after.last_group_id > (change.before?.last_group_id ?? 0));
    },
    async PauseGroup(target, request) {
      const decide = (_directory: Directory, entry: QueueEntry, { name, paused }: GroupEntry): QueueEntry =>
        changes.pauseGroup(entry, changes.findGroup(entry, name, target.group_id), paused);
      return reply(await changeGroup(target, request, decide));
    },
    async DeleteGroup(target, request) {
      const decide = (_directory: Directory, entry: QueueEntry, { name }: GroupEntry): QueueEntry =>
        changes.deleteGroup(entry, changes.findGroup(entry, name, target.group_id));
      return reply(await changeGroup(target, request, decide));
    },
  };
}
