/** A receiver of pushed requests on loopback. */
import { once } from 'node:events';
import { createServer, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { buffer } from 'node:stream/consumers';
import type { ExecutionContext } from 'ava';
import { Webhook } from 'standardwebhooks';
import { until } from '../../support/waiting.js';

/** A request that has arrived in full. */
export interface Pushed {
  readonly url: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly bytes: Buffer;
  readonly text: string;
}

/** Returns the status of the reply, or undefined if it answers by itself or never. */
export type Answer = (request: Pushed, response: ServerResponse) => number | undefined;

/** Starts a receiver that records its requests, and stops after the test. */
export async function startReceiver(t: ExecutionContext, answer: Answer = () => 204, host = '127.0.0.1') {
  const requests: Pushed[] = [];
  const server = createServer(async (incoming, response) => {
    const bytes = await buffer(incoming).catch(() => null);
    if (bytes === null) return;
    const headers = incoming.headers as Record<string, string>;
    const request = { url: incoming.url ?? '', headers, bytes, text: bytes.toString() };
    requests.push(request);
    const status = answer(request, response);
    if (status !== undefined) response.writeHead(status).end();
  });
  const listen = (port: number): Promise<unknown> => once(server.listen(port, host), 'listening');
  const stop = (): void => server.close().closeAllConnections();
  t.teardown(stop);
  await listen(0);
  const { port } = server.address() as AddressInfo;

  /** Resolves to the request with this number, counted from 1. */
  async function request(number: number): Promise<Pushed> {
    await until(`request ${number} has arrived`, () => requests.length >= number);
    return requests[number - 1] as Pushed;
  }

  return { url: `http://${host}:${port}/hook`, requests, request, stop, restart: () => listen(port) };
}

/** Whether the `standardwebhooks` package accepts a request with a JSON body under a secret. */
export function isSignedWith(secret: string | undefined, { text, headers }: Pushed): boolean {
  try {
    new Webhook(secret ?? '').verify(text, headers);
    return true;
  } catch {
    return false;
  }
}
