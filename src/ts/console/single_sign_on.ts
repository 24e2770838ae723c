/**
 * Signs a person in at the OpenID Connect provider. The page may call only its own origin, so the gateway makes the
 * requests to the provider. The tab keeps the secret of the flow, so that no other tab or browser can finish it.
 */
import { keepTokens } from '../common/queue_api/sign_in.js';
import { RequestError, request } from './api.js';
import type { CodeFlow, Identity, SignedIn } from './api_types.js';
import { go } from './router.js';
import { session, signIn, signOut, storedSecret, storedTokens } from './session.js';

const STORAGE_NAME = 'phxqueue.sign_in';

/** What the tab remembers while it is at the provider. */
interface Departure {
  readonly verifier: string;
  /** The fragment of the view that the person wanted. */
  readonly view: string;
}

/** Whether the gateway has a provider. */
export const has_provider: boolean = document.documentElement.dataset['provider'] === 'yes';

/** Sends the browser to the provider. Rejects with RequestError. */
export async function leaveForProvider(change_account: boolean): Promise<void> {
  const redirect_uri = location.origin + location.pathname;
  const body = { redirect_uri, ...(change_account && { change_account }) };
  const { url, verifier } = await request<CodeFlow>('POST', 'code', body, { base: 'sign-in' });
  sessionStorage.setItem(STORAGE_NAME, JSON.stringify({ verifier, view: location.hash } satisfies Departure));
  location.assign(url);
}

/** Finishes the sign-in if the provider has sent the browser to this page. Call it before the first rendering. */
export async function returnFromProvider(): Promise<void> {
  const answer = new URLSearchParams(location.search);
  if (!has_provider || !(answer.has('code') || answer.has('error'))) return;
  const callback_url = location.origin + location.pathname + location.search;
  const { verifier = '', view = '' }: Partial<Departure> = JSON.parse(sessionStorage.getItem(STORAGE_NAME) ?? '{}');
  sessionStorage.removeItem(STORAGE_NAME);
  // This takes the code out of the address bar and the Back button's list.
  go(location.pathname + view, { replace: true });
  // Neither the Back button nor a link from someone else may end a session.
  if (storedSecret() !== null) return;
  session.set({ state: 'signing_in' });
  try {
    const tokens = keepTokens(
      await request<SignedIn>('POST', 'code/token', { callback_url, verifier }, { base: 'sign-in' }),
    );
    signIn(await request<Identity>('GET', 'whoami', undefined, { secret: tokens.token }), tokens);
  } catch (error) {
    signOut(
      error instanceof Error ? error.message : String(error),
      error instanceof RequestError && error.code === 'forbidden',
    );
  }
}

/** Signs out at once, and then revokes a person's refresh token at the provider. */
export async function signOutAndRevoke(): Promise<void> {
  const { token: secret = null, renewal } = storedTokens() ?? {};
  signOut();
  if (renewal === undefined) return;
  const body = { refresh_token: renewal.refresh_token };
  await request('POST', 'revoke', body, { base: 'sign-in', secret }).catch((error: RequestError) => {
    if (session.value.state !== 'signed_out') return;
    signOut(`This tab has forgotten your sign-in, but the provider has not revoked it. ${error.message}`);
  });
}
