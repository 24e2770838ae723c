import test from 'ava';
import { mapOfList } from '../../src/ts/protocol/cluster_map.js';
import { listOfAddresses } from '../../src/ts/protocol/member_list.js';
import { type ClusterView, storeSettings } from '../../src/ts/serve/store_config.js';

const OWN = { ip: '127.0.0.1', port: 5100 };

function viewOf(addresses: readonly string[]): ClusterView {
  const list = listOfAddresses('c', addresses);
  return { list, map: mapOfList(list), sites: new Map(), avoided_stores: [] };
}

test('the limit on history may be 0, or above 2 GiB', (t) => {
  const view = viewOf(['127.0.0.1:5100']);
  const limits = [undefined, 0, 2 ** 40].map((bytes) => storeSettings(view, OWN, bytes).tuning.history_bytes_max);
  t.deepEqual(limits, [2 ** 28, 0, 2 ** 40]);
});

test("a node's store has the listed members, each with one port, and no numbered queues", (t) => {
  const { members, leaders, numbered } = storeSettings(viewOf(['127.0.0.1:5100', '127.0.0.1:5200']), OWN);
  t.deepEqual(members, [
    { id: 1, host: '127.0.0.1', port: 5100, paxos_port: 5100, site: '' },
    { id: 2, host: '127.0.0.1', port: 5200, paxos_port: 5200, site: '' },
  ]);
  t.deepEqual(leaders, [1, 2]);
  t.is(numbered, undefined);
});
