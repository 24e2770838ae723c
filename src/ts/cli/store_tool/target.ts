/** Which store of which topic a function is about, and calls to its replicas. */
import { type ParseArgsConfig, parseArgs } from 'node:util';
import { loadGlobalConfig, type StoreConfig, type TopicFiles } from '../../config/global_config.js';
import { PhxError } from '../../errors.js';
import type { Addr } from '../../protocol/messages.js';
import { RpcClient } from '../../rpc/client/client.js';
import { GLOBAL_CONFIG_PATH } from '../defaults.js';
import { type ToolOutput, UsageError } from './tool.js';
import { refusalText, watchedCall } from './watched_call.js';

/** The options of all functions, and how `--help` tells of them. */
export const target_options = {
  config: { type: 'string', short: 'f', default: GLOBAL_CONFIG_PATH },
  topic: { type: 'string' },
  store: { type: 'string' },
  json: { type: 'boolean', default: false },
  help: { type: 'boolean', short: 'h', default: false },
} as const;

/** The common options of a function that prints only text. */
export const TEXT_TARGET_USAGE = `  -f, --config FILE   global configuration (default ${GLOBAL_CONFIG_PATH})
  --topic NAME        needed where there are several topics
  --store ID          needed where the topic has several stores`;

export const TARGET_USAGE = `${TEXT_TARGET_USAGE}
  --json              one JSON document in place of text`;

export interface TargetValues {
  readonly config: string;
  readonly topic?: string | undefined;
  readonly store?: string | undefined;
}

/** The answer of a replica, or the reason why there is none. `result` is the return code if the replica refused. */
export type Reply =
  | { readonly addr: Addr; readonly body: Uint8Array }
  | { readonly addr: Addr; readonly body: null; readonly reason: string; readonly result?: number };

/** A store and the connections to it. Whoever opens it closes it. */
export class Target {
  readonly files: TopicFiles;
  readonly store: StoreConfig;
  readonly client = new RpcClient({ connect_timeout_ms: 1_000 });

  private constructor(files: TopicFiles, store: StoreConfig) {
    this.files = files;
    this.store = store;
  }

  /** Throws UsageError, PhxError CONFIG. */
  static open({ config, topic, store }: TargetValues, { printError }: ToolOutput): Target {
    const global = loadGlobalConfig(config, { onWarning: (line) => printError(`warning: ${line}`) });
    const names = global.topics.map(({ info }) => info.topic_name);
    const files = only(
      global.topics.filter(({ info }) => topic === undefined || info.topic_name === topic),
      `--topic: ${config} has ${names.join(', ')}`,
    );
    const ids = files.stores.map(({ store_id }) => store_id);
    const found = only(
      files.stores.filter(({ store_id }) => store === undefined || String(store_id) === store),
      `--store: topic ${files.info.topic_name} has ${ids.join(', ')}`,
    );
    return new Target(files, found);
  }

  /** Asks all replicas at once. */
  callAll(method: string, body: Uint8Array, timeout_ms: number): Promise<Reply[]> {
    return Promise.all(this.store.addrs.map((addr) => this.call(addr, method, body, timeout_ms)));
  }

  /** Asks one replica. */
  async call(addr: Addr, method: string, body: Uint8Array, timeout_ms: number): Promise<Reply> {
    try {
      const reply = await watchedCall(this.client, addr, method, body, timeout_ms);
      if (reply.result === 0) return { addr, body: reply.body };
      return { addr, body: null, reason: refusalText(reply.result), result: reply.result };
    } catch (error) {
      if (!(error instanceof PhxError)) throw error;
      return { addr, body: null, reason: error.message };
    }
  }

  close(): Promise<void> {
    return this.client.close();
  }
}

/** As `parseArgs` of node:util. Throws UsageError for what it does not know. */
export function parsedArguments<Options extends NonNullable<ParseArgsConfig['options']>>(
  args: readonly string[],
  options: Options,
): ReturnType<typeof parseArgs<{ args: string[]; options: Options; allowPositionals: true }>> {
  try {
    return parseArgs({ args: [...args], options, allowPositionals: true });
  } catch (cause) {
    if (!(cause instanceof TypeError)) throw cause;
    // The first sentence says what is wrong.
    throw new UsageError(cause.message.split(/\.\s|\n/)[0] ?? cause.message);
  }
}

function only<T>(candidates: readonly T[], what: string): T {
  const [first, second] = candidates;
  if (first === undefined || second !== undefined) throw new UsageError(`name one with ${what}`);
  return first;
}
