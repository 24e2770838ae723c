/** Renews the person's ID token. A duplicated tab has a copy of the refresh token, so the tabs take turns and share results. */
import { type KeptTokens, needsRenewal, renewTokens, type Tokens } from '../common/queue_api/sign_in.js';
import { isOutdated, storedTokens, storeTokens } from './session.js';

const NAME = 'phxqueue.renewal';
/** How long a tab keeps the lock of a token that it has replaced. A free lock could reach another tab before the news. */
const REPLACED_LOCK_MS = 10_000;
/** How long a tab that has missed a renewal waits for a copy to send the current tokens. */
const CATCH_UP_MS = 5_000;

type Ask = (token: string, refresh_token: string) => Promise<Tokens>;

/** A tab's tokens, or its request for those of a sign-in. */
type News = { readonly tokens: KeptTokens } | { readonly wanted_began_ms: number };

/** The refusal to send a refresh token that has been used. The provider would end the sign-in for all copies of the tab. */
class OutdatedError extends Error {
  readonly code = 'unauthorized';
  override readonly message = 'A copy of this tab has renewed it, and does not answer.';
}

const channel = new BroadcastChannel(NAME);
channel.addEventListener('message', ({ data }: MessageEvent<News>) => {
  const tokens = storedTokens();
  if ('tokens' in data) adopt(data.tokens);
  else if (tokens?.renewal?.began_ms === data.wanted_began_ms) channel.postMessage({ tokens } satisfies News);
});

let last_turn: Promise<unknown> = Promise.resolve();
/** Ends the wait for a lock or for a copy's tokens. */
let waiting: AbortController | undefined;

/** Renews the stored token if it is due, or if it is `refused`. Rejects if that fails and the token is of no more use. */
export async function renewIfNeeded(ask: Ask, refused?: string): Promise<void> {
  const seen = storedTokens();
  if (seen === null || !needsRenewal(seen, refused)) return;
  const turn = last_turn.then(() => renew(seen, ask, refused));
  last_turn = turn.catch(() => undefined);
  await turn;
}

async function renew({ token, renewal }: KeptTokens, ask: Ask, refused: string | undefined): Promise<void> {
  if (renewal === undefined || storedTokens()?.token !== token) return;
  // A tab that was frozen or discarded has missed the news.
  if (isOutdated(renewal)) await catchUp(renewal.began_ms);
  if (storedTokens()?.token !== token) return;
  const release = await lock(`${NAME}.${renewal.began_ms}.${renewal.count}`);
  let is_replaced = false;
  try {
    const kept = storedTokens();
    if (kept?.token !== token) return;
    const tokens = await renewTokens(
      kept,
      isOutdated(renewal) ? () => Promise.reject(new OutdatedError()) : ask,
      refused,
    );
    is_replaced = tokens.renewal?.count !== renewal.count;
    adopt(tokens);
    channel.postMessage({ tokens } satisfies News);
  } finally {
    setTimeout(release, is_replaced ? REPLACED_LOCK_MS : 0);
  }
}

/** The person may have signed out meanwhile, and another tab may have a sign-in of its own, or older tokens. */
function adopt(tokens: KeptTokens): void {
  const [own, other] = [storedTokens()?.renewal, tokens.renewal];
  if (own === undefined || own.began_ms !== other?.began_ms || own.count > other.count) return;
  storeTokens(tokens);
  if (own.count < other.count) waiting?.abort();
}

function catchUp(wanted_began_ms: number): Promise<unknown> {
  waiting = new AbortController();
  const { signal } = waiting;
  channel.postMessage({ wanted_began_ms } satisfies News);
  return new Promise((resolve) => {
    signal.addEventListener('abort', resolve);
    setTimeout(resolve, CATCH_UP_MS);
  });
}

/** Resolves to the function that releases the lock. A page has locks only over HTTPS and on loopback. */
function lock(name: string): Promise<() => void> {
  waiting = new AbortController();
  const { signal } = waiting;
  return new Promise((resolve) => {
    const continueWithoutLock = (): void => resolve(() => undefined);
    if (!isSecureContext) return continueWithoutLock();
    navigator.locks
      .request(name, { signal }, () => new Promise<void>((release) => resolve(release)))
      .catch(continueWithoutLock);
  });
}
