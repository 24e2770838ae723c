/** The routes that manage API keys, and the one that describes the caller's own. */
import type { KeyEntry } from '../../protocol/messages.js';
import { QueueError } from '../../protocol/queues/errors.js';
import {
  allows,
  checkGrant,
  digestOf,
  GRANTS_MAX,
  grantTerms,
  isSecret,
  KEY_RATE_PER_S,
  keyIdOf,
  newSecret,
  RIGHTS,
  SECRET_RULE,
  stateOfKey,
  storedGrant,
} from '../../protocol/queues/keys.js';
import { formatInstant, instant, parseInstant } from '../api/fields.js';
import { ApiError, invalidField } from '../api/problem.js';
import { Reply, type Route, route } from '../api/route.js';
import { type Static, Type } from '../api/schema.js';
import { callerOf } from './caller.js';
import type { ClusterKeys } from './cluster_keys.js';

const ADMIN = { right: 'admin', on_queue: false } as const;

const Grants = Type.Array(
  Type.Object(
    {
      right: Type.Enum(RIGHTS, {
        description:
          '`receive` includes `read`, `control` includes `read` and `send`, and `operate` includes `monitor`. ' +
          '`admin` includes all others, and on `*` also covers keys and nodes.',
      }),
      queues: Type.String({ description: 'A name, a prefix followed by `*`, or `*` alone.' }),
      group: Type.Optional(Type.String({ description: 'Limits `read` or `receive` to the group with this name.' })),
    },
    { title: 'Grant' },
  ),
  { minItems: 1, maxItems: GRANTS_MAX },
);

const KeyName = Type.String({ description: 'Unique among the keys that are not revoked; at most 63 characters.' });
const Expiry = Type.Nullable(instant('When the key stops being accepted.'));
const Rate = Type.Nullable(
  Type.Number({
    minimum: KEY_RATE_PER_S.min,
    maximum: KEY_RATE_PER_S.max,
    description: 'The most requests per second at each node.',
  }),
);

const KEY_FIELDS = {
  id: Type.String({ description: 'Public. Audit lines name it.' }),
  name: KeyName,
  state: Type.Enum(['active', 'expired', 'revoked']),
  grants: Grants,
  expires_at: Expiry,
  rate_per_s: Rate,
  created_at: instant('When the key was created.'),
  created_by: Type.Nullable(Type.String({ description: 'The id of the key that created this one.' })),
  revoked_at: Type.Nullable(instant('When the key was revoked.')),
};
const Key = Type.Object(KEY_FIELDS, { title: 'Key' });
const NewKey = Type.Object(
  { ...KEY_FIELDS, secret: Type.String({ description: 'The bearer token. The cluster cannot show it again.' }) },
  { title: 'NewKey' },
);
const Person = Type.Object(
  {
    subject: Type.String({ description: "The provider's id of the person." }),
    email: Type.Optional(Type.String()),
    expires_at: instant('When the token stops being accepted.'),
    keys: Type.Array(Type.String(), {
      description: 'The names of the keys whose rights the person has. `key` is the first.',
    }),
  },
  { title: 'Person', description: 'Set if the caller has shown an ID token instead of a key.' },
);
const Identity = Type.Object({
  keys_enabled: Type.Boolean(),
  key: Type.Nullable(Key),
  // A person has the grants of several keys.
  grants: Type.Array(Grants.items, { minItems: 1 }),
  person: Type.Optional(Person),
  status_only: Type.Optional(
    Type.Boolean({
      description:
        "Set while the node cannot check keys. The caller may then read only the cluster's status, and `key` is null.",
    }),
  ),
  time: Type.String({ format: 'date-time', description: "The cluster's time." }),
});

/** An API key, without its secret. */
export type Key = Static<typeof Key>;
/** The reply of `GET /v1/whoami`. The key is null while keys are off, or cannot be checked. */
export type Identity = Static<typeof Identity>;

/** Builds the routes. */
export function keyRoutes({ cache, connection, clock }: ClusterKeys): Route[] {
  return [
    route({
      method: 'GET',
      url: '/v1/whoami',
      name: 'whoami',
      summary: "Show the caller's key and rights, and whether keys are on",
      access: { right: 'any', on_queue: false },
      replies: { 200: Identity },
      handle(call) {
        const { keys, grants, token, was_monitor } = callerOf(call);
        const key = keys[0] ?? null;
        const now_ms = clock.now_ms();
        return {
          keys_enabled: key !== null || was_monitor,
          ...(was_monitor && { status_only: true }),
          key: key && keyJson(key, now_ms),
          grants: grants.map(grantTerms),
          ...(token && {
            person: {
              ...token.person,
              expires_at: formatInstant(token.expires_at_ms),
              keys: keys.map(({ name }) => name),
            },
          }),
          time: formatInstant(now_ms),
        };
      },
    }),
    route({
      method: 'GET',
      url: '/v1/keys',
      name: 'listKeys',
      summary: 'List the API keys, oldest first, without their secrets',
      access: ADMIN,
      replies: { 200: Type.Object({ keys: Type.Array(Key) }) },
      async handle(call) {
        if (callerOf(call).keys.length === 0) return { keys: [] };
        await cache.refresh();
        const keys = cache.entries().sort((one, other) => one.created_at_ms - other.created_at_ms);
        return { keys: keys.map((key) => keyJson(key, clock.now_ms())) };
      },
    }),
    route({
      method: 'POST',
      url: '/v1/keys',
      name: 'createKey',
      summary: 'Create an API key, and show its secret once',
      access: ADMIN,
      body: Type.Object({
        name: KeyName,
        grants: Grants,
        ...Type.AllOptional({
          expires_at: Expiry,
          rate_per_s: Rate,
          secret: Type.String({
            description: 'A random text of 64 to 256 characters. It makes the request repeatable.',
          }),
        }),
      }),
      replies: { 200: NewKey, 201: NewKey },
      async handle(call) {
        const { name, expires_at, rate_per_s, secret = newSecret() } = call.body;
        const caller = callerOf(call);
        const created_by = idOf(caller.key);
        if (!isSecret(secret)) throw invalidField('secret', SECRET_RULE);
        for (const [at, grant] of call.body.grants.entries()) checkGrant(grant, `grants[${at}]`);
        const grants = call.body.grants.map(storedGrant);
        // 0 would mean that the key never expires.
        const expires_at_ms = typeof expires_at === 'string' ? Math.max(1, parseInstant(expires_at, 'expires_at')) : 0;
        const wanted = {
          name,
          grants,
          expires_at_ms,
          rate_per_s: rate_per_s ?? 0,
          created_by,
          digest: digestOf(secret),
        };
        caller.subject = keyIdOf(wanted.digest);
        const options = await call.exchange.beginChange();
        const { key, created } = await connection.callCatalog('CreateKey', { key: wanted }, options);
        if (key === undefined) {
          const problem = 'an earlier attempt created the key with another secret, which cannot be shown again';
          throw new QueueError('key_exists', `${problem}: revoke that key, and create a new one`, true);
        }
        // An attempt of this very request may have created the key and lost its reply.
        const is_new = created || call.body.secret === undefined;
        return new Reply({ ...keyJson(key, clock.now_ms()), secret }, { status: is_new ? 201 : 200, is_secret: true });
      },
    }),
    route({
      method: 'DELETE',
      url: '/v1/keys/:key',
      name: 'revokeKey',
      summary: 'Revoke an API key permanently',
      access: ADMIN,
      params: Type.Object({ key: Type.String({ description: "The key's id or name." }) }),
      query: Type.Object({ force: Type.Optional(Type.Boolean({ description: 'Revokes even the last admin key.' })) }),
      replies: { 204: null },
      async handle(call) {
        const caller = callerOf(call);
        const revoked_by = idOf(caller.keys.find(({ grants }) => allows(grants, 'admin')) ?? null);
        await cache.refresh();
        // Of the keys that have had a name, the one that is not revoked comes last.
        const key = cache.get(call.params.key) ?? cache.entries().findLast(({ name }) => name === call.params.key);
        if (key === undefined) throw new ApiError('key_not_found', 'no key has this id or name');
        caller.subject = key.id;
        const revocation = { id: key.id, revoked_by, force: call.query.force };
        await connection.callCatalog('RevokeKey', revocation, await call.exchange.beginChange());
        // The key is revoked in any case. If this refresh fails, the watch tells this gateway.
        await cache.refresh().catch(() => undefined);
      },
    }),
  ];
}

/** The store treats a key without a creator as an operator's recovery, so a caller without a key must stop here. */
function idOf(caller_key: KeyEntry | null): string {
  if (caller_key !== null) return caller_key.id;
  throw new ApiError('keys_disabled', 'keys are off in this cluster: start a node with --require-keys first');
}

function keyJson(key: KeyEntry, now_ms: number): object {
  const { id, name, grants, expires_at_ms, rate_per_s, created_at_ms, created_by, revoked_at_ms } = key;
  return {
    id,
    name,
    state: stateOfKey(key, now_ms),
    grants: grants.map(grantTerms),
    expires_at: expires_at_ms === 0 ? null : formatInstant(expires_at_ms),
    rate_per_s: rate_per_s || null,
    created_at: formatInstant(created_at_ms),
    created_by: created_by || null,
    revoked_at: revoked_at_ms === 0 ? null : formatInstant(revoked_at_ms),
  };
}
