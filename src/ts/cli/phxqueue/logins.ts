/** The tokens that `phxqueue login` has stored, each with the URLs to which it may be sent. */
import { mkdir, rm } from 'node:fs/promises';
import { homedir } from 'node:os';
import { dirname, join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { systemCode } from '../../common/files/disk.js';
import { readPrivateFile, writePrivateFile } from '../../common/files/private_file.js';
import { type KeptTokens, keepTokens, needsRenewal, renewTokens, type Tokens } from '../../common/queue_api/sign_in.js';
import { Backoff, pause } from '../../common/time/backoff.js';
import { errorMessage, PhxError } from '../../errors.js';
import { PhxQueueError } from '../../sdk/base/errors.js';
import type { Transport } from '../../sdk/transport/transport.js';
import type { FolderLock } from '../../wal/files.js';
import { printWarning } from './output.js';

const FILE_BYTES_MAX = 1024 * 1024;
/** The time limit of a renewal. It is longer than a node waits for the provider. */
const RENEWAL_MS_MAX = 15_000;
/** How often a command that runs for long checks whether its token is due. */
const CHECK_MS = 500;
const LOCK_WAIT_MS_MAX = 4 * RENEWAL_MS_MAX;
const LOCK_BACKOFF = { first_ms: 10, longest_ms: 250 };

/** A stored sign-in. */
export interface Login extends KeptTokens {
  readonly urls: readonly string[];
}

/** The stored sign-in that a command uses. */
export class StoredLogin {
  readonly #url_list: string;
  #tokens: KeptTokens;
  #renewal: Promise<void> | undefined;

  private constructor(url_list: string, tokens: KeptTokens) {
    this.#url_list = url_list;
    this.#tokens = tokens;
  }

  /** Returns the sign-in that was made for all URLs of a `--url`, if there is one. */
  static async find(url_list: string): Promise<StoredLogin | undefined> {
    const login = loginFor(await readLogins(), url_list);
    return login && new StoredLogin(url_list, login);
  }

  get token(): string {
    return this.#tokens.token;
  }

  /** Renews the token if it is due, or if it is `refused`, and gives it to the transport. Rejects with a PhxQueueError. */
  async renewIfNeeded(transport: Transport, options: { isFirst: boolean }, refused?: string): Promise<void> {
    if (!needsRenewal(this.#tokens, refused)) return;
    const ask = (token: string, refresh_token: string): Promise<Tokens> => {
      transport.replaceKey(token);
      const request = { body: { refresh_token }, timeoutMs: RENEWAL_MS_MAX, ...options };
      return transport.request<Tokens>('POST', '/sign-in/renew', request).catch(explainRenewal);
    };
    this.#renewal ??= this.#renew(ask, refused).finally(() => {
      this.#renewal = undefined;
      transport.replaceKey(this.token);
    });
    await this.#renewal;
  }

  /** Renews the token in the background until `signal` fires. It reports a failure, and tries again. */
  async keepRenewed(transport: Transport, signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      try {
        await this.renewIfNeeded(transport, { isFirst: false });
        await pause(CHECK_MS, signal);
      } catch (error) {
        if (!signal.aborted) printWarning(errorMessage(error));
        await pause(RENEWAL_MS_MAX, signal);
      }
    }
  }

  async #renew(ask: (token: string, refresh_token: string) => Promise<Tokens>, refused?: string): Promise<void> {
    try {
      await changeLogins(async (logins) => {
        const login = this.#adopt(logins);
        const updated = (): Login[] =>
          logins.map((each) => (each === login ? { ...this.#tokens, urls: each.urls } : each));
        // A full disk must show before the refresh token is used up.
        if (needsRenewal(this.#tokens, refused)) await writeLogins(updated());
        this.#tokens = await renewTokens(this.#tokens, ask, refused);
        return updated();
      });
    } catch (error) {
      if (error instanceof PhxError || error instanceof PhxQueueError || systemCode(error) === undefined) throw error;
      // A rotated refresh token would be lost, so the command keeps to its ID token while that works.
      const problem = `cannot renew your sign-in, because ${loginsFile()} cannot be written (${systemCode(error)})`;
      const failure = new PhxQueueError(
        'unauthorized',
        `${problem}: make its folder writable, free some space, or set XDG_CONFIG_HOME`,
      );
      this.#adopt(await readLogins());
      this.#tokens = await renewTokens(this.#tokens, () => Promise.reject(failure), refused);
    }
  }

  /** Takes over what other commands have done meanwhile. After a logout, or another person's login, nothing renews the token. */
  #adopt(logins: readonly Login[]): Login | undefined {
    const found = loginFor(logins, this.#url_list);
    const login = found !== undefined && subjectOf(found) === subjectOf(this.#tokens) ? found : undefined;
    // The file is behind if the write after a renewal has failed.
    if (login === undefined || !isBehind(login, this.#tokens)) this.#tokens = login ?? { token: this.token };
    return login;
  }
}

/** Stores tokens for the URLs of a `--url`, in the place of all tokens that one of them has. */
export async function storeLogin(url_list: string, tokens: Tokens): Promise<void> {
  await changeLogins((logins) => [...without(logins, url_list), { urls: urlsIn(url_list), ...keepTokens(tokens) }]);
}

/** Deletes all tokens that one of the URLs of a `--url` has, and resolves to them. */
export async function forgetLogins(url_list: string): Promise<Login[]> {
  let forgotten: Login[] = [];
  await changeLogins((logins) => {
    const kept = without(logins, url_list);
    forgotten = logins.filter((login) => !kept.includes(login));
    return kept;
  });
  return forgotten;
}

function isBehind({ renewal: stored }: KeptTokens, { renewal: own }: KeptTokens): boolean {
  return own !== undefined && own.began_ms === stored?.began_ms && stored.count < own.count;
}

function subjectOf({ token }: KeptTokens): unknown {
  return JSON.parse(Buffer.from(token.split('.')[1] ?? '', 'base64url').toString()).sub;
}

/** The command's own request has not been sent, so its outcome is not in doubt. */
function explainRenewal(error: unknown): never {
  if (!(error instanceof PhxQueueError)) throw error;
  throw new PhxQueueError(error.code, `cannot renew your sign-in: ${error.message}`, { retryable: error.retryable });
}

function loginFor(logins: readonly Login[], url_list: string): Login | undefined {
  const wanted = urlsIn(url_list);
  return logins.find(({ urls }) => wanted.every((url) => urls.includes(url)));
}

function without(logins: readonly Login[], url_list: string): Login[] {
  const given = urlsIn(url_list);
  return logins.filter(({ urls }) => !urls.some((url) => given.includes(url)));
}

/** The path counts, because one proxy may serve several clusters. */
function urlsIn(url_list: string): string[] {
  const texts = url_list.split(',').map((text) => text.trim());
  return texts.map((text) => (URL.canParse(text) ? new URL(text).href : text).replace(/\/+$/, ''));
}

function loginsFile(): string {
  return join(process.env['XDG_CONFIG_HOME'] || join(homedir(), '.config'), 'phxqueue', 'logins.json');
}

/** Never rejects, because a command may need no token, and a service's user may have no home folder. */
async function readLogins(): Promise<Login[]> {
  try {
    const logins: Login[] = JSON.parse((await readPrivateFile(loginsFile(), FILE_BYTES_MAX)) ?? '[]');
    return logins.map((login) => ({ ...login, urls: [...login.urls] }));
  } catch (error) {
    // The message of a SyntaxError would quote the file.
    if (error instanceof PhxError) printWarning(error.message);
    else if (systemCode(error) === undefined) printWarning(`${loginsFile()} is damaged: delete it`);
    return [];
  }
}

/** Commands take turns, so that each refresh token is used once, and none is overwritten by an older one. */
async function changeLogins(change: (logins: Login[]) => Login[] | Promise<Login[]>): Promise<void> {
  const folder = dirname(loginsFile());
  await mkdir(folder, { recursive: true, mode: 0o700 });
  const lock = await waitForLock(folder);
  try {
    await writeLogins(await change(await readLogins()));
  } finally {
    await lock.release();
  }
}

function writeLogins(logins: readonly Login[]): Promise<void> {
  const path = loginsFile();
  return logins.length === 0 ? rm(path, { force: true }) : writePrivateFile(path, `${JSON.stringify(logins)}\n`);
}

async function waitForLock(folder: string): Promise<FolderLock> {
  const { lockFolder } = await import('../../wal/folder_lock.js');
  const [backoff, until_ms] = [new Backoff(LOCK_BACKOFF), performance.now() + LOCK_WAIT_MS_MAX];
  for (;;) {
    try {
      return await lockFolder(folder);
    } catch (error) {
      if (!(error instanceof PhxError && error.code === 'LOG_LOCKED') || performance.now() > until_ms) throw error;
      await delay(backoff.next());
    }
  }
}
