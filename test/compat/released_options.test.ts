/** Options, configuration files and types that worked with release 0.1.0 still work. */
import test from 'ava';
import { checkConfig } from '../../src/ts/config/check.js';
import { loadGlobalConfig } from '../../src/ts/config/global_config.js';
import { describeUnserved } from '../../src/ts/consumer/fetch/queue_watch.js';
import { Consumer, DeadLetters, gzip, LockClient, Producer, type QueueProgress } from '../../src/ts/index.js';
import { temporaryFolder, topicFile, topicFiles, writeFiles } from '../config/files.js';
import { deploy } from '../support/deployment.js';
import { LONG_PRODUCER_TIMEOUTS } from '../support/waiting.js';

const SAMPLE = { global_config_path: 'etc/globalconfig.conf', watch_config: false };
const CONSUMER = { ip: '127.0.0.1', port: 8001, handlers: {}, ...SAMPLE };

test("a payload above the producer's own decompressed_bytes_max is sent, with one warning", async (t) => {
  const { store, global_config_path } = await deploy(t);
  const warnings: string[] = [];
  const onWarning = (line: string): void => void warnings.push(line);
  const compressor = gzip({ decompressed_bytes_max: 1_000 });
  const producer = new Producer({ global_config_path, compressor, onWarning, ...LONG_PRODUCER_TIMEOUTS });
  t.teardown(() => producer.close());
  const item = { pub_id: 1, handle_id: 1, buffer: Buffer.alloc(1_001) };
  await producer.enqueue(item);
  await producer.enqueue(item);
  t.is(store.items(0).length, 2);
  t.is(warnings.filter((line) => line.includes('1001 bytes exceeds decompressed_bytes_max')).length, 1);
});

test('every client accepts null and false for tls and onWarning', async (t) => {
  for (const value of [null, false]) {
    // The unknown option causes a warning.
    const untyped: object = { tls: value, onWarning: value, retries: 3 };
    const options = { ...SAMPLE, ...untyped };
    const consumer = new Consumer({ ...CONSUMER, log: () => undefined, ...untyped });
    for (const client of [new Producer(options), new DeadLetters(options), await LockClient.open(options), consumer]) {
      await t.notThrowsAsync(client.close());
    }
  }
});

test('a consumer ignores a logger of another shape, and says so in its log', async (t) => {
  for (const logger of [{ log: () => undefined }, () => undefined, true, 'verbose']) {
    const lines: string[] = [];
    const untyped: object = { logger };
    await new Consumer({ ...CONSUMER, log: (_level, line) => lines.push(line), ...untyped }).close();
    t.regex(lines.join('\n'), /"logger" is ignored.*cause=start/s);
  }
});

test('a pub whose name is not a string loads with a warning', (t) => {
  const base = temporaryFolder(t);
  const pubs = [{ pub_id: 1, queue_info_ids: [1], consumer_group_ids: [1], name: 7 }];
  writeFiles(base, topicFiles({ 'topic.conf': topicFile({ pubs }) }));
  const warnings: string[] = [];
  const { topics } = loadGlobalConfig('global.conf', { base, onWarning: (line) => warnings.push(line) });
  t.is(topics[0]?.topic.pub(1)?.name, '');
  t.regex(warnings.join(), /pubs\[0\]\.name: is not a string, and is ignored/);
});

test('the check only warns of a text that is not UTF-8', (t) => {
  const base = temporaryFolder(t);
  const addrs = [{ ip: '127.0.0.1', port: 5100, paxos_port: 5101, site: 'Z\ufffdrich' }];
  writeFiles(base, topicFiles({ 'store.conf': { stores: [{ store_id: 1, addrs }] } }));
  const { errors, warnings } = checkConfig('global.conf', base);
  t.deepEqual(errors, []);
  t.regex(warnings.join(), /site: .* not UTF-8/);
});

test('QueueProgress needs only the fields of release 0.1.0', (t) => {
  const queue = { consumer_group_id: 1, store_id: 1, queue_id: 0 };
  const released: QueueProgress = { acknowledged: 1, fetched: 2, in_flight: 1, waits_for_lock: false, ...queue };
  t.is(describeUnserved([{ standby: false, error: null, blocked_by: null, ...released }]), null);
});
