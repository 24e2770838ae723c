/** The dialogs that set the push of a group and rotate its secret. */
import type { JSX } from 'preact';
import { formatDuration } from '../../common/time/duration.js';
import { queuePath, request } from '../api.js';
import type { Push } from '../api_types.js';
import { parseHeaders } from '../components/content_fields.js';
import { FormDialog, SecretDialog } from '../components/dialog.js';
import { Notice } from '../components/feedback.js';
import { Field, type FieldReader, TextArea } from '../components/fields.js';
import { parseDurationField, plural } from '../format.js';

/** The group whose messages are pushed. */
export interface PushTarget {
  readonly queue: string;
  readonly group: string;
}

/** Starts a push or, given `push`, changes it. */
export function PushForm({ push, ...target }: PushTarget & { push?: Push }): JSX.Element {
  const submit = (field: FieldReader): Promise<string | JSX.Element> =>
    save(target, field, push, {
      url: field('url').trim(),
      ...(field('concurrency') !== '' && { concurrency: Number(field('concurrency')) }),
      ...(field('timeout') !== '' && { timeout_ms: parseDurationField(field('timeout'), 'The timeout') }),
    });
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
          defaultValue={push?.concurrency.toString()}
        />
        <Field
          label="Timeout"
          name="timeout"
          placeholder="30s"
          defaultValue={push && formatDuration(push.timeout_ms)}
        />
      </div>
      <HeaderFields count={push?.header_count ?? 0} />
    </FormDialog>
  );
}

/** Replaces the secret, and keeps the other settings. */
export function RotateSecret({ push, ...target }: PushTarget & { push: Push }): JSX.Element {
  const { url, concurrency, timeout_ms, header_count } = push;
  const submit = async (field: FieldReader): Promise<string | JSX.Element> => {
    const rotation_ms = parseDurationField(field('rotation'), 'The time');
    return save(target, field, push, { url, concurrency, timeout_ms, rotate_secret: true, rotation_ms });
  };
  return (
    <FormDialog title={`Rotate the secret of the group ${target.group}`} verb="Rotate" submit={submit}>
      <p>For some time, each request is signed with both secrets. Give the receiver the new one meanwhile.</p>
      <Field label="The old secret signs for" name="rotation" required defaultValue="1d" />
      {header_count > 0 && <HeaderFields count={header_count} />}
    </FormDialog>
  );
}

function HeaderFields({ count }: { count: number }): JSX.Element {
  return (
    <>
      {count > 0 && (
        <Notice tone="warning">
          This replaces the push's {plural(count, 'header')}, which the cluster never shows. Enter all headers again.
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

async function save(
  { queue, group }: PushTarget,
  field: FieldReader,
  old: Push | undefined,
  settings: object,
): Promise<string | JSX.Element> {
  const headers = parseHeaders(field('headers'));
  if (old?.header_count && (Object.keys(headers).length === 0) === (field('no_headers') === '')) {
    throw new Error('Either enter the headers again, or tick “Send none from now on”.');
  }
  const { secret } = await request<Push>('PUT', queuePath(queue, 'groups', group, 'push'), { ...settings, headers });
  if (secret === undefined) return `Saved the push of the group ${group}.`;
  return <SecretDialog title={`The signing secret of the group ${group}`} secret={secret} />;
}
