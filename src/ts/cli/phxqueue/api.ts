/** Calls the public HTTP API for the client commands. */
import { readFileSync } from 'node:fs';
import type { ClientOptions } from './command.js';

/** The parts of a request besides its method and path. */
export interface ApiRequest {
  /** Sent as JSON. */
  readonly body?: unknown;
  /** Undefined values are left out. */
  readonly query?: Readonly<Record<string, string | number | undefined>>;
  readonly signal?: AbortSignal;
}

/** A connection to the HTTP API. */
export interface Api {
  /** Resolves to the JSON reply. Rejects with an error whose message tells the user what to do. */
  request<T>(method: 'GET' | 'POST' | 'PUT' | 'PATCH' | 'DELETE', path: string, request?: ApiRequest): Promise<T>;
}

/** Runs `work` with a connection to the server that the options name. */
export async function withApi<T>(options: ClientOptions, work: (api: Api) => Promise<T>): Promise<T> {
  const api_key = options.apiKeyFile === undefined ? options.apiKey : readFileSync(options.apiKeyFile, 'utf8').trim();
  return work({
    async request(method, path, { body, query = {}, signal } = {}) {
      const url = new URL(path, options.url);
      for (const [name, value] of Object.entries(query))
        if (value !== undefined) url.searchParams.set(name, `${value}`);
      const headers = {
        ...(api_key === undefined ? {} : { authorization: `Bearer ${api_key}` }),
        ...(body === undefined ? {} : { 'content-type': 'application/json' }),
      };
      const reply = await fetch(url, { method, headers, body: JSON.stringify(body) ?? null, signal: signal ?? null });
      const value = JSON.parse((await reply.text()) || 'null');
      if (!reply.ok) throw Object.assign(new Error(value.detail), { code: value.code });
      return value;
    },
  });
}
