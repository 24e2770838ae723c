/** Floods the sign-in routes of a gateway on loopback, while a person signs in and renews. */
import { once } from 'node:events';
import { Agent, type IncomingMessage, request } from 'node:http';
import { text } from 'node:stream/consumers';
import { setTimeout as delay } from 'node:timers/promises';
import test from 'ava';
import { PROVIDER_CALLS_PER_S, WAITING_MAX } from '../../../../src/ts/gateway/sign_in/fair_queue.js';
import { until } from '../../../support/waiting.js';
import { startWithProvider } from '../fixture.js';

const CALLS_MAX = 100_000;
const PROXY = '127.0.0.4';

/** Where a call comes from. `forwarded_for` is the header as it reaches the gateway. */
interface Origin {
  readonly address: string;
  readonly forwarded_for?: string;
}

const invented = (number: number): string => `198.51.100.${number % 256}`;

const CASES: Record<string, { readonly flood: (number: number) => Origin; readonly person: Origin }> = {
  'another address, which invents X-Forwarded-For': {
    flood: (number) => ({ address: '127.0.0.2', forwarded_for: invented(number) }),
    person: { address: '127.0.0.3' },
  },
  'twenty addresses': {
    flood: (number) => ({ address: `127.0.1.${1 + (number % 20)}` }),
    person: { address: '127.0.0.3' },
  },
  'another client of the same proxy': {
    flood: (number) => ({ address: PROXY, forwarded_for: `${invented(number)}, 192.0.2.1` }),
    person: { address: PROXY, forwarded_for: '192.0.2.2' },
  },
};

for (const [title, { flood, person }] of Object.entries(CASES)) {
  // Other systems have only one address on loopback.
  (process.platform === 'linux' ? test.serial : test.serial.skip)(
    `a flood from ${title} blocks no sign-in or renewal`,
    async (t) => {
      const { api, provider } = await startWithProvider(t);
      const agent = new Agent({ keepAlive: true });
      t.teardown(() => agent.destroy());

      async function post({ address, forwarded_for }: Origin, path: string, body: object, token?: string) {
        const headers = {
          'content-type': 'application/json',
          ...(forwarded_for && { 'x-forwarded-for': forwarded_for }),
          ...(token && { authorization: `Bearer ${token}` }),
        };
        const options = { method: 'POST', agent, localAddress: address, headers };
        const sent = request(`${api.gateway.url}/sign-in/${path}`, options).end(JSON.stringify(body));
        const [response] = (await once(sent, 'response')) as [IncomingMessage];
        return { status: response.statusCode, body: JSON.parse(await text(response)) };
      }
      async function succeeds(...args: Parameters<typeof post>) {
        const { status, body } = await post(...args);
        t.is(status, 200, JSON.stringify(body));
        return body;
      }

      const redirect_uri = `${api.gateway.url}/`;
      const own = await succeeds(flood(0), 'code', { redirect_uri });
      const callback_url = (await provider.visit(own.url, 'bob')).replace('code=', 'code=x');
      const steps = [
        ['code/token', { callback_url, verifier: own.verifier }],
        ['device', {}],
        ['device/token', { device_code: 'unknown' }],
        ['renew', { refresh_token: 'unknown' }],
      ] as const;
      const state = { calls: 0, refused: 0, has_ended: false };
      t.teardown(() => {
        state.has_ended = true;
      });
      const [requests, began_ms] = [provider.requests.length, performance.now()];
      const callers = Array.from({ length: 1.5 * WAITING_MAX }, async (_, index) => {
        const [path, body] = steps[index % steps.length] ?? steps[0];
        while (!state.has_ended && state.calls < CALLS_MAX) {
          state.calls += 1;
          if ((await post(flood(index), path, body)).status !== 429) continue;
          state.refused += 1;
          // The flood shares this thread with the gateway and the provider.
          await delay(1_000);
        }
      });
      await until('the flood is over the limit', () => state.refused > 0);

      const { url, verifier } = await succeeds(person, 'code', { redirect_uri });
      let tokens = await succeeds(person, 'code/token', { callback_url: await provider.visit(url, 'ada'), verifier });
      const { url: device_url, device_code } = await succeeds(person, 'device', {});
      await provider.visit(device_url, 'ada');
      await succeeds(person, 'device/token', { device_code });
      // The token sets a renewal apart even from a flood at the person's own address.
      for (let count = 0; count < 5; count += 1) {
        tokens = await succeeds(flood(0), 'renew', { refresh_token: tokens.renewal.refresh_token }, tokens.token);
      }
      t.true(state.calls < CALLS_MAX, 'the flood has lasted');
      state.has_ended = true;
      await Promise.all(callers);

      const asked = provider.requests.slice(requests).filter((path) => ['/token', '/device/auth'].includes(path));
      t.true(asked.length <= PROVIDER_CALLS_PER_S * (1 + (performance.now() - began_ms) / 1_000));
    },
  );
}
