import { createHmac } from 'node:crypto';
import test from 'ava';
import { decode, encode, type Init, type KeyEntry } from '../../../../src/ts/protocol/messages.js';
import {
  ADMIN_GRANTS,
  allows,
  digestOf,
  KEYS_MAX,
  keyIdOf,
  newSecret,
} from '../../../../src/ts/protocol/queues/keys.js';
import { createFirstKey, createKey, revokeKey } from '../../../../src/ts/store/cluster/catalog/master/key_changes.js';
import { KeyTable, REVOKED_KEYS_MAX } from '../../../../src/ts/store/cluster/catalog/state/key_table.js';
import { Catalog } from '../../../../src/ts/store/cluster/catalog/state/state.js';
import { like } from '../../../support/like.js';

const NOW_MS = 1_000;
const idOf = (name: string) => keyIdOf(digestOf(name));

function keyNamed(name: string, fields: Init<KeyEntry> = {}): KeyEntry {
  const key = { name, digest: digestOf(name), grants: ADMIN_GRANTS, created_by: idOf('root'), ...fields };
  return decode('KeyEntry', encode('KeyEntry', key));
}

/** A table whose first key is "root". */
function enabledKeys() {
  const keys = new KeyTable();
  const store = (key: KeyEntry | null) => {
    if (key !== null) keys.put(key, keys.revision + 1);
    return key;
  };
  store(createFirstKey(keys, keyNamed('root'), NOW_MS));
  return {
    keys,
    create: (name: string, fields?: Init<KeyEntry>, now_ms = NOW_MS) =>
      store(createKey(keys, keyNamed(name, fields), now_ms)),
    revoke: (name: string, { by = 'root', force = false, now_ms = NOW_MS } = {}) =>
      store(revokeKey(keys, { target: undefined, id: idOf(name), revoked_by: idOf(by), force }, now_ms)),
  };
}

const reasonOf = (change: () => unknown) => {
  try {
    change();
    return 'ok';
  } catch (error) {
    return (error as { reason: string }).reason;
  }
};

test('the digest signs as the secret does in the first step of AWS Signature Version 4', (t) => {
  for (const secret of [newSecret(), 'x'.repeat(64), 'y'.repeat(256)]) {
    const sign = (key: string | Buffer) => createHmac('sha256', key).update('20300101').digest('hex');
    t.is(sign(digestOf(secret)), sign(`AWS4${secret}`));
  }
});

test('a grant covers its name or prefix, and only "*" covers what is not about one queue', (t) => {
  const grants = [
    { right: 'send', queues: 'orders' },
    { right: 'admin', queues: 'team.*' },
    { right: 'monitor', queues: '*' },
  ];
  t.true(allows(grants, 'send', 'orders') && allows(grants, 'receive', 'team.a') && allows(grants, 'monitor'));
  for (const queue of ['orders2', 'order', 'Orders', 'teamXa', 'a.team.b', '']) t.false(allows(grants, 'send', queue));
  t.false(allows(grants, 'receive', 'orders') || allows(grants, 'admin', 'orders') || allows(grants, 'admin'));
});

test('only the first key turns keys on, and no other key can be created before it', (t) => {
  const off = new KeyTable();
  t.throws(() => createKey(off, keyNamed('a', { created_by: '' }), NOW_MS), { message: /keys are off/ });
  const weak = keyNamed('a', { grants: [{ right: 'admin', queues: 'a*' }] });
  t.throws(() => createFirstKey(off, weak, NOW_MS), { message: /admin right on all queues/ });
  t.deepEqual(off.encode(), []);
  t.is(createFirstKey(enabledKeys().keys, keyNamed('late'), NOW_MS), null);
});

test('repeating a creation changes nothing, and neither a name nor a secret serves two keys', (t) => {
  const { create, revoke } = enabledKeys();
  like(t, create('a'), { id: idOf('a'), created_at_ms: NOW_MS });
  t.is(create('a'), null);
  t.throws(() => create('a', { rate_per_s: 1 }), { message: /secret has been used/ });
  t.throws(() => create('b', { name: 'a' }), { message: /has the name "a"/ });
  t.is(revoke('a')?.digest.length, 0);
  t.throws(() => create('a'), { message: /secret has been used/ }, 'a late repetition does not revive the key');
  t.truthy(create('b', { name: 'a' }));
});

test('refuses malformed keys', (t) => {
  const { create } = enabledKeys();
  const patterns = ['', '**', '*a', 'a*b', '.a', 'a b'];
  const malformed = [
    { name: '' },
    { name: idOf('x') },
    { digest: new Uint8Array(31) },
    { grants: [] },
    { grants: Array(33).fill(ADMIN_GRANTS[0]) },
    { grants: [{ right: 'any', queues: '*' }] },
    { expires_at_ms: NOW_MS },
    { expires_at_ms: 2 ** 52 },
    { rate_per_s: Number.NaN },
    ...patterns.map((queues) => ({ grants: [{ right: 'send', queues }] })),
  ];
  const reasons = malformed.map((fields) => reasonOf(() => create('a', fields)));
  t.deepEqual(reasons, Array(malformed.length).fill('invalid_argument'));
});

test('only a valid key with the admin right on all queues changes keys', (t) => {
  const { create, revoke } = enabledKeys();
  create('team', { grants: [{ right: 'admin', queues: 'team-*' }] });
  create('expired', { expires_at_ms: 2 }, 1);
  create('revoked');
  revoke('revoked');
  for (const by of ['team', 'expired', 'revoked', 'unknown']) {
    const reasons = [() => create('a', { created_by: idOf(by) }), () => revoke('team', { by })].map(reasonOf);
    t.deepEqual(reasons, ['unauthorized', 'unauthorized'], by);
  }
});

test('revoking the last valid admin key needs force', (t) => {
  const { create, revoke, keys } = enabledKeys();
  create('team', { grants: [{ right: 'admin', queues: 'team-*' }] });
  create('temporary', { expires_at_ms: NOW_MS + 1 });
  t.throws(() => revoke('root', { now_ms: NOW_MS + 1 }), { message: /last valid key/ });
  revoke('root');
  t.is(revoke('root'), null);
  t.throws(() => revoke('temporary', { by: 'temporary' }), { message: /last valid key/ });
  t.truthy(revoke('temporary', { by: 'temporary', force: true }));
  t.true(keys.is_enabled);
});

test('limits the keys and the remembered revocations, but not a recovery', (t) => {
  const { create, revoke, keys } = enabledKeys();
  for (let at = 1; at < KEYS_MAX; at += 1) create(`key-${at}`);
  t.throws(() => create('more'), { message: /at most 1000 keys/ });
  for (const name of ['a', 'b', 'c']) t.truthy(create(name, { created_by: '' }));
  for (const { name } of keys.entries().slice(1)) revoke(name);
  t.is(keys.entries().length, 1 + REVOKED_KEYS_MAX);
  t.is(keys.get(idOf('key-1')), undefined);
});

test('a key change claims the catalog, needs its current version, and survives a snapshot', (t) => {
  const catalog = new Catalog();
  const key_change = { key: keyNamed('a', { id: 'id' }), revision: 77, cluster_id: 5 };
  const command = { based_on: 0, queue: undefined, remove: false, key_change };
  t.deepEqual([catalog.apply(command), catalog.apply(command)], [true, false]);
  const restored = Catalog.decode(Buffer.concat(catalog.encode()), Buffer.concat(catalog.keys.encode()));
  like(t, restored, { version: 1, cluster_id: 5, keys: { revision: 77 } });
  t.deepEqual(restored.keys.entries(), catalog.keys.entries());
});

test('keys are in the order of their last change, so the latest revocations are remembered longest', (t) => {
  const { create, revoke, keys } = enabledKeys();
  for (const name of ['a', 'b']) create(name);
  for (const name of ['b', 'a']) revoke(name);
  like(t, keys.entries(), [{ name: 'root' }, { name: 'b' }, { name: 'a' }]);
});

test('rejects a section of keys with trailing bytes', (t) => {
  const section = Buffer.concat([...enabledKeys().keys.encode(), Buffer.of(0)]);
  t.throws(() => KeyTable.decode(section), { code: 'LOG_CORRUPT' });
});
