/** Helpers for the tests of the HTTP API. */
import type { GatewayPlugin } from '../../../src/ts/gateway/gateway.js';
import type { Api, ApiReply } from '../fixture.js';

/** Logs an error, which fails the test, for each successful JSON reply that does not fit the schema of its route. */
export const checkReplies: GatewayPlugin = (app, { logger }) => {
  app.addHook('onSend', async (request, reply, payload) => {
    const { route } = request.routeOptions.config;
    if (route === undefined || reply.statusCode >= 400 || route.reply_type !== undefined) return;
    const schema = route.replies[reply.statusCode];
    if (schema === null) return;
    const check = request.compileValidationSchema((schema ?? { not: {} }) as never);
    if (check(JSON.parse(String(payload)))) return;
    logger.error({ route: route.name, errors: JSON.stringify(check.errors) }, 'a reply does not fit its schema');
  });
};

/** Creates a queue, and returns functions that call its routes. */
export async function openQueue(api: Api, settings: object = {}) {
  const name = await api.newQueue(settings);
  const path = `/v1/queues/${name}`;
  const call: Api['call'] = (method, suffix, ...rest) => api.call(method, path + suffix, ...rest);
  /** Resolves to the body of a reply with status 200. */
  const ok = async (method: string, suffix: string, json?: object): Promise<ApiReply['body']> => {
    const { status, body } = await call(method, suffix, json);
    if (status !== 200) throw new Error(`${method} ${suffix} answered ${status}: ${JSON.stringify(body)}`);
    return body;
  };
  return {
    name,
    path,
    call,
    get: (suffix = '') => ok('GET', suffix),
    post: (suffix: string, json?: object) => ok('POST', suffix, json),
    /** Sends messages or bodies, and resolves to their ids. */
    async send(...list: (string | object)[]): Promise<string[]> {
      const messages = list.map((each) => (typeof each === 'string' ? { body: each } : each));
      return pluck((await ok('POST', '/messages', { messages })).results, 'id');
    },
    receive: async (json: object = {}) => (await ok('POST', '/receive', { max: 1_000, ...json })).messages,
  };
}

/** Returns one field of each object. */
export function pluck(objects: readonly Record<string, string>[], field: string): string[] {
  return objects.map((each) => each[field] ?? '');
}

/** The text of a POST request. `length` is the size that it declares. */
export function postText(path: string, body: string, length = Buffer.byteLength(body)): string {
  return `POST ${path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: ${length}\r\n\r\n${body}`;
}
