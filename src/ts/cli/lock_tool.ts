/** The program lock_tool_main: one call of the lock servers, at whoever leads the key. */
import { parseArgs } from 'node:util';
import { loadClientConf } from '../config/client_conf.js';
import { PhxError } from '../errors.js';
import { type Addr, decode, encode, type MessageName } from '../protocol/messages.js';
import { RetCode, retCodeName } from '../protocol/ret_code.js';
import { RpcClient } from '../rpc/client/client.js';
import { MasterClient } from '../rpc/client/master_client.js';
import { describeUpgrade, type UpgradeOptions, upgrade } from './upgrade.js';

const ALL_ONES = '18446744073709551615';

const USAGE = `lock_tool_main: calls a function of the lock servers, and goes to the one that leads the key

usage: lock_tool_main -c FILE -f FUNCTION [options]

  PHXEcho       -s TEXT
  GetString     -t TOPIC -l LOCK -k KEY
  SetString     -t TOPIC -l LOCK -k KEY -s VALUE [-r VERSION] [-T LEASE]
  DeleteString  -t TOPIC -l LOCK -k KEY [-r VERSION]
  GetLockInfo   -t TOPIC -l LOCK -k KEY
  AcquireLock   -t TOPIC -l LOCK -k KEY -s CLIENT [-r VERSION] [-T LEASE]
  Upgrade       -t TOPIC -l LOCK [--level N] [--dry-run]

  -c FILE       addresses of the servers, for example etc/lock_client.conf
  -t, -l        topic id and lock id
  -r VERSION    version that the key must have; default 2^64-1, which is any (of AcquireLock: none)
  -T LEASE      milliseconds; default 2^64-1, which is for ever; 0 deletes or releases
  --level N     the feature level to reach; default: the highest that every server supports
  --dry-run     Upgrade checks the servers, but changes nothing
  --help        this text

Upgrade raises the feature level after every server runs the new release. It cannot be undone; see docs/upgrades.md.
`;

interface Arguments {
  readonly key: string;
  readonly text: string;
  readonly topic_id: number;
  readonly lock_id: number;
  readonly version: bigint;
  readonly lease_ms: bigint;
}

/** One function: its request, and how its reply is read. */
interface Tool {
  readonly response: MessageName;
  readonly writes: boolean;
  readonly encode: (args: Arguments, master_addr: Addr) => Uint8Array;
}

const TOOLS: ReadonlyMap<string, Tool> = new Map<string, Tool>([
  ['PHXEcho', { response: 'StringValue', writes: false, encode: ({ text }) => encode('StringValue', { value: text }) }],
  [
    'GetString',
    {
      response: 'GetStringResponse',
      writes: false,
      encode: ({ key, ...args }, addr) => encode('GetStringRequest', { ...headOf(args, addr), key }),
    },
  ],
  [
    'GetLockInfo',
    {
      response: 'GetLockInfoResponse',
      writes: false,
      encode: ({ key, ...args }, addr) => encode('GetLockInfoRequest', { ...headOf(args, addr), lock_key: key }),
    },
  ],
  [
    'SetString',
    {
      response: 'SetStringResponse',
      writes: true,
      encode: ({ key, version, text, lease_ms, ...args }, addr) => {
        const string_info = { key, version, value: Buffer.from(text), lease_time_ms: lease_ms };
        return encode('SetStringRequest', { ...headOf(args, addr), string_info });
      },
    },
  ],
  [
    'DeleteString',
    {
      response: 'DeleteStringResponse',
      writes: true,
      encode: ({ key, version, ...args }, addr) =>
        encode('DeleteStringRequest', { ...headOf(args, addr), string_key_info: { key, version } }),
    },
  ],
  [
    'AcquireLock',
    {
      response: 'AcquireLockResponse',
      writes: true,
      encode: ({ key, version, text, lease_ms, ...args }, addr) => {
        const lock_info = { lock_key: key, version, client_id: text, lease_time_ms: lease_ms };
        return encode('AcquireLockRequest', { ...headOf(args, addr), lock_info });
      },
    },
  ],
]);

/** Runs the program with its command-line arguments; sets the exit code. */
export async function main(argv: readonly string[]): Promise<void> {
  try {
    await run(argv);
  } catch (error) {
    const text = error instanceof PhxError || error instanceof TypeError ? error.message : String(error);
    process.stderr.write(`lock_tool_main: ${text}\n`);
    process.exitCode = 1;
  }
}

async function run(argv: readonly string[]): Promise<void> {
  const { values } = parseArgs({
    args: [...argv],
    options: {
      conf: { type: 'string', short: 'c' },
      function: { type: 'string', short: 'f', default: '' },
      topic: { type: 'string', short: 't', default: '0' },
      lock: { type: 'string', short: 'l', default: '0' },
      key: { type: 'string', short: 'k', default: '' },
      version: { type: 'string', short: 'r', default: ALL_ONES },
      text: { type: 'string', short: 's', default: '' },
      lease: { type: 'string', short: 'T', default: ALL_ONES },
      level: { type: 'string' },
      'dry-run': { type: 'boolean', default: false },
      help: { type: 'boolean', short: 'h', default: false },
    },
  });
  if (values.help) {
    process.stdout.write(USAGE);
    return;
  }
  const topic_id = Number(u64('-t', values.topic));
  const lock_id = Number(u64('-l', values.lock));
  if (values.function === 'Upgrade' && values.conf !== undefined) {
    const level = values.level === undefined ? null : Number(u64('--level', values.level));
    await raiseLevel(values.conf, { cluster: { topic_id, id: lock_id }, level, dry_run: values['dry-run'] });
    return;
  }
  // A write must not be carried out when its caller expects a dry run.
  if (values['dry-run'] || values.level !== undefined) {
    throw new PhxError('CONFIG', '--level and --dry-run need -c FILE and -f Upgrade');
  }
  const tool = TOOLS.get(values.function);
  if (tool === undefined || values.conf === undefined) {
    throw new PhxError(
      'CONFIG',
      `-c FILE and -f, one of ${[...TOOLS.keys(), 'Upgrade'].join(', ')}, are needed (see --help)`,
    );
  }
  const { key, text } = values;
  const numbers = { version: u64('-r', values.version), lease_ms: u64('-T', values.lease) };
  const args = { key, text, topic_id, lock_id, ...numbers };
  await call(values.function, tool, args, values.conf);
}

async function raiseLevel(
  conf_path: string,
  options: Pick<UpgradeOptions, 'cluster' | 'level' | 'dry_run'>,
): Promise<void> {
  const { servers, connect_timeout_ms } = loadClientConf(conf_path);
  const client = new RpcClient({ connect_timeout_ms });
  try {
    const result = await upgrade({ client, service: 'lock', addresses: servers, ...options });
    const failed = result.reasons.length > 0;
    (failed ? process.stderr : process.stdout).write(`${describeUpgrade(result).join('\n')}\n`);
    if (failed) process.exitCode = 1;
  } finally {
    await client.close();
  }
}

async function call(method: string, tool: Tool, args: Arguments, conf_path: string): Promise<void> {
  const onWarning = (line: string): void => void process.stderr.write(`warning: ${line}\n`);
  const { servers, connect_timeout_ms, socket_timeout_ms } = loadClientConf(conf_path, { onWarning });
  const client = new RpcClient({ connect_timeout_ms, socket_timeout_ms });
  try {
    const { result, body } = await new MasterClient(client).call({
      route: args.key,
      service: 'lock',
      method,
      idempotent: !tool.writes,
      candidates: servers.map((server) => ({ ...server, paxos_port: 0 })),
      encodeFor: (target) => tool.encode(args, target),
      redirectOf: (reply) => decode('AcquireLockResponse', reply).redirect_addr ?? null,
    });
    process.stdout.write(`${method} return ${result}\n${dump(decode(tool.response, body))}\n`);
    if (result === RetCode.OK) return;
    process.stderr.write(`${retCodeName(result)}\n`);
    process.exitCode = 1;
  } finally {
    await client.close();
  }
}

function headOf({ topic_id, lock_id }: Pick<Arguments, 'topic_id' | 'lock_id'>, { ip, port, paxos_port }: Addr) {
  return { topic_id, lock_id, master_addr: { ip, port, paxos_port } };
}

function u64(option: string, text: string): bigint {
  const value = /^\d{1,20}$/.test(text) ? BigInt(text) : -1n;
  if (value >= 0n && value <= BigInt(ALL_ONES)) return value;
  throw new PhxError('CONFIG', `${option} ${text}: must be a number from 0 to 2^64-1`);
}

/** A message as JSON; bytes as text, numbers of 64 bits in quotes. */
function dump(message: object): string {
  return JSON.stringify(
    message,
    (_, value: unknown) => {
      if (typeof value === 'bigint') return String(value);
      return value instanceof Uint8Array ? Buffer.from(value).toString() : value;
    },
    2,
  );
}
