/** The commands that sign a person in through OpenID Connect, and out again. */
import { setTimeout as delay } from 'node:timers/promises';
import { type Command, Option } from 'commander';
import { errorMessage } from '../../../errors.js';
import type { CodeFlow, DeviceFlow, Pending, SignedIn } from '../../../gateway/sign_in/routes.js';
import { PhxQueueError } from '../../../sdk/base/errors.js';
import { type Api, withApi } from '../api.js';
import { type Browser, Callback, findBrowser, openPage } from '../browser.js';
import { addClientCommand, type ClientOptions } from '../command.js';
import { forgetLogins, type Login, storeLogin } from '../logins.js';
import { print, printable, printError, printResult, printWarning } from '../output.js';

/** What RFC 8628 adds to the pause when the provider asks for fewer requests. */
const SLOW_DOWN_MS = 5_000;

interface LoginOptions extends ClientOptions {
  readonly device?: boolean;
  readonly changeAccount?: boolean;
}

export function register(program: Command): void {
  addClientCommand(program, 'login', {
    summary: "Sign in as yourself at the cluster's OpenID Connect provider.",
    details: `Opens the provider's page in your browser, or with the program in $BROWSER, and waits until you have signed
      in there. Over SSH or without a display, it acts as with --device unless $BROWSER is set. The tokens are
      stored in phxqueue/logins.json below $XDG_CONFIG_HOME or ~/.config. Later commands send them only to the URLs of
      this --url, and only if they have no API key. They renew the sign-in for as long as the provider allows.`,
    examples: ['phxqueue login --url https://queue.example.com', 'phxqueue login --device'],
  })
    .option('--device', 'Print a link and a code for a browser on any device.')
    .addOption(
      new Option(
        '--change-account',
        'Make the provider ask for the account, even if the browser is signed in.',
      ).conflicts('device'),
    )
    .action(login);
  addClientCommand(program, 'logout', {
    summary: 'Delete the tokens that `phxqueue login` has stored for a URL, and revoke them.',
    details: 'The provider revokes the refresh token. A copy of the ID token stays valid until it expires.',
    examples: ['phxqueue logout --url https://queue.example.com'],
  }).action(logout);
}

async function login(options: LoginOptions): Promise<void> {
  const browser = options.device ? undefined : findBrowser();
  const signed_in = await withApi(
    options,
    (api) => (browser === undefined ? runDeviceFlow(api) : runCodeFlow(api, browser, options)).catch(explainFailure),
    { ignores_login: true },
  );
  await storeLogin(options.url, signed_in);
  if (options.apiKey || options.apiKeyFile !== undefined) {
    printWarning(
      'commands use an API key instead of this sign-in while PHXQUEUE_API_KEY or PHXQUEUE_API_KEY_FILE is set',
    );
  }
  const { person, expires_at, renewal } = signed_in;
  const name = printable(person.email ?? person.subject);
  const end = renewal === undefined ? `until ${expires_at}` : 'for as long as the provider renews the sign-in';
  printResult(options, { person, expires_at }, () => print(`Signed in as ${name} ${end}.`));
}

async function runCodeFlow(api: Api, browser: Browser, { changeAccount }: LoginOptions): Promise<SignedIn> {
  const callback = await Callback.listen();
  try {
    const { url, verifier } = await api.request<CodeFlow>('POST', '/sign-in/code', {
      body: { redirect_uri: callback.url, change_account: changeAccount },
    });
    printError(`Sign in with your browser. If it does not open, visit ${printable(url)}`);
    printError(`If the provider refuses the redirect URI ${callback.url}, register it there, or use --device.`);
    openPage(browser, url);
    return await callback.receive(new URL(url).searchParams.get('state'), (callback_url) =>
      api.request<SignedIn>('POST', '/sign-in/code/token', { body: { callback_url, verifier } }),
    );
  } finally {
    callback.close();
  }
}

async function runDeviceFlow(api: Api): Promise<SignedIn> {
  const flow = await api.request<DeviceFlow>('POST', '/sign-in/device');
  printError(`Open ${printable(flow.url)} and confirm the code ${printable(flow.user_code)}`);
  const body = { device_code: flow.device_code };
  const until_ms = performance.now() + flow.expires_in_ms;
  for (let pause_ms = flow.interval_ms; performance.now() < until_ms; ) {
    await delay(pause_ms);
    const reply = await api.request<SignedIn | Pending>('POST', '/sign-in/device/token', { body }).catch(slowDown);
    if ('token' in reply) return reply;
    if (reply.slow_down) pause_ms += SLOW_DOWN_MS;
  }
  throw new Error('the code has expired: run "phxqueue login" again');
}

/** After a passing failure, the code is still valid. RFC 8628 asks for fewer requests then. */
function slowDown(error: unknown): Pending {
  if (!(error instanceof PhxQueueError && error.retryable)) throw error;
  printWarning(`${error.message}; trying again`);
  return { slow_down: true };
}

/** The usual hint for a refusal, which is to sign in, would not help here. */
function explainFailure(error: unknown): never {
  if (!(error instanceof PhxQueueError)) throw error;
  if (error.code === 'forbidden') {
    throw new Error(
      `${error.message}\nTo use another account, run "phxqueue login --change-account", or sign out at the provider.`,
    );
  }
  const has_no_provider = error.code === 'route_not_found';
  throw new Error(
    has_no_provider
      ? 'this server has no OpenID Connect provider: start it with --oidc-issuer, or use an API key'
      : error.message,
  );
}

async function logout(options: ClientOptions): Promise<void> {
  const logins = await forgetLogins(options.url);
  for (const login of logins) await revoke(login, options);
  const was_signed_in = logins.length > 0;
  printResult(options, { was_signed_in }, () =>
    print(was_signed_in ? 'Signed out.' : `You are not signed in at ${options.url}.`),
  );
}

/** The tokens go only to the URLs of their login. */
async function revoke({ token, renewal, urls }: Login, { apiKeyFile: _, ...options }: ClientOptions): Promise<void> {
  if (renewal === undefined) return;
  const body = { refresh_token: renewal.refresh_token };
  try {
    const { revoked } = await withApi({ ...options, url: urls.join(','), apiKey: token }, (api) =>
      api.request<{ revoked: boolean }>('POST', '/sign-in/revoke', { body }),
    );
    if (!revoked) printWarning('the tokens are deleted, but the provider offers no way to revoke them');
  } catch (error) {
    printWarning(`the tokens are deleted, but not revoked: ${errorMessage(error).split('\n')[0]}`);
  }
}
