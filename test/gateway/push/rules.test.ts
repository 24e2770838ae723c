/** The parts of push delivery that need no server. No test here opens a connection. */

import type { LookupAddress } from 'node:dns';
import dns from 'node:dns/promises';
import { syncBuiltinESMExports } from 'node:module';
import net from 'node:net';
import { mock } from 'node:test';
import test from 'ava';
import { LOG_HEADING, STACK_HEADING } from '../../../src/ts/common/text/error_text.js';
import { PROCESS_ENVIRONMENT } from '../../../src/ts/common/time/environment.js';
import { AddressFilter, type AddressRules, checkAllowList } from '../../../src/ts/gateway/push/address_filter.js';
import { ClusterAddresses } from '../../../src/ts/gateway/push/cluster_addresses.js';
import { Prefetch } from '../../../src/ts/gateway/push/prefetch.js';
import { ReceiverHealth } from '../../../src/ts/gateway/push/receiver_health.js';
import { sharedResolver } from '../../../src/ts/gateway/push/shared_resolver.js';
import { filteredLookup, WebhookClient } from '../../../src/ts/gateway/push/webhook_client.js';
import { failureReason, parseRetryAfter, RETRY_AFTER_MS_MAX } from '../../../src/ts/gateway/push/webhook_reply.js';
import { decode, encode } from '../../../src/ts/protocol/messages.js';
import {
  PUSH_ASSIGNMENT_MS,
  PUSH_GROUPS_MAX,
  REPORTED_ERROR_LENGTH_MAX,
} from '../../../src/ts/protocol/queues/push.js';
import { settingsOf } from '../../../src/ts/protocol/queues/settings.js';
import { Connector } from '../../../src/ts/sdk/transport/connector.js';
import { blankEntry } from '../../../src/ts/store/cluster/catalog/master/directory.js';
import { checkRequestSize } from '../../../src/ts/store/delivery/request_size.js';
import { PushAssignments } from '../../../src/ts/store/features/push/master/assignments.js';
import { setPush } from '../../../src/ts/store/features/push/master/settings_change.js';
import { backoffMs } from '../../../src/ts/store/queue/settle.js';
import { like } from '../../support/like.js';

const words = (text: string): string[] => text.trim().split(/\s+/);
const PUBLIC = words('8.8.8.8 172.32.0.1 100.128.0.1 2606:4700::1111 ::ffff:8.8.8.8 64:ff9b::808:808');
const LOOPBACK = words('127.0.0.1 127.255.0.9 ::1 0:0:0:0:0:0:0:1 ::ffff:127.0.0.1 ::ffff:7f00:1 ::FFFF:7F00:0001');
const PRIVATE = words(`10.0.0.1 172.16.0.1 172.31.255.255 192.168.1.1 100.64.0.1 198.18.0.1 fd12::1 fec0::1
  ::ffff:10.0.0.1 ::ffff:a00:1 64:ff9b::10.0.0.1 64:ff9b:1::1 2001:db8::1`);
const FORBIDDEN = words(`169.254.169.254 169.254.0.1 ::ffff:169.254.169.254 ::ffff:a9fe:a9fe 64:ff9b::a9fe:a9fe fe80::1
  fe80::1%eth0 febf::1 fd00:ec2::254 100.100.100.200 168.63.129.16 0.0.0.0 0.1.2.3 :: ::ffff:0:0 ::a9fe:a9fe ::127.0.0.1
  2002:a9fe:a9fe:: 2001:0:1::1 224.0.0.1 255.255.255.255 ff02::1`);
const ALL = [...PUBLIC, ...LOOPBACK, ...PRIVATE, ...FORBIDDEN];

function filterOf(rules: Partial<AddressRules> = {}): AddressFilter {
  return new AddressFilter({ allow: [], has_keys: true, cluster_addresses: [], cluster_ports: [], ...rules });
}

function allowed(rules: Partial<AddressRules>, host = 'hooks.example.com', port = 443): string[] {
  const filter = filterOf(rules);
  return ALL.filter((address) => filter.refusal(host, address, port) === null);
}

test('allows public addresses, and loopback only without API keys', (t) => {
  t.deepEqual(allowed({}), PUBLIC);
  t.deepEqual(allowed({ has_keys: false }), [...PUBLIC, ...LOOPBACK]);
  t.truthy(filterOf().refusal('example.com', 'not an address', 443));
});

test('an allowed range opens every spelling of its addresses, and no others', (t) => {
  const opened = words('10.0.0.1 fd12::1 ::ffff:10.0.0.1 ::ffff:a00:1 64:ff9b::10.0.0.1');
  t.deepEqual(allowed({ allow: ['10.0.0.0/8', 'fd12::/16'] }), [...PUBLIC, ...opened]);
  t.deepEqual(allowed({ allow: ['192.168.1.1'] }), [...PUBLIC, '192.168.1.1']);
});

test('an allowed name may have a private address, and matches only itself or its subdomains', (t) => {
  const allow = ['Hooks.Internal', '*.svc.local'];
  for (const host of ['hooks.internal', 'HOOKS.internal.', 'a.svc.local', 'a.b.svc.local']) {
    t.deepEqual(allowed({ allow }, host), [...PUBLIC, ...LOOPBACK, ...PRIVATE], host);
  }
  for (const host of ['xhooks.internal', 'a.hooks.internal', 'svc.local', 'xsvc.local', 'a.svc.local.example.com']) {
    t.deepEqual(allowed({ allow }, host), PUBLIC, host);
  }
});

test('no entry opens link-local, metadata, unspecified or multicast addresses', (t) => {
  const allow = ['0.0.0.0/0', '::/0', '169.254.169.254', 'hooks.example.com'];
  t.deepEqual(allowed({ allow, has_keys: false }), [...PUBLIC, ...LOOPBACK, ...PRIVATE]);
});

test("no entry opens the cluster's ports on loopback or on the cluster's machines", (t) => {
  const rules = {
    allow: ['0.0.0.0/0', '::/0'],
    cluster_addresses: ['::ffff:10.0.0.1', '8.8.8.8'],
    cluster_ports: [7401],
  };
  const refused = allowed(rules).filter((address) => !allowed(rules, undefined, 7401).includes(address));
  const own = words('10.0.0.1 ::ffff:10.0.0.1 ::ffff:a00:1 64:ff9b::10.0.0.1');
  t.deepEqual(refused, [...words('8.8.8.8 ::ffff:8.8.8.8 64:ff9b::808:808'), ...LOOPBACK, ...own]);
});

test('refuses a malformed entry of --push-allow', (t) => {
  for (const entry of ['10.0.0.0/33', '::/129', '10.0.0.0/', '10.1', 'http://a', 'a:80', '*', '*.10.0.0.1', '']) {
    t.throws(() => checkAllowList([entry]), { code: 'CONFIG', message: /--push-allow/ }, entry);
  }
});

test('a socket gets only the resolved addresses that pass the filter, at every lookup', (t) => {
  const answers = [['8.8.8.8'], ['169.254.169.254', '10.0.0.1', '8.8.4.4'], ['10.0.0.1']];
  const lookup = filteredLookup(filterOf(), 443, (_host, callback) =>
    callback(null, answers.shift()?.map((address): LookupAddress => ({ address, family: 4 })) ?? []),
  );
  const results: unknown[] = [];
  for (const all of [false, true, true])
    lookup('example.com', { all }, (error, found) => results.push(error?.message ?? found));
  t.deepEqual(results, ['8.8.8.8', [{ address: '8.8.4.4', family: 4 }], 'a private address needs --push-allow']);
});

test('connections share the lookup of a host, and hosts without an answer take turns', (t) => {
  const running: { host: string; end: (error: Error | null) => void }[] = [];
  const resolve = sharedResolver((host, callback) => running.push({ host, end: (error) => callback(error, []) }));
  let answers = '';
  const ask = (hosts: string): string => {
    for (const host of hosts) {
      resolve(host, () => {
        answers += host;
      });
    }
    return running.map(({ host }) => host).join('');
  };
  const timeout = Object.assign(new Error('no answer'), { code: 'EAI_AGAIN' });
  t.is(ask('aabab'), 'ab');
  for (const { end } of running.splice(0)) end(timeout);
  t.is(answers, 'aaabb');
  t.is(ask('abc'), 'ac');
  for (const { end } of running.splice(0)) end(null);
  t.is(ask('a'), 'ba', 'a host that has been answered waits for no turn');
});

test('reads Retry-After as seconds or a date, within its limit', (t) => {
  const now_ms = Date.UTC(2030, 0, 1);
  const cases = {
    '7': 7_000,
    'Tue, 01 Jan 2030 00:00:09 GMT': 9_000,
    'Tuesday, 01-Jan-30 00:00:09 GMT': 9_000,
    'Tue, 01 Jan 2030 01:00:09 +0100': 9_000,
    '2030-01-01T00:00:09.000Z': 9_000,
    'Tue, 01 Jan 2999 00:00:00 GMT': RETRY_AFTER_MS_MAX,
    'Mon, 01 Jan 2001 00:00:00 GMT': 0,
    ['9'.repeat(400)]: RETRY_AFTER_MS_MAX,
    ...Object.fromEntries(['0', '-5', '-3600', '1.5', '1e3', 'soon GMT', ''].map((text) => [text, 0])),
  };
  for (const [text, wait_ms] of Object.entries(cases)) t.is(parseRetryAfter(text, now_ms), wait_ms, text);
});

test('an error hides a credential that the end of its excerpt cuts', (t) => {
  const reply = { status: 500, summary: 'HTTP 500', body: `${'x'.repeat(250)}\r\ntop-secret-token`, retry_after_ms: 0 };
  t.is(failureReason(reply, ['top-secret-token']), `HTTP 500${STACK_HEADING}${LOG_HEADING}${'x'.repeat(250)} ****`);
});

test('the excerpt of an error ends before an emoji that does not fit', (t) => {
  const reply = { status: 500, summary: 'HTTP 500', body: `${'x'.repeat(255)}🐢`, retry_after_ms: 0 };
  t.is(failureReason(reply, []), `HTTP 500${STACK_HEADING}${LOG_HEADING}${'x'.repeat(255)}`);
});

test('a receiver is down after ten consecutive failures, but not if they are all of one message', (t) => {
  const health = new ReceiverHealth();
  const fail = (ids: string): boolean => {
    for (const id of ids) health.failed(id, { status: 500, summary: 'HTTP 500' }, false, 1);
    return health.is_down;
  };
  t.deepEqual([fail('a'.repeat(20)), fail('b')], [false, true]);
  health.succeeded(1);
  t.deepEqual([fail('abcdefghi'), fail('a')], [false, true]);
  health.failed('a', { status: 422, summary: 'HTTP 422' }, true, 1);
  t.deepEqual([health.is_down, fail('abcdefghi'), fail('a')], [false, false, true], 'a rejection ends an outage');
});

test('leases ahead only for a receiver that is fast compared with a commit', (t) => {
  const aheadOf = (request_ms: number): number => {
    const prefetch = new Prefetch();
    t.is(prefetch.count(10), 0);
    prefetch.commitTook(60_000);
    prefetch.requestTook(request_ms);
    return prefetch.count(10);
  };
  t.deepEqual([aheadOf(25), aheadOf(300)], [100, 0]);
});

test('a group that pushes retries for about three days, unless it overrides that', (t) => {
  const groupWith = (fields: object) => decode('GroupEntry', encode('GroupEntry', { push: { url: 'u' }, ...fields }));
  const settings = settingsOf(blankEntry('q'), groupWith({}));
  const waits = Array.from({ length: settings.max_attempts - 1 }, (_, index) =>
    backoffMs(settings, index + 1, 2 ** 31),
  );
  t.is(Math.round(waits.reduce((sum, wait_ms) => sum + wait_ms) / 86_400_000), 3);
  const overrides = { values: { max_attempts: 2 }, fields: ['max_attempts'] };
  like(t, settingsOf(blankEntry('q'), groupWith({ overrides })), { max_attempts: 2 });
});

test('the reports on all groups fit into one request', (t) => {
  const [last_error, revision, last_success_ms] = ['e'.repeat(REPORTED_ERROR_LENGTH_MAX), 2 ** 48, 2 ** 42];
  const ids = { queue_uid: 2 ** 32 - 1, group_id: 2 ** 20, revision, consecutive_failures: 2 ** 27 };
  const report = { ...ids, is_down: true, last_error, last_success_ms, last_failure_ms: last_success_ms };
  const request = encode('ClaimPushesRequest', {
    gateway: 'g'.repeat(36),
    reports: Array(PUSH_GROUPS_MAX).fill(report),
  });
  t.notThrows(() => checkRequestSize('ClaimPushes', request));
});

test('a group has one gateway until its assignment ends, also under a new master', (t) => {
  const assignments = new PushAssignments();
  const renew = (gateway: string, now_ms: number, assigned: number[] = [], is_leaving = false): string => {
    const reports = assigned.map((group_id) => ({ queue_uid: 1, group_id }));
    const request = decode('ClaimPushesRequest', encode('ClaimPushesRequest', { gateway, reports, is_leaving }));
    return [...assignments.renew(request, '', ['1/1', '1/2', '1/3', '1/4'], now_ms).keys()].sort().join(' ');
  };
  t.is(renew('a', 0), '', 'an earlier master may have granted assignments');
  t.is(renew('b', 1, [2]), '1/2');
  t.is(renew('a', 2, [2]), '');
  assignments.noteNewGroup('1/1', 3);
  t.is(renew('a', 4), '1/1');
  t.is(renew('a', 4_000), '1/1', 'the reply with the grant was lost');
  t.is(renew('b', 4_000, [2]), '1/2');
  t.is(renew('a', PUSH_ASSIGNMENT_MS, [1]), '1/1 1/3', 'an equal part');
  t.is(renew('b', PUSH_ASSIGNMENT_MS, [2]), '1/2 1/4');
  t.is(renew('a', 2 * PUSH_ASSIGNMENT_MS - 1, [1, 3]), '1/1 1/3');
  t.is(renew('a', 2 * PUSH_ASSIGNMENT_MS, [1, 3]), '1/1 1/2 1/3 1/4');
  t.is(renew('b', 2 * PUSH_ASSIGNMENT_MS, [2, 4]), '', 'its assignments have ended');
  t.is(renew('a', 2 * PUSH_ASSIGNMENT_MS, [], true), '');
  t.is(renew('b', 2 * PUSH_ASSIGNMENT_MS), '1/1 1/2 1/3 1/4');
});

test('a stored secret without padding can be declared again, and its status has a warning', (t) => {
  const secret = `whsec_${'A'.repeat(43)}`;
  const push = { url: 'http://127.0.0.1:1/', concurrency: 1, timeout_ms: 1, credentials: { secret } };
  const entry = { ...blankEntry('q'), groups: [decode('GroupEntry', encode('GroupEntry', { name: 'g', push }))] };
  for (const credentials of [{ secret }, {}]) {
    const wanted = { group: 'g', push: { ...push, concurrency: 2, credentials } };
    const after = setPush(entry, decode('SetPushRequest', encode('SetPushRequest', wanted)), 1, PROCESS_ENVIRONMENT);
    like(t, after.groups[0]?.push, { concurrency: 2, credentials: { secret } });
  }
  const health = new ReceiverHealth(secret);
  t.is(health.report().last_error, 'warning: bad secret padding');
  health.failed('a', { status: 401, summary: 'HTTP 401' }, false, 1);
  t.is(health.report().last_error, 'warning: bad secret padding; HTTP 401');
  t.is(new ReceiverHealth(`${secret}=`).report().last_error, '');
});

test.serial(
  'push and the SDK give each address of a host a second, or the longer default of the process',
  async (t) => {
    const limits: unknown[] = [];
    const default_ms = net.getDefaultAutoSelectFamilyAttemptTimeout();
    t.teardown(() => {
      mock.restoreAll();
      net.setDefaultAutoSelectFamilyAttemptTimeout(default_ms);
    });
    mock.method(net.Socket.prototype, 'connect', function (this: net.Socket, [options]: net.TcpNetConnectOpts[]) {
      limits.push(options?.autoSelectFamilyAttemptTimeout);
      setImmediate(() => this.destroy(new Error('no network')));
      return this;
    });
    const given = {
      url: 'http://localhost:1',
      concurrency: 1,
      timeout_ms: 60_000,
      credentials: { secret: 'whsec_AAAA' },
    };
    const settings = decode('PushSettings', encode('PushSettings', given));
    const filter = new AddressFilter({ allow: [], has_keys: false, cluster_addresses: [], cluster_ports: [] });
    const client = new WebhookClient(decode('PushAssignment', Buffer.alloc(0)), settings, filter);
    const message = { id: '1', key: '', body: Buffer.alloc(1), attempt: 1, first_received_at_ms: 1 };
    await new Promise((resolve) => client.post(message, Date.now(), resolve));
    net.setDefaultAutoSelectFamilyAttemptTimeout(5_000);
    await new Promise((resolve) => new Connector(undefined).connect(new URL(given.url), (...all) => resolve(all)));
    t.deepEqual(limits, [1_000, 5_000]);
  },
);

test('a socket gets the error of a failed lookup', (t) => {
  const failure = new Error('no such host');
  const errors: unknown[] = [];
  const lookup = filteredLookup(filterOf(), 443, (_host, callback) => callback(failure, []));
  lookup('example.com', { all: true }, (error) => errors.push(error));
  t.deepEqual(errors, [failure]);
});

test.serial("a store's host name is not looked up again while the resolver works on it", async (t) => {
  const lookup = mock.method(dns, 'lookup', async () => [{ address: '192.0.2.1', family: 4 }]);
  syncBuiltinESMExports();
  t.teardown(() => {
    lookup.mock.restore();
    syncBuiltinESMExports();
  });
  const addrs = [1, 3].map((port) => ({ ip: 'store.example', port, paxos_port: port + 1 }));
  await new ClusterAddresses().current({ topic_id: 1, stores: [{ store_id: 1, addrs, scale: 100 }] });
  t.is(lookup.mock.callCount(), 1);
});
