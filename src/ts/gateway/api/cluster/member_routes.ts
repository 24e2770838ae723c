/** The routes that list and change the nodes of a cluster that `phxqueue serve` runs. */
import { type ClusterMap, listWithAddress, memberListOf, replicaSetOf } from '../../../protocol/cluster_map.js';
import { canonicalNodeAddress, type MemberChange, type MemberList } from '../../../protocol/member_list.js';
import { CATALOG_STORE } from '../../../protocol/store_list.js';
import { ApiError } from '../problem.js';
import { type Call, type Route, route } from '../route.js';
import { type Static, Type } from '../schema.js';
import { Address, ClusterLists, MemberStates, StoreId } from './cluster_lists.js';

const URL = '/v1/cluster/members';
const ADMIN = { right: 'admin', on_queue: false } as const;

const AddressField = Type.Object({ address: Address });
const STORE_FIELD = { store: Type.Optional({ ...StoreId, default: CATALOG_STORE }) };
const Members = Type.Object(
  {
    store: Type.Integer({ description: 'The store that these nodes belong to.' }),
    version: Type.Integer({ description: 'Rises with every change of the list.' }),
    members: MemberStates,
  },
  { title: 'Members' },
);

/** The reply of every route in this file. */
export type Members = Static<typeof Members>;

/** The routes of `phxqueue cluster members`. */
export const MEMBER_ROUTES: readonly Route[] = [
  route({
    method: 'GET',
    url: URL,
    name: 'listMembers',
    summary: 'List the nodes of a store',
    access: { right: 'monitor', on_queue: false },
    query: Type.Object(STORE_FIELD),
    replies: { 200: Members },
    handle: (call) =>
      ClusterLists.use(call, (lists) => describe(lists, requireList(lists.map, call.query.store ?? CATALOG_STORE))),
  }),
  route({
    method: 'POST',
    url: URL,
    name: 'addMember',
    summary: 'Add a node to a store. It joins once it runs with --join',
    access: ADMIN,
    body: Type.Object({ address: Address, ...STORE_FIELD }),
    replies: { 200: Members },
    handle: ({ body: { address, store }, ...call }) => change(call, { action: 'add', address }, store ?? CATALOG_STORE),
  }),
  route({
    method: 'POST',
    url: `${URL}/:address/replace`,
    name: 'replaceMember',
    summary: 'Give the place of a node to a new one',
    access: ADMIN,
    params: AddressField,
    body: AddressField,
    replies: { 200: Members },
    handle: ({ params, body, ...call }) =>
      change(call, { action: 'replace', address: params.address, by: body.address }),
  }),
  route({
    method: 'DELETE',
    url: `${URL}/:address`,
    name: 'removeMember',
    summary: 'Start to remove a node, which stays on the list until that is complete',
    access: ADMIN,
    params: AddressField,
    replies: { 200: Members },
    handle: ({ params, ...call }) => change(call, { action: 'remove', address: params.address }),
  }),
];

/** Without `store_id`, the change goes to the store that has the node. */
async function change(call: Omit<Call, 'params' | 'body'>, wanted: MemberChange, store_id?: number): Promise<Members> {
  const options = await call.exchange.beginChange();
  return ClusterLists.use(call, async (lists) => {
    const id = store_id ?? findStore(lists.map, wanted, options.change.id);
    requireList(lists.map, id);
    const { list } = await lists.change<{ list: MemberList }>(id, 'ChangeMembers', wanted, options);
    await lists.announce({ member_lists: [list] });
    return describe(lists, list);
  });
}

/** After an earlier attempt of the change, the node may be gone, or listed under its new address. */
function findStore(map: ClusterMap, wanted: MemberChange, change_id: string): number {
  const listWith = (address: string): MemberList | undefined =>
    listWithAddress(map, canonicalNodeAddress(address) ?? address);
  const list =
    map.member_lists.find(({ changes }) => changes?.some(({ id }) => id === change_id)) ??
    listWith(wanted.address) ??
    (wanted.action === 'replace' ? listWith(wanted.by) : undefined);
  return list === undefined ? CATALOG_STORE : replicaSetOf(list).store_id;
}

function requireList(map: ClusterMap, store_id: number): MemberList {
  const list = memberListOf(map, store_id);
  if (list !== undefined) return list;
  if (map.store_list.stores.some(({ id }) => id === store_id)) {
    throw new ApiError('unavailable', `no node of store ${store_id} has been reached yet`);
  }
  throw new ApiError('not_found', `the cluster has no store ${store_id}`, 'store');
}

async function describe(lists: ClusterLists, list: MemberList): Promise<Members> {
  return { store: replicaSetOf(list).store_id, version: list.version, members: await lists.describe(list) };
}
