/** What a running command does with the logins that others store meanwhile, and if it cannot store its own. */
import { mkdirSync, rmdirSync } from 'node:fs';
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { StoredLogin, storeLogin } from '../../../src/ts/cli/phxqueue/logins.js';
import type { Tokens } from '../../../src/ts/common/queue_api/sign_in.js';
import { Transport } from '../../../src/ts/sdk/transport/transport.js';
import { startReceiver } from '../../gateway/push/fixture.js';
import { scratchFolder } from '../../support/folders.js';

function tokensOf(sub: string, jti: string, expires_in_ms: number): Tokens {
  const claims = Buffer.from(JSON.stringify({ sub, jti })).toString('base64url');
  return { token: `e30.${claims}.`, renewal: { refresh_token: jti, expires_in_ms } };
}

const FIRST = tokensOf('ada', 'first', 0);

/** Resolves to the token of a command that began with Ada's, and finds another login when that is due. */
async function tokenAfter(t: ExecutionContext, later: Tokens): Promise<string | undefined> {
  process.env['XDG_CONFIG_HOME'] = scratchFolder(t);
  const { url, requests } = await startReceiver(t);
  const transport = new Transport(url, { learnsLater: true });
  t.teardown(() => transport.close());
  await storeLogin(url, FIRST);
  const running = await StoredLogin.find(url);
  await storeLogin(url, later);
  await running?.renewIfNeeded(transport, { isFirst: true });
  t.is(requests.length, 0);
  t.is((await StoredLogin.find(url))?.token, later.token);
  return running?.token;
}

test.serial('a running command takes a later login of the same person', async (t) => {
  const later = tokensOf('ada', 'second', 3_600_000);
  t.is(await tokenAfter(t, later), later.token);
});

test.serial("a running command does not take another person's later login", async (t) => {
  t.is(await tokenAfter(t, tokensOf('bob', 'second', 3_600_000)), FIRST.token);
});

/** Starts a command whose token is due. A folder in the place of the draft makes writes fail, as a full disk does. */
async function startRenewing(t: ExecutionContext, onRenewal: (draft: string) => void = () => undefined) {
  const folder = scratchFolder(t);
  process.env['XDG_CONFIG_HOME'] = folder;
  const draft = join(folder, 'phxqueue', 'logins.json.new');
  const sent: string[] = [];
  const { url } = await startReceiver(t, ({ text }, response) => {
    sent.push(JSON.parse(text).refresh_token);
    if (sent.length === 1) onRenewal(draft);
    response.writeHead(200, { 'content-type': 'application/json' });
    response.end(JSON.stringify(tokensOf('ada', `renewal ${sent.length}`, 3_600_000)));
    return undefined;
  });
  const transport = new Transport(url, { learnsLater: true });
  t.teardown(() => transport.close());
  await storeLogin(url, FIRST);
  const login = await StoredLogin.find(url);
  const renew = async (): Promise<void> => login?.renewIfNeeded(transport, { isFirst: true }, login.token);
  return { url, draft, sent, renew };
}

test.serial('a command that cannot write the file does not use up the refresh token', async (t) => {
  const { draft, sent, renew } = await startRenewing(t);
  mkdirSync(draft);
  await t.throwsAsync(renew(), { message: /cannot be written/ });
  rmdirSync(draft);
  await renew();
  t.deepEqual(sent, ['first']);
});

test.serial('a command keeps the renewed tokens that it could not store', async (t) => {
  const { url, draft, sent, renew } = await startRenewing(t, mkdirSync);
  await renew();
  rmdirSync(draft);
  await renew();
  t.deepEqual(sent, ['first', 'renewal 1']);
  t.is((await StoredLogin.find(url))?.token, tokensOf('ada', 'renewal 2', 0).token);
});
