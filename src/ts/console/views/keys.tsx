/** Lists, creates and revokes API keys. */

import type { JSX } from 'preact';
import { useState } from 'preact/hooks';
import { RIGHTS } from '../../common/queue_api/rights.js';
import { request } from '../api.js';
import type { Identity, Key } from '../api_types.js';
import { clusterNow } from '../change_stamp.js';
import { DialogButton, FormDialog, SecretDialog } from '../components/dialog.js';
import { Badge, Empty, Loaded, Notice } from '../components/feedback.js';
import { Field, type FieldReader, useErrorOf, VERBATIM } from '../components/fields.js';
import { PageTitle } from '../components/layout.js';
import { Time } from '../components/message_cells.js';
import { type Column, Pager, Table } from '../components/table.js';
import { formatNumber, parseDurationField, plural } from '../format.js';
import { SLOW_POLL_MS, useGet } from '../resource.js';
import { isPerson } from '../rights.js';
import { linkWith, place } from '../router.js';
import { session, signIn, signOut } from '../session.js';

const PAGE_SIZE = 25;
const KEY_STATES = {
  active: ['good', 'Active'],
  expired: ['warning', 'Expired'],
  revoked: ['neutral', 'Revoked'],
} as const;

const ownKey = (): Key | null => (session.value.state === 'signed_in' && !isPerson() ? session.value.key : null);

/** The names of the keys whose rights a person has. */
const ownRoles = (): readonly string[] => (session.value.state === 'signed_in' && session.value.person?.keys) || [];
const isOwnRole = ({ name, state }: Key): boolean => state === 'active' && ownRoles().includes(name);

const COLUMNS: readonly Column<Key>[] = [
  {
    label: 'Key',
    kind: 'title',
    cell: (key) => (
      <>
        <strong>{key.name}</strong>
        {key.id === ownKey()?.id && <Badge tone="info">Your key</Badge>}
        {isOwnRole(key) && <Badge tone="info">Your role</Badge>}
        <small>
          <code>{key.id}</code>
        </small>
      </>
    ),
  },
  {
    label: 'Rights',
    kind: 'wide',
    cell: ({ grants, rate_per_s }) => (
      <>
        {grants.map(({ right, queues, group }) => (
          <div key={`${right} ${queues} ${group}`}>
            {right} on {queues === '*' ? 'all queues' : <code>{queues}</code>}
            {group !== undefined && (
              <>
                , group <code>{group}</code>
              </>
            )}
          </div>
        ))}
        {rate_per_s !== null && <small>At most {rate_per_s} requests per second</small>}
      </>
    ),
  },
  { label: 'State', cell: ({ state }) => <Badge tone={KEY_STATES[state][0]}>{KEY_STATES[state][1]}</Badge> },
  { label: 'Created', cell: ({ created_at }) => <Time instant={created_at} /> },
  { label: 'Expires', cell: ({ expires_at }) => (expires_at === null ? 'Never' : <Time instant={expires_at} />) },
  {
    label: 'Actions',
    kind: 'actions',
    cell: (key) =>
      key.state !== 'revoked' && (
        <DialogButton class="small" dialog={<Revoke target={key} />}>
          Revoke
        </DialogButton>
      ),
  },
];

/** The Keys view, for a key with the admin right on all queues. */
export function KeysView(): JSX.Element {
  const are_on = isPerson() || ownKey() !== null;
  const resource = useGet<{ keys: Key[] }>(are_on ? 'keys' : null, { poll_ms: SLOW_POLL_MS });
  return (
    <>
      <PageTitle
        title="Keys"
        detail={`Each API key has rights on some or all queues.${isPerson() ? ' To create one, sign in with a key.' : ''}`}
      >
        {ownKey() !== null && (
          <DialogButton class="primary" dialog={<NewKey />}>
            New key
          </DialogButton>
        )}
      </PageTitle>
      <div class="card">
        {are_on ? (
          <Loaded resource={resource}>{({ keys }) => <KeyList keys={keys} />}</Loaded>
        ) : (
          <Empty title="Keys are off">
            Every program on this machine has all rights. To turn keys on, start a node with <code>--require-keys</code>
            .
          </Empty>
        )}
      </div>
    </>
  );
}

/** The newest keys come first, and the revoked ones last. */
function KeyList({ keys }: { keys: readonly Key[] }): JSX.Element {
  const offset = Math.max(0, Number(place.value.query['offset']) || 0);
  const sorted = keys.toReversed().sort((a, b) => Number(a.state === 'revoked') - Number(b.state === 'revoked'));
  const active = keys.filter(({ state }) => state === 'active').length;
  return (
    <>
      <Table label="Keys" columns={COLUMNS} rows={sorted.slice(offset, offset + PAGE_SIZE)} keyOf={({ id }) => id} />
      <Pager
        summary={`${plural(keys.length, 'key')}, ${formatNumber(active)} active`}
        previous={offset > 0 ? linkWith({ offset: offset - PAGE_SIZE }) : null}
        next={offset + PAGE_SIZE < keys.length ? linkWith({ offset: offset + PAGE_SIZE }) : null}
      />
    </>
  );
}

function NewKey(): JSX.Element {
  const [rows, setRows] = useState([0]);
  const submit = async (field: FieldReader): Promise<JSX.Element> => {
    const lifetime_ms =
      field('lifetime') === '' ? null : parseDurationField(field('lifetime'), 'The lifetime', 'lifetime');
    const { name, secret } = await request<Key & { secret: string }>('POST', 'keys', {
      name: field('name').trim(),
      grants: rows.map((_, at) => ({
        right: field(`grants[${at}].right`),
        queues: field(`grants[${at}].queues`).trim(),
        group: field(`grants[${at}].group`).trim() || undefined,
      })),
      ...(lifetime_ms !== null && { expires_at: new Date(clusterNow() + lifetime_ms).toISOString() }),
      ...(field('rate') !== '' && { rate_per_s: Number(field('rate')) }),
    });
    return <SecretDialog title={`Created the key ${name}`} secret={secret} />;
  };
  return (
    <FormDialog title="New key" verb="Create" submit={submit}>
      <Field label="Name" name="name" required />
      <fieldset class="field">
        <legend>Rights</legend>
        {rows.map((row, at) => (
          <GrantInputs
            key={row}
            path={`grants[${at}]`}
            onRemove={rows.length > 1 ? () => setRows(rows.filter((each) => each !== row)) : null}
          />
        ))}
        <small>
          Name one queue, a prefix such as orders-*, or * for all. The right read shows messages, but cannot take them.
          The right control includes read and send. It can also abort, delete and reschedule a message, and manage
          schedules. The right operate includes monitor. It lists messages without their content, and can redrive, abort
          and pause.
        </small>
        <div>
          <button type="button" class="small" onClick={() => setRows([...rows, Math.max(...rows) + 1])}>
            Add a right
          </button>
        </div>
      </fieldset>
      <div class="field-grid">
        <Field
          label="Lifetime"
          name="lifetime"
          api_fields="expires_at"
          placeholder="Unlimited"
          hint="For example 90d."
        />
        <Field
          label="Requests per second"
          name="rate"
          api_fields="rate_per_s"
          type="number"
          step="any"
          min={0}
          placeholder="Unlimited"
        />
      </div>
    </FormDialog>
  );
}

function GrantInputs({ path, onRemove }: { path: string; onRemove: (() => void) | null }): JSX.Element {
  const [right, setRight] = useState('send');
  const [queues_error, group_error] = [useErrorOf(`${path}.queues`), useErrorOf(`${path}.group`)];
  return (
    <>
      <div class="grant">
        <select
          name={`${path}.right`}
          aria-label="Right"
          value={right}
          onChange={(event) => setRight(event.currentTarget.value)}
        >
          {RIGHTS.map((each) => (
            <option key={each} value={each}>
              {each}
            </option>
          ))}
        </select>
        <input
          name={`${path}.queues`}
          aria-invalid={queues_error && true}
          aria-label="Queues"
          placeholder="Queues"
          required
          {...VERBATIM}
        />
        {(right === 'read' || right === 'receive') && (
          <input
            name={`${path}.group`}
            aria-invalid={group_error && true}
            aria-label="Group"
            placeholder="All groups"
            {...VERBATIM}
          />
        )}
        {onRemove !== null && (
          <button type="button" onClick={onRemove}>
            Remove
          </button>
        )}
      </div>
      {queues_error ?? group_error}
    </>
  );
}

function Revoke({ target }: { target: Key }): JSX.Element {
  const { id, name } = target;
  const is_role = isOwnRole(target);
  const ends_access = id === ownKey()?.id || (is_role && ownRoles().length === 1);
  const submit = async (): Promise<string> => {
    await request('DELETE', `keys/${id}`);
    if (ends_access) signOut(`You have revoked the key ${name}, which gave you access.`);
    else if (is_role) signIn(await request<Identity>('GET', 'whoami'), null);
    return `Revoked the key ${name}.`;
  };
  return (
    <FormDialog title={`Revoke the key ${name}`} verb="Revoke" confirm_name={name} submit={submit}>
      <p>
        Every program that uses this key loses its access, and every person loses the role of this name. It cannot be
        undone.
      </p>
      {(is_role || ends_access) && (
        <Notice tone="warning">
          This is your own {is_role ? 'role' : 'key'}.{' '}
          {ends_access ? 'You will be signed out.' : 'You keep only the rights of your other roles.'}
        </Notice>
      )}
    </FormDialog>
  );
}
