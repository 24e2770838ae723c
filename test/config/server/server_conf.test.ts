import { homedir } from 'node:os';
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import {
  loadConsumerConf,
  loadLockConf,
  loadSchedulerConf,
  loadStoreConf,
  type StoreConf,
} from '../../../src/ts/config/server/server_conf.js';
import { like } from '../../support/like.js';
import { temporaryFolder, writeFiles } from '../files.js';

const minimal = `[Server]
BindIP = 10.0.0.1
Port = 5100
[Store]
Topic = test
DataDirPath = data
PhxQueueGlobalConfigPath = etc/globalconfig.conf
PaxosPort = 5101
`;

function load(t: ExecutionContext, content: string): { conf: StoreConf; warnings: string[] } {
  const base = temporaryFolder(t);
  writeFiles(base, { 'store.conf': content });
  const warnings: string[] = [];
  const conf = loadStoreConf('store.conf', { base, onWarning: (line) => warnings.push(line) });
  return { conf, warnings };
}

test('every sample loads without a warning', (t) => {
  const onWarning = (line: string): void => t.fail(line);
  for (const n of [0, 1, 2]) {
    const store = loadStoreConf(`etc/store_server.${n}.conf`, { onWarning });
    like(t, store, { topic: 'test', groups: 1, data_dir: `./data/store.${n}`, engine: 'auto', unsafe_no_sync: false });
    like(t, store, { paxos_port: 5101 + 100 * n, admin: { ip: '127.0.0.1', port: 5190 + 100 * n } });
    like(t, store.server, {
      bind_ip: '127.0.0.1',
      listen_ip: '127.0.0.1',
      port: 5100 + 100 * n,
      socket_timeout_ms: 120000,
    });
    like(t, store.log, { dir: `./log/store.${n}`, level: 0, json: false });
    t.is(loadStoreConf(`etc/rich/store_server.${n}.conf`, { onWarning }).topic, 'orders');
    const consumer = loadConsumerConf(`etc/consumer_server.${n}.conf`, { onWarning });
    like(t, consumer, { ip: '127.0.0.1', port: 8001 + n, topic: 'test', nproc: 2, shm_key_base: 53460 + n });
    like(t, consumer, { log: { dir: `./log/consumer.${n}`, level: 0 }, admin: { port: 8091 + n } });
    t.is(loadConsumerConf(`etc/rich/consumer_server.${n}.conf`, { onWarning }).topic, 'orders');
    like(t, loadLockConf(`etc/lock_server.${n}.conf`, { onWarning }), { groups: 1, paxos_port: 7101 + 100 * n });
    t.is(loadSchedulerConf(`etc/scheduler_server.${n}.conf`, { onWarning }).server.port, 6100 + 100 * n);
  }
});

test('absent keys take their defaults', (t) => {
  const { conf, warnings } = load(t, minimal);
  t.deepEqual(warnings, []);
  like(t, conf, { groups: 100, engine: 'auto', unsafe_no_sync: false, admin: null, file: 'store.conf' });
  t.deepEqual(conf.log, { dir: 'log', level: 0, json: false, file_bytes_max: 64 * 1024 * 1024, files_max: 10 });
  t.is(conf.server.listen_ip, '10.0.0.1');
});

test('uses the first occurrence of a key, and accepts comments and other line endings', (t) => {
  const content = `\uFEFF# a comment\r\n; another\r\n  # indented\r\n${minimal.replaceAll('\n', '\r\n')}NGroup=7 # seven\r\nNGroup = 8\r\n`;
  const { conf, warnings } = load(t, content);
  t.is(conf.groups, 7);
  t.is(conf.topic, 'test');
  t.deepEqual(warnings, ['store.conf: line 13: NGroup is given twice in [Store]; remove one, line 12 counts']);
});

test('merges repeated sections', (t) => {
  t.is(load(t, `${minimal}[Server]\nListenIP = 0.0.0.0\n`).conf.server.listen_ip, '0.0.0.0');
});

test('warns about malformed lines, keys outside a section, and unknown sections and keys', (t) => {
  const { conf, warnings } = load(t, `Early = 1\n${minimal}NGroup 3\nnonsense\n[Stor]\n[Log]\nLogLevl = 1\n`);
  t.is(conf.groups, 100);
  t.deepEqual(warnings, [
    'store.conf: line 10: "NGroup 3" is not read; write "Key = value", or # for a comment',
    'store.conf: line 11: "nonsense" is not read; write "Key = value", or # for a comment',
    'store.conf: line 1: Early is not in any [Section]; move it into its section',
    'store.conf: Stor: unknown key; did you mean Store?',
    'store.conf: Log.LogLevl: unknown key; did you mean LogLevel?',
  ]);
});

test('reads the keys that the C++ original lacks', (t) => {
  const log = '[Log]\nLogDir = ~/l\nJson = 1\nMaxFileBytes = 5000\nMaxFiles = 2\n';
  const more = `NGroup = 1\nEngine = portable\nUnsafeNoSync = 1\n[Admin]\nPort = 0\n${log}`;
  const { conf } = load(t, minimal + more);
  like(t, conf, { engine: 'portable', unsafe_no_sync: true, admin: { ip: '127.0.0.1', port: 0 } });
  t.deepEqual(conf.log, { dir: join(homedir(), 'l'), level: 0, json: true, file_bytes_max: 5000, files_max: 2 });
});

for (const [what, content, message] of [
  [
    'a missing port',
    minimal.replace('Port = 5100', ''),
    'store.conf: Server.Port: missing; add the port under which the other files list this server',
  ],
  [
    'an empty value',
    minimal.replace('PaxosPort = 5101', 'PaxosPort ='),
    'store.conf: Store.PaxosPort: missing; add the port for the other replicas',
  ],
  [
    'a malformed number',
    minimal.replace('Port = 5100', 'Port = 51x'),
    'store.conf: Server.Port: "51x" is not a whole number; give a number from 1 to 65535',
  ],
  [
    'an unknown engine',
    `${minimal}Engine = fast\n`,
    'store.conf: Store.Engine: "fast" is unknown; give one of auto, native, portable',
  ],
  [
    'zero Paxos groups',
    `${minimal}NGroup = 0\n`,
    'store.conf: Store.NGroup: "0" is out of range; give a number from 1 to 10000',
  ],
  [
    'a port in BindIP',
    minimal.replace('10.0.0.1', 'host:80'),
    'store.conf: Server.BindIP: "host:80" is not an IP address or a host name; ' +
      'give one without a port, such as 10.0.0.1, fd00::1 or store1.example.com',
  ],
  [
    'an admin section without a port',
    `${minimal}[Admin]\n`,
    'store.conf: Admin.Port: missing; add it, 0 takes any free port',
  ],
] as const) {
  test(`refuses ${what} with a one-line error`, (t) => {
    t.throws(() => load(t, content), { code: 'CONFIG', message });
  });
}

test('refuses a consumer file that is missing or names no global configuration', (t) => {
  const base = temporaryFolder(t);
  writeFiles(base, { 'c.conf': { consumer: { ip: '127.0.0.1', port: 8001, topic: 'test' } } });
  t.throws(() => loadConsumerConf('c.conf', { base }), {
    code: 'CONFIG',
    message: 'c.conf: consumer.phxqueue_global_config_path: missing; add the path of the global configuration file',
  });
  t.throws(() => loadConsumerConf('d.conf', { base }), { code: 'CONFIG', message: /^d\.conf: no such file/ });
});

test('a consumer has one worker by default', (t) => {
  const base = temporaryFolder(t);
  const consumer = { ip: '127.0.0.1', port: 8001, topic: 'test', phxqueueGlobalConfigPath: 'g.conf' };
  writeFiles(base, { 'c.conf': { consumer } });
  like(t, loadConsumerConf('c.conf', { base }), { nproc: 1, admin: null, global_config_path: 'g.conf' });
});

test('maps handler modules by handle_id, and uses the first entry of a repeated id', (t) => {
  const base = temporaryFolder(t);
  const handlers = [
    { handle_id: 7, module: 'seven.js' },
    { handle_id: '8', module: 'eight.js' },
    { handle_id: 7, module: 'other.js' },
  ];
  const consumer = { ip: '127.0.0.1', port: 8001, topic: 'test', phxqueueGlobalConfigPath: 'g.conf' };
  writeFiles(base, {
    'c.conf': {
      consumer: { ...consumer, handlers, on_error: 'hold', handlers_concurrent_max: 5, in_flight_items_max: 9 },
    },
  });
  const warnings: string[] = [];
  const conf = loadConsumerConf('c.conf', { base, onWarning: (line) => warnings.push(line) });
  t.deepEqual(conf.handler_modules, { 7: 'seven.js', 8: 'eight.js' });
  like(t, conf, { on_error: 'hold', handlers_concurrent_max: 5, in_flight_items_max: 9 });
  t.deepEqual(warnings, ['c.conf: consumer.handlers[2]: id 7 is given twice; remove one of the two']);
  writeFiles(base, { 'd.conf': { consumer: { ...consumer, handlers: [{ handle_id: 7 }] } } });
  t.throws(() => loadConsumerConf('d.conf', { base }), {
    code: 'CONFIG',
    message: 'd.conf: consumer.handlers[0].module: missing; add the path of the module that exports the handler',
  });
});
