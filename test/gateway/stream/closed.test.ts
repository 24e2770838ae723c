/** No budget counts a stream that has ended, so nothing may keep its buffers in memory. */
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import type { Socket } from 'node:net';
import { setImmediate as nextTurn } from 'node:timers/promises';
import test from 'ava';
import { collect } from '../../support/collector.js';
import { shareGateway } from '../fixture.js';
import { openStream } from './fixture.js';

const api = shareGateway();

for (const [ending, end] of [
  ['its client hangs up', (socket) => socket.terminate()],
  ['the gateway closes it', (socket) => socket.send('a text frame')],
] satisfies [string, (socket: Awaited<ReturnType<typeof openStream>>['socket']) => void][]) {
  test.serial(`a stream is garbage as soon as ${ending}`, async (t) => {
    const accepted: { socket: WeakRef<Socket>; closed: Promise<unknown> }[] = [];
    const onSocket = (event: unknown): void => {
      const { socket } = event as { socket: Socket };
      if (api.url.endsWith(`:${socket.localPort}`))
        accepted.push({ socket: new WeakRef(socket), closed: once(socket, 'close') });
    };
    subscribe('net.server.socket', onSocket);
    const stream = await openStream(t, api.url).finally(() => unsubscribe('net.server.socket', onSocket));
    end(stream.socket);
    await accepted[0]?.closed;
    // Many collections would take long enough for a forgotten timer to fire.
    for (let turn = 0; turn < 4; turn += 1) await nextTurn();
    collect();
    t.deepEqual(
      accepted.map(({ socket }) => socket.deref() === undefined),
      [true],
    );
  });
}
