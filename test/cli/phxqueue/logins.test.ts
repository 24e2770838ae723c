/** What a running command does with the logins that others store meanwhile. */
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
