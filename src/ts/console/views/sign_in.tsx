import type { JSX } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import { request } from '../api.js';
import type { Identity } from '../api_types.js';
import { Notice } from '../components/feedback.js';
import { Field, type FieldReader, onSubmit } from '../components/fields.js';
import { signIn } from '../session.js';
import { has_provider, leaveForProvider } from '../single_sign_on.js';

interface Props {
  /** Why the previous session or sign-in has ended. */
  readonly reason: string | undefined;
  /** The provider would sign the same account in again without asking. */
  readonly lacks_role: boolean | undefined;
}

/** Offers single sign-on, and asks for an API key. */
export function SignIn({ reason, lacks_role }: Props): JSX.Element {
  const [error, setError] = useState<string>();
  const [is_leaving, setLeaving] = useState(false);
  useEffect(() => {
    document.title = 'Sign in · PhxQueue';
    // The Back button may restore the page as it was when it left for the provider.
    const reset = (): void => setLeaving(false);
    addEventListener('pageshow', reset);
    return () => removeEventListener('pageshow', reset);
  }, []);
  const showFailure = (failure: Error): void => setError(failure.message);
  const leave = (change_account: boolean): void => {
    setError(undefined);
    setLeaving(true);
    leaveForProvider(change_account).catch((failure: Error) => {
      setLeaving(false);
      showFailure(failure);
    });
  };
  const submit = async (field: FieldReader): Promise<void> => {
    const secret = field('secret').trim();
    // A header cannot hold other characters, so the request would fail without a reply.
    if (!/^[!-~]+$/.test(secret)) return setError('An API key has only ASCII letters, digits and punctuation.');
    await request<Identity>('GET', 'whoami', undefined, { secret }).then(
      (identity) => signIn(identity, { token: secret }),
      showFailure,
    );
  };
  return (
    <form class="card form sign-in" onSubmit={onSubmit(submit)}>
      <h1>Sign in</h1>
      <p>
        {has_provider
          ? 'Use your own account or an API key. The browser forgets either when you close this tab.'
          : 'This cluster needs an API key. The browser forgets the key when you close this tab.'}
      </p>
      {(error ?? reason) !== undefined && <Notice tone="bad">{error ?? reason}</Notice>}
      {has_provider && (
        <button type="button" class="primary" onClick={() => leave(false)}>
          Use single sign-on
        </button>
      )}
      {lacks_role && (
        <button type="button" onClick={() => leave(true)}>
          Use another account
        </button>
      )}
      {is_leaving && <p role="status">Waiting for the provider…</p>}
      <Field label="API key" name="secret" type="password" required autofocus={!has_provider} />
      <button type="submit" class={has_provider ? undefined : 'primary'}>
        Sign in
      </button>
      <small>
        An admin can create a key with <code>phxqueue key create</code>.
      </small>
    </form>
  );
}
