/** The program test_get_main: fetches from one queue as a consumer would, and shows what came. */
import { parseArgs } from 'node:util';
import { loadGlobalConfig, type TopicFiles } from '../../config/global_config.js';
import { PhxError } from '../../errors.js';
import { RetCode, retCodeName } from '../../protocol/ret_code.js';
import { RpcClient } from '../../rpc/client/client.js';
import { MasterClient } from '../../rpc/client/master_client.js';
import { StoreClient } from '../../store_client/store_client.js';
import { GLOBAL_CONFIG_PATH } from '../defaults.js';

const USAGE = `test_get_main: fetches from one queue again and again, and prints what comes

usage: test_get_main [-f FILE] -t TOPIC -s STORE -q QUEUE -c GROUP [-r] [--count N]

It ACKNOWLEDGES: each Get acknowledges what the one before it printed, so that nobody else of that consumer group gets it. With -r it
does not; bin/store_tool_main peek shows items without acknowledging, too.

  -f, --config FILE   global configuration (default ${GLOBAL_CONFIG_PATH})
  -t TOPIC            id of the topic, or its name
  -s STORE            id of the store
  -q QUEUE            id of the queue
  -c GROUP            id of the consumer group
  -r                  random: read without moving cursors, from what the group acknowledged on
  --count N           end after N Gets (default: at Ctrl-C, or with the first negative return code)
  --help              this text

Prints a line for each Get and each item. A Get a second. Exit status: 0; 1 after a negative return code; 2 wrong usage.
`;

const LIMIT = 100;
const PAUSE_MS = 1_000;
const CURSOR_NONE = 0xffff_ffff_ffff_ffffn;

interface Settings {
  readonly files: TopicFiles;
  readonly store_id: number;
  readonly queue_id: number;
  readonly consumer_group_id: number;
  readonly random: boolean;
  readonly gets_max: number;
}

/** Runs the program with its command-line arguments; sets the exit code. */
export async function main(argv: readonly string[]): Promise<void> {
  let settings: Settings | 'usage';
  try {
    settings = parse(argv);
  } catch (error) {
    const text = error instanceof PhxError || error instanceof TypeError ? error.message : String(error);
    process.stderr.write(`test_get_main: ${text} (see test_get_main --help)\n`);
    process.exitCode = 2;
    return;
  }
  if (settings === 'usage') process.stdout.write(USAGE);
  else process.exitCode = (await run(settings)) < 0 ? 1 : 0;
}

function parse(argv: readonly string[]): Settings | 'usage' {
  const { values } = parseArgs({
    args: [...argv],
    options: {
      config: { type: 'string', short: 'f', default: GLOBAL_CONFIG_PATH },
      topic: { type: 'string', short: 't' },
      store: { type: 'string', short: 's' },
      queue: { type: 'string', short: 'q' },
      group: { type: 'string', short: 'c' },
      random: { type: 'boolean', short: 'r', default: false },
      count: { type: 'string' },
      help: { type: 'boolean', short: 'h', default: false },
    },
  });
  if (values.help || argv.length === 0) return 'usage';
  const config = loadGlobalConfig(values.config, { onWarning: (line) => process.stderr.write(`warning: ${line}\n`) });
  const { topic } = values;
  const files = config.topics.find(({ info }) => topic === info.topic_name || topic === String(info.topic_id));
  if (files === undefined) throw new PhxError('CONFIG', `${config.file} has no topic ${topic ?? ''}: name it with -t`);
  const store_id = numberOf(values.store, '-s');
  if (!files.stores.some((store) => store.store_id === store_id)) {
    throw new PhxError('CONFIG', `topic ${files.info.topic_name} has no store ${store_id}`);
  }
  return {
    files,
    store_id,
    random: values.random,
    queue_id: numberOf(values.queue, '-q'),
    consumer_group_id: numberOf(values.group, '-c'),
    gets_max: values.count === undefined ? Number.POSITIVE_INFINITY : numberOf(values.count, '--count'),
  };
}

function numberOf(text: string | undefined, option: string): number {
  if (text === undefined || !/^\d{1,9}$/.test(text)) throw new PhxError('CONFIG', `${option} takes a number`);
  return Number(text);
}

/** Gets until it is enough; resolves to the last return code. */
async function run({ files, store_id, queue_id, consumer_group_id, random, gets_max }: Settings): Promise<number> {
  const { topic_id } = files.info;
  const addrs = files.stores.find((store) => store.store_id === store_id)?.addrs ?? [];
  // The first failure ends this tool, so the adaptive timeout would get no second try.
  const client = new RpcClient({ connect_timeout_ms: 1_000 });
  const store = new StoreClient(new MasterClient(client));
  const stop = new AbortController();
  process.once('SIGINT', () => stop.abort());
  process.once('SIGTERM', () => stop.abort());
  let prev_cursor_id = CURSOR_NONE;
  let next_cursor_id = CURSOR_NONE;
  let ret: number = RetCode.OK;
  for (let gets = 0; gets < gets_max && ret >= 0 && !stop.signal.aborted; gets += 1) {
    if (gets > 0) await rest(stop.signal);
    if (stop.signal.aborted) break;
    const outcome = await store.get(
      { topic_id, store_id, queue_id, addrs },
      {
        topic_id,
        store_id,
        queue_id,
        consumer_group_id,
        limit: LIMIT,
        random,
        prev_cursor_id,
        next_cursor_id,
      },
      stop.signal,
    );
    if (stop.signal.aborted) break;
    ret = outcome.ret;
    const { response } = outcome;
    const size = response?.items.length ?? 0;
    prev_cursor_id = response?.prev_cursor_id ?? prev_cursor_id;
    next_cursor_id = response?.next_cursor_id ?? next_cursor_id;
    process.stdout.write(
      `ret ${ret} ${retCodeName(ret)} items ${size} prev_cursor_id ${prev_cursor_id} next_cursor_id ${next_cursor_id}\n`,
    );
    for (const { cursor_id, pub_id, count, buffer, meta } of response?.items ?? []) {
      const keys = `handle_id ${meta?.handle_id ?? 0} uin ${meta?.uin ?? 0n} pub_id ${pub_id} count ${count}`;
      process.stdout.write(`  cursor_id ${cursor_id} ${keys} ${JSON.stringify(Buffer.from(buffer).toString())}\n`);
    }
    // The next Get says so.
    if (!random) prev_cursor_id = next_cursor_id;
  }
  await client.close();
  return ret;
}

function rest(signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const timer = setTimeout(done, PAUSE_MS);
    function done(): void {
      clearTimeout(timer);
      signal.removeEventListener('abort', done);
      resolve();
    }
    signal.addEventListener('abort', done);
  });
}
