/** The dialogs that set the push of a group and rotate its secret. */
import type { JSX } from 'preact';
import { formatDuration } from '../../common/time/duration.js';
import { queuePath, request } from '../api.js';
import type { Push } from '../api_types.js';
import { parseHeaders } from '../components/content_fields.js';
import { FormDialog, SecretDialog } from '../components/dialog.js';
import { Notice } from '../components/feedback.js';
import { Field, type FieldReader, TextArea } from '../components/fields.js';
import { FieldError } from '../field_error.js';
import { parseDurationField, plural } from '../format.js';

/** The group whose messages are pushed. */
export interface PushTarget {
  readonly queue: string;
  readonly group: string;
}

/** Starts a push or, given `push`, changes it. */
export function PushForm({ push, ...target }: PushTarget & { push?: Push }): JSX.Element {
  const submit = async (field: FieldReader): Promise<string | JSX.Element> => {
    const entered = {
      url: field('url').trim(),
      concurrency: field('concurrency') === '' ? undefined : Number(field('concurrency')),
      timeout_ms: field('timeout') === '' ? undefined : parseDurationField(field('timeout'), 'The timeout', 'timeout'),
    };
    const changed = Object.entries(entered).filter(([name, value]) => value !== (push && Reflect.get(push, name)));
    return save(target, {
      ...(push && (await presentSettings(target))),
      ...Object.fromEntries(changed),
      ...headersIn(field),
    });
  };
  return (
    <FormDialog title={`Push the group ${target.group}`} verb="Save" submit={submit}>
      <p>
        The cluster sends each message to this URL as a signed POST request. Workers can then no longer receive from the
        group.
      </p>
      <Field
        label="URL"
        name="url"
        type="url"
        required
        placeholder="https://example.com/hooks"
        defaultValue={push?.url}
      />
      <div class="field-grid">
        <Field
          label="Concurrency"
          name="concurrency"
          type="number"
          min={1}
          placeholder="10"
          required={push !== undefined}
          defaultValue={push?.concurrency.toString()}
        />
        <Field
          label="Timeout"
          name="timeout"
          api_fields="timeout_ms"
          placeholder="30s"
          required={push !== undefined}
          defaultValue={push && formatDuration(push.timeout_ms)}
        />
      </div>
      <HeaderFields count={push?.header_count ?? 0} />
    </FormDialog>
  );
}

/** Replaces the secret, and keeps the other settings. */
export function RotateSecret(target: PushTarget): JSX.Element {
  const submit = async (field: FieldReader): Promise<string | JSX.Element> => {
    const rotation_ms = parseDurationField(field('rotation'), 'The time', 'rotation');
    return save(target, { ...(await presentSettings(target)), rotate_secret: true, rotation_ms });
  };
  return (
    <FormDialog title={`Rotate the secret of the group ${target.group}`} verb="Rotate" submit={submit}>
      <p>For some time, each request is signed with both secrets. Give the receiver the new one meanwhile.</p>
      <Field label="The old secret signs for" name="rotation" api_fields="rotation_ms" required defaultValue="1d" />
    </FormDialog>
  );
}

function HeaderFields({ count }: { count: number }): JSX.Element {
  return (
    <>
      {count > 0 && (
        <Notice tone="info">
          The push has {plural(count, 'header')}, which the cluster never shows. Any that you enter replace them all.
        </Notice>
      )}
      <TextArea label="Headers" name="headers" placeholder="authorization: Bearer …" />
      {count > 0 && (
        <label class="check">
          <input type="checkbox" name="no_headers" /> Send none from now on
        </label>
      )}
    </>
  );
}

/** The field `headers` of the request. It is absent if the push keeps its headers. */
function headersIn(field: FieldReader): object {
  const headers = parseHeaders(field('headers'));
  const has_some = Object.keys(headers).length > 0;
  const wants_none = field('no_headers') !== '';
  if (has_some && wants_none) throw new FieldError('headers', 'Either enter headers, or tick “Send none from now on”.');
  return has_some || wants_none ? { headers } : {};
}

/** Someone else may have changed the push since the dialog opened. If they have stopped it, this rejects. */
async function presentSettings({ queue, group }: PushTarget): Promise<object> {
  const { url, concurrency, timeout_ms, header_count } = await request<Push>(
    'GET',
    queuePath(queue, 'groups', group, 'push'),
  );
  return { url, concurrency, timeout_ms, header_count };
}

async function save({ queue, group }: PushTarget, settings: object): Promise<string | JSX.Element> {
  const { secret } = await request<Push>('PUT', queuePath(queue, 'groups', group, 'push'), settings);
  if (secret === undefined) return `Saved the push of the group ${group}.`;
  return <SecretDialog title={`The signing secret of the group ${group}`} secret={secret} />;
}
