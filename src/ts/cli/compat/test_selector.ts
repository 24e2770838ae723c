/** The program test_selector_main: says which store a key goes to, and where its retries go. */
import { parseArgs } from 'node:util';
import { loadGlobalConfig, type StoreConfig } from '../../config/global_config.js';
import { servesPub } from '../../config/serves_pub.js';
import { PhxError } from '../../errors.js';
import { RetCode } from '../../protocol/ret_code.js';
import { StoreRing, storeKey } from '../../protocol/ring.js';
import { GLOBAL_CONFIG_PATH } from '../defaults.js';

const USAGE = `test_selector_main: says which store a key goes to, in three attempts one after the other

usage: test_selector_main [-f FILE] -t TOPIC_ID -p PUB_ID -u UIN [-r]

  -f, --config FILE   global configuration (default ${GLOBAL_CONFIG_PATH})
  -t, --topic ID      topic
  -p, --pub ID        pub: only stores that serve it are asked
  -u, --uin KEY       key, from 0 to 2^64-1
  -r, --retry         retries go to other stores, as with producer_retry_switch_store 1
  --help              this text

Prints a line for each attempt: return code and store.
`;

const ATTEMPTS = 3;
const UINT64_MAX = 0xffff_ffff_ffff_ffffn;

interface Asked {
  readonly config: string;
  readonly topic_id: number;
  readonly pub_id: number;
  readonly uin: bigint;
  readonly switches: boolean;
}

/** Runs the program with its command-line arguments; sets the exit code. */
export async function main(argv: readonly string[]): Promise<void> {
  try {
    const asked = parse(argv);
    process.stdout.write(asked === null ? USAGE : attempts(asked).join(''));
  } catch (error) {
    const text = error instanceof PhxError || error instanceof TypeError ? error.message : String(error);
    process.stderr.write(`test_selector_main: ${text}\n`);
    process.exitCode = 1;
  }
}

function parse(argv: readonly string[]): Asked | null {
  const { values } = parseArgs({
    args: [...argv],
    options: {
      config: { type: 'string', short: 'f', default: GLOBAL_CONFIG_PATH },
      topic: { type: 'string', short: 't' },
      pub: { type: 'string', short: 'p' },
      uin: { type: 'string', short: 'u' },
      retry: { type: 'boolean', short: 'r', default: false },
      help: { type: 'boolean', short: 'h', default: false },
    },
  });
  if (values.help) return null;
  const uin = wholeNumber('-u', values.uin);
  if (uin > UINT64_MAX) throw new TypeError('-u: above 2^64-1');
  const [topic_id, pub_id] = [Number(wholeNumber('-t', values.topic)), Number(wholeNumber('-p', values.pub))];
  return { config: values.config, topic_id, pub_id, uin, switches: values.retry };
}

function wholeNumber(name: string, text: string | undefined): bigint {
  if (text === undefined || !/^\d+$/.test(text)) throw new TypeError(`${name}: a whole number is needed`);
  return BigInt(text);
}

function attempts({ config, topic_id, pub_id, uin, switches }: Asked): string[] {
  const onWarning = (line: string): void => void process.stderr.write(`warning: ${line}\n`);
  const files = loadGlobalConfig(config, { onWarning }).topicById(topic_id);
  if (files === undefined) throw new PhxError('CONFIG', `${config} has no topic ${topic_id}`);
  if (files.topic.pub(pub_id) === undefined) throw new PhxError('CONFIG', `topic ${topic_id} has no pub ${pub_id}`);
  const ring = new StoreRing(files.stores.filter((store) => servesPub(store, pub_id)));
  const tried = new Set<StoreConfig>();
  return Array.from({ length: ATTEMPTS }, (_, attempt) => {
    const store = ring.select(storeKey(topic_id, uin, switches ? attempt : null), switches ? tried : new Set());
    if (store === undefined) return `${RetCode.RANGE_STORE} -1\n`;
    tried.add(store);
    return `${RetCode.OK} ${store.store_id}\n`;
  });
}
