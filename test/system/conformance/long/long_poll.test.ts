/** Tests long polls (field 1000) over raw HTTP while the master shuts down. */
import test from 'ava';
import { decode } from '../../../../src/ts/protocol/messages.js';
import { RetCode } from '../../../../src/ts/protocol/ret_code.js';
import { startWaiting, store } from '../long_poll_setup.js';

/** Returns the client ports of the followers. */
function followerPorts(master: number): number[] {
  return [0, 1, 2].filter((replica) => replica !== master).map((replica) => store.cluster.storeAddress(replica).port);
}

test.serial('wait_ms: a master that shuts down redirects its waiting Gets', async (t) => {
  const master = await store.cluster.master();
  const { answer } = await startWaiting(t, store.freshQueue());
  const stopped = store.cluster.stores[master]?.stop();
  const { result, body } = await answer;
  const port = decode('AddResponse', body).redirect_addr?.port;
  if (result === RetCode.NOT_MASTER) t.true(followerPorts(master).includes(port ?? 0));
  else t.is(result, RetCode.NO_MASTER, 'the replica has transferred leadership, but does not know the new master yet');
  await stopped;
  store.cluster.stores[master]?.start();
  await store.cluster.storeReady(master);
});
