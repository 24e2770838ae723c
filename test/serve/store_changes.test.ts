import { mock } from 'node:test';
import test from 'ava';
import { SILENT_LOGGER } from '../../src/ts/common/diagnostics/logger.js';
import { SettingsError } from '../../src/ts/errors.js';
import { ClusterLists } from '../../src/ts/gateway/api/cluster/cluster_lists.js';
import type { NodeJson } from '../../src/ts/gateway/cluster/schemas.js';
import { siteWarnings } from '../../src/ts/gateway/cluster/sites.js';
import {
  type ClusterMap,
  digestOfMap,
  isWorthSharing,
  mapOfList,
  memberListOf,
  mergeMaps,
} from '../../src/ts/protocol/cluster_map.js';
import { encodeJson, listOfAddresses, type MemberListReply } from '../../src/ts/protocol/member_list.js';
import { INITIAL_STORE_LIST, STORES_MAX, type StoreChange, type StoreList } from '../../src/ts/protocol/store_list.js';
import { RpcClient } from '../../src/ts/rpc/client/client.js';
import { confirmCluster, mayBootstrap, whyStoreEnded } from '../../src/ts/serve/discovery.js';
import { MapExchange } from '../../src/ts/serve/map_exchange.js';
import { applyStoreChange, initialLevelOf, nextStoreChange } from '../../src/ts/serve/store_changes.js';
import { storesForQueue } from '../../src/ts/store/cluster/catalog/master/placement.js';
import { encodeStoreListCommand } from '../../src/ts/store/cluster/catalog/state/store_list.js';
import { StoreStateMachine } from '../../src/ts/store/host/state/state_machine.js';
import { topologyOfMap } from '../../src/ts/store_client/operator/cluster_map.js';
import { like } from '../support/like.js';
import { until } from '../support/waiting.js';

const ALONE = mapOfList(listOfAddresses('c0', ['a:1']));
const SECOND = listOfAddresses('c0-2', ['d:1', 'e:1', 'f:1']);
const ADDED = changed(ALONE, { action: 'add', addresses: ['f:1', 'D:1', 'e:1'] });
const ACTIVE = withList(ADDED, nextStoreChange(ADDED, () => replyOf(SECOND.cluster))?.list);

function withList(map: ClusterMap, store_list: StoreList | undefined): ClusterMap {
  if (store_list === undefined) throw new Error('the list has not changed');
  return mergeMaps(map, { ...map, store_list });
}

function changed(map: ClusterMap, change: StoreChange): ClusterMap {
  const list = applyStoreChange(map, change, () => []);
  if ('code' in list) throw new Error(list.detail);
  return withList(map, list);
}

function replyOf(cluster: string, reason = ''): MemberListReply {
  return { list: { ...SECOND, cluster }, peers: [], reason, acted_on: 0, replicas: null };
}

test('a new store gets the next id and a member list, and repeating the change has no effect', (t) => {
  t.false(isWorthSharing(ALONE));
  t.true(isWorthSharing(ADDED));
  t.deepEqual(memberListOf(ADDED, 2), SECOND);
  for (const map of [ADDED, ACTIVE]) {
    t.is(changed(map, { action: 'add', addresses: ['d:1', 'e:1', 'f:1'] }).store_list, map.store_list);
  }
  const again = changed(changed(ACTIVE, { action: 'remove', id: 2 }), { action: 'add', addresses: ['d:1'] });
  like(t, again.member_lists, [{ cluster: 'c0' }, { cluster: 'c0-3' }]);
});

test("a new store starts at the catalog's feature level, also if that rises before the store runs", (t) => {
  const list = applyStoreChange(ALONE, { action: 'add', addresses: ['d:1'] }, () => [], 3);
  const added = withList(ALONE, 'code' in list ? undefined : list);
  const next = (level: number) => nextStoreChange(added, () => undefined, level);
  t.is(initialLevelOf(added, 2), 3);
  t.is(next(3), null);
  t.is(initialLevelOf(withList(added, next(5)?.list), 2), 5);
  t.is(initialLevelOf(added, 1), undefined);
});

test('invalid changes are refused with their reason', (t) => {
  let full = ALONE;
  for (let id = 2; id <= STORES_MAX; id += 1) full = changed(full, { action: 'add', addresses: [`n:${id}`] });
  const cases: [ClusterMap, StoreChange, RegExp][] = [
    [ALONE, { action: 'add', addresses: ['d:1', 'e:1'] }, /one, three or five/],
    [ALONE, { action: 'add', addresses: ['d:1', 'e:1', 'd:1'] }, /d:1 is given twice/],
    [ALONE, { action: 'add', addresses: ['0.0.0.0:1'] }, /not the peer address/],
    [ALONE, { action: 'add', addresses: ['a:1'] }, /already a node of store 1/],
    [ACTIVE, { action: 'add', addresses: ['d:1'] }, /already a node of store 2/],
    [ACTIVE, { action: 'add', addresses: ['d:1', 'e:1', 'f:1'], weight: 1 }, /with other settings/],
    [mapOfList(listOfAddresses('c0', [''])), { action: 'add', addresses: ['d:1'] }, /no peer port/],
    [full, { action: 'add', addresses: ['d:1'] }, /at most 64 stores/],
    [ACTIVE, { action: 'update', id: 2, weight: -1 }, /weight must be/],
    [ACTIVE, { action: 'update', id: 2, preferred_site: 'a b' }, /preferred_site must/],
    [ACTIVE, { action: 'update', id: 3, weight: 1 }, /no store 3/],
    [ACTIVE, { action: 'remove', id: 2 }, /partitions of q00, .*, q19 and 5 more/],
  ];
  const queues = Array.from({ length: 25 }, (_, index) => `q${String(index).padStart(2, '0')}`);
  for (const [map, change, reason] of cases) {
    const result = applyStoreChange(map, change, () => queues);
    t.regex('detail' in result ? result.detail : 'accepted', reason);
  }
});

test('a store becomes active only when all of its own nodes are ready, and can never bootstrap afterwards', (t) => {
  for (const last of [undefined, replyOf(SECOND.cluster, 'electing'), replyOf('other')]) {
    t.is(
      nextStoreChange(ADDED, (address) => (address === 'f:1' ? last : replyOf(SECOND.cluster))),
      null,
    );
  }
  t.true(mayBootstrap({ list: SECOND, map: ADDED }));
  t.false(mayBootstrap({ list: SECOND, map: ACTIVE }));
  t.false(mayBootstrap({ list: SECOND, map: mapOfList(SECOND) }));
  t.false(mayBootstrap({ list: listOfAddresses('c0', ['a:1']), map: ADDED }));
});

test("a store becomes active only at the catalog's feature level", (t) => {
  const stateAt = (level: number, own: { level?: number }) =>
    nextStoreChange(ADDED, () => ({ ...replyOf(SECOND.cluster), ...own }), level)?.list.stores[1]?.state;
  t.is(stateAt(9, {}), 'added');
  t.is(stateAt(9, { level: 8 }), 'added');
  t.is(stateAt(9, { level: 9 }), 'active');
});

test.serial('the list of members says why a store of an older release stays added', async (t) => {
  const store_list = nextStoreChange(ADDED, () => undefined, 9)?.list ?? ADDED.store_list;
  const map = { ...ADDED, store_list };
  const call = mock.method(RpcClient.prototype, 'call', async ({ ip }: { ip: string }) => {
    const own = ip === 'a' ? { list: memberListOf(map, 1), map } : { level: ip === 'd' ? 9 : 8 };
    return { result: 0, body: encodeJson({ ...replyOf(SECOND.cluster), ...own }) };
  });
  t.teardown(() => call.mock.restore());
  const context = { topology: () => topologyOfMap(map) };
  const [upgraded, old] = await ClusterLists.use(context as never, (lists) => lists.describe(SECOND));
  like(t, upgraded, { ready: true });
  like(t, old, { ready: false });
  t.regex(String(old?.reason), /has not reached feature level 9/);
});

test('a foreign node behind --join is no wrong setting, because the start works once a peer is back', async (t) => {
  const list = listOfAddresses('c0', ['a:1', 'b:1', 'c:1']);
  const lists = new Map([['x', listOfAddresses('other', ['x:1'])]]);
  const call = async ({ ip }: { ip: string }) => ({ result: 0, body: encodeJson({ list: lists.get(ip) ?? null }) });
  const settings = { data: 'data', self: 'a:1', peers: [], join: ['x:1'], logger: SILENT_LOGGER };
  const confirm = () => confirmCluster({ settings, rpc: { call } } as never, { id: 1, list });
  t.false((await t.throwsAsync(confirm, { message: /data of another cluster/ })) instanceof SettingsError);
  lists.set('b', list);
  await t.notThrowsAsync(confirm);
});

test('a store counts as full, but not as down, while its majority reports full disks', async (t) => {
  const full = new Set(['d', 'e']);
  const exchange = new MapExchange({
    record: { id: 1, list: listOfAddresses('c0', ['a:1']), map: ACTIVE },
    self: 'a:1',
    join: [],
    rpc: {
      call: async ({ ip }) => {
        const reply = { ...replyOf(SECOND.cluster), digest: digestOfMap(ACTIVE), is_full: full.has(ip) };
        return { result: 0, body: encodeJson(reply) };
      },
    },
    onMap: () => undefined,
    onDownStores: () => undefined,
    onFatal: (error) => t.fail(String(error)),
  });
  t.teardown(() => exchange.close());
  await until('store 2 is full', () => exchange.full_stores.includes(2));
  t.deepEqual(exchange.down_stores, []);
  full.delete('e');
  await until('store 2 has space', () => exchange.full_stores.length === 0);
});

test('maps converge in any order, and a restored store replaces its predecessor', (t) => {
  const restored = mapOfList(listOfAddresses('c0-2-0193', ['g:1']));
  const maps = [
    ADDED,
    ACTIVE,
    mapOfList({ ...SECOND, version: 7 }),
    restored,
    mapOfList(listOfAddresses('c1', ['x:1'])),
  ];
  const merged = mergeMaps(ALONE, ...maps);
  t.is(digestOfMap(mergeMaps(ALONE, ...maps.toReversed())), digestOfMap(merged));
  like(t, merged.member_lists, [{ cluster: 'c0' }, { cluster: 'c0-2-0193' }]);
  t.regex(whyStoreEnded(merged, SECOND) ?? '', /was replaced/);
  const next = nextStoreChange(merged, () => undefined);
  t.is(next?.restored_store, 2);
  t.is(
    nextStoreChange(withList(merged, next?.list), () => undefined),
    null,
  );
  const removed = mergeMaps(changed(ACTIVE, { action: 'remove', id: 2 }), merged);
  t.regex(whyStoreEnded(removed, SECOND) ?? '', /was removed/);
  t.is(removed.member_lists.length, 1);
});

test('placement avoids a store that is down, unless all are, and refuses if every weight is 0', (t) => {
  const idsFor = ({ store_list }: ClusterMap, scales: number[], named: number[] = []): number[] => {
    const configured = scales.map((scale, index) => ({ store_id: index + 1, scale }));
    return storesForQueue(store_list, configured, named).map(({ store_id }) => store_id);
  };
  t.deepEqual(idsFor(ACTIVE, [1, 1]), [1, 2]);
  t.deepEqual(idsFor(ACTIVE, [1, 0]), [1]);
  t.deepEqual(idsFor(ACTIVE, [1, 0], [2]), [2]);
  const drained = changed(ACTIVE, { action: 'update', id: 1, weight: 0 });
  t.deepEqual(idsFor(drained, [1, 0]), [2]);
  t.throws(() => idsFor(changed(drained, { action: 'update', id: 2, weight: 0 }), [1, 1]), { message: /weight 0/ });
});

test('the store list changes only at the expected catalog version, and survives a snapshot', async (t) => {
  const machine = new StoreStateMachine(1);
  const apply = (instance: number, based_on: number, list: StoreList): unknown => {
    const bytes = Buffer.concat(encodeStoreListCommand({ based_on, list, restored_store: 0 }));
    return machine.apply(0, instance, [{ bytes, offset: 0 }])[0];
  };
  t.deepEqual([apply(1, 0, ADDED.store_list), apply(2, 0, ACTIVE.store_list)], [true, false]);
  const copy = new StoreStateMachine(1);
  copy.restore(0, Buffer.concat(await machine.snapshot(0)), Buffer.concat(machine.retention(0)));
  copy.restored(0);
  t.deepEqual(copy.features(0).store_list.list, ADDED.store_list);
  t.is(copy.features(0).catalog.version, 1);
});

test('the status warns of each store that cannot lose one of its sites', (t) => {
  const warningsFor = (...sites: (string | null)[]): string[] =>
    siteWarnings(sites.map((site) => ({ store_id: 2, site, role: 'voter' }) as NodeJson));
  t.deepEqual(warningsFor('a', 'b', 'c'), []);
  t.deepEqual(warningsFor('a', 'a', 'b', 'b', 'c'), []);
  t.deepEqual(warningsFor(null, null, 'c'), []);
  t.regex(String(warningsFor('a', 'a', 'b')), /^Site a holds a majority of store 2 \(2 of 3 nodes\)/);
  t.regex(String(warningsFor('a', 'a', 'b', 'c')), /^Site a holds half of store 2/);
});

test('a store that was restored from the backup of an earlier cluster learns why it cannot rejoin', async (t) => {
  const list = listOfAddresses('c0-2-g1', ['a:1']);
  const call = async () => ({ result: 0, body: encodeJson({ list: listOfAddresses('other', ['x:1']) }) });
  const settings = { data: 'data', self: 'a:1', peers: [], join: ['x:1'], logger: SILENT_LOGGER };
  const confirming = confirmCluster({ settings, rpc: { call } } as never, { id: 1, list, map: mapOfList(list) });
  await t.throwsAsync(confirming, { message: /--rejoin needs a backup of that one/ });
});

test('a restored store that has been removed learns how its messages can be read', async (t) => {
  const [list, first] = [listOfAddresses('c0-2-g1', ['a:1']), listOfAddresses('c0', ['x:1'])];
  const map = { ...mapOfList(first), store_list: { ...INITIAL_STORE_LIST, version: 3, last_id: 2 } };
  const call = async () => ({ result: 0, body: encodeJson({ list: first, map }) });
  const settings = { data: 'data', self: 'a:1', peers: [], join: ['x:1'], logger: SILENT_LOGGER };
  const confirming = confirmCluster({ settings, rpc: { call } } as never, { id: 1, list, map: mapOfList(list) });
  await t.throwsAsync(confirming, { message: /store 2 was removed .* separate cluster/ });
});
