import test from 'ava';
import { runRoute } from '../../../src/ts/gateway/api/dispatch.js';
import { VALUE_BYTES } from '../../../src/ts/gateway/api/encodings/json_body.js';

const BODY = Buffer.from('[1,2,3,4]');

/** Runs a request until its body would be parsed, and lists the calls with which it has asked for memory. */
async function chargesOf(right: string, decoded?: object): Promise<string[]> {
  const charges: string[] = [];
  const ignore = () => undefined;
  const context = { traffic: { checkOpen: ignore, checkCapacity: ignore }, guard: { authenticate: ignore } };
  const exchange = {
    readBody: () => BODY,
    payloads: decoded && { call: { decode: () => decoded } },
    countBody: (bytes: number) => void charges.push(`count ${bytes / VALUE_BYTES}`),
    waitToSend: (bytes: number) => void charges.push(`wait ${(bytes - BODY.length) / VALUE_BYTES}`),
  };
  const request = { headers: {}, socket: { destroyed: true } };
  await runRoute(context as never, { access: { right } } as never, request as never, exchange as never, {}).catch(
    ignore,
  );
  return charges;
}

test('the values of a body count as memory, except those of a send in JSON, which waits unparsed', async (t) => {
  t.deepEqual(await chargesOf('receive'), ['count 3']);
  t.deepEqual(await chargesOf('send', { value: [], count: 3 }), ['count 3', 'wait 3']);
  t.deepEqual(await chargesOf('send'), ['wait 3']);
});
