import { once } from 'node:events';
import { type AddressInfo, connect, createServer } from 'node:net';
import test from 'ava';
import { ProtocolDetector } from '../../../src/ts/common/net/protocol_detector.js';
import { TEST_TIMEOUT_MS } from '../../support/waiting.js';

test('a client that has left before its connection is read gets no TLS handshake', async (t) => {
  let handshakes = 0;
  const credentials = {
    get current() {
      handshakes += 1;
      return { pem: {} };
    },
  };
  const detector = new ProtocolDetector({
    credentials: credentials as never,
    is_mutual: false,
    protocols: [],
    timeout_ms: TEST_TIMEOUT_MS,
    onPlain: () => t.fail(),
    onSecure: () => t.fail(),
  });
  const server = createServer({ pauseOnConnect: true }).listen(0, '127.0.0.1');
  t.teardown(() => void server.close());
  await once(server, 'listening');
  const client = connect((server.address() as AddressInfo).port, '127.0.0.1').end(Uint8Array.of(0x16, 3, 1));
  t.teardown(() => void client.destroy());
  const [[socket]] = await Promise.all([once(server, 'connection'), once(client, 'finish')]);
  detector.accept(socket);
  await once(socket.resume(), 'close');
  t.is(handshakes, 0);
});
