/** Runs a real OpenID Connect provider, `oidc-provider`, on loopback. Its pages are plain forms that load nothing. */
import { createHash, generateKeyPairSync, type KeyObject, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { decodeJwt, type JWTPayload, SignJWT } from 'jose';
import Provider, { type Configuration, type KoaContextWithOIDC } from 'oidc-provider';
import type { Page } from 'playwright-core';
import { freePorts } from './free_ports.js';

/** The id of the provider's only client. */
export const CLIENT_ID = 'phxqueue';
/** The console may be at the root of any loopback port, or below this path. */
export const PROXY_PREFIX = '/queues';

const KEY_ID = 'test';
const LIFETIME_S = 3_600;
const LOGIN_FORM = `<form method="post"><label>User name <input name="name"></label>
  <button>Continue</button><button name="refuses" value="yes">Refuse</button></form>`;

let signing_key: KeyObject | undefined;

/** The providers of a process share one key, because generating it takes longer than most tests. */
function signingKey(): KeyObject {
  signing_key ??= generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey;
  return signing_key;
}

/** Options of a {@link TestProvider}. */
export interface TestProviderOptions {
  /** The groups of each user name. The name is the subject, and NAME@example.com is the e-mail address. */
  readonly people: Readonly<Record<string, readonly string[]>>;
  /**
   * Whether the client has a secret.
   * @default true
   */
  readonly has_secret?: boolean;
  /**
   * Replaces parts of the provider's configuration.
   * @default an ID token has the groups only if the scope `groups` was requested
   */
  readonly configuration?: Configuration;
}

/** A request of the client to the provider. */
export interface ClientRequest {
  readonly path: string;
  readonly form: URLSearchParams;
  readonly has_basic: boolean;
}

/** A provider with one client, which may use the code flow with PKCE and the device flow. A refresh token works once. */
export class TestProvider {
  readonly issuer: string;
  readonly client_secret: string | undefined;
  /** The path of each request so far. */
  readonly requests: string[] = [];
  /** The ID tokens, access tokens and refresh tokens that have been issued. */
  readonly tokens: string[] = [];
  /** These claims replace those of the next ID tokens, which are signed correctly all the same. */
  changed_claims: JWTPayload = {};
  /** Whether an ID token has the hash of its access token, as those of Okta and Keycloak do. */
  adds_at_hash = false;
  /** Imitates a stricter provider: it may refuse a request of the client with "ERROR" or "ERROR: DESCRIPTION". */
  refuses: (request: ClientRequest) => string | false = () => false;
  /** The name of the link in the reply that starts a device flow. */
  link_name = 'verification_uri';
  /** While it is set, the provider drops every connection. */
  is_down = false;
  readonly #session_ids = new Set<string>();
  readonly #folder: string;
  readonly #key: KeyObject = signingKey();
  readonly #provider: Provider;
  readonly #server: Server;

  private constructor(port: number, folder: string, options: TestProviderOptions) {
    this.issuer = `http://127.0.0.1:${port}`;
    this.client_secret = options.has_secret === false ? undefined : randomBytes(24).toString('hex');
    this.#folder = folder;
    this.#provider = new Provider(this.issuer, configurationOf(options, this.#key, this.client_secret));
    this.#provider.use(async (context, next) => {
      if (['/token', '/device/auth'].includes(context.path) && (await this.#isRefused(context))) return;
      await next();
      if (context.path === '/device/auth' && context.status === 200) {
        const { verification_uri, ...reply } = Object(context.body);
        // Without an interval, a client pauses for 5 seconds.
        context.body = { ...reply, [this.link_name]: verification_uri, interval: 1 };
      }
      if (context.path === '/token' && context.status === 200) await this.#onTokens(Object(context.body));
    });
    this.#provider.on('session.saved', ({ uid }) => this.#session_ids.add(uid));
    const serve = this.#provider.callback();
    this.#server = createServer((request, response) => {
      const { pathname } = new URL(request.url ?? '', this.issuer);
      this.requests.push(pathname);
      if (this.is_down) request.socket.destroy();
      else if (!pathname.startsWith('/interaction/')) void serve(request, response);
      else this.#interact(request, response).catch((error: unknown) => response.writeHead(500).end(String(error)));
    });
  }

  /** Resolves once the provider listens. */
  static async start(options: TestProviderOptions): Promise<TestProvider> {
    const [port = 0] = await freePorts(1);
    const provider = new TestProvider(port, await mkdtemp(join(tmpdir(), 'phxqueue-provider-')), options);
    await writeFile(join(provider.#folder, 'secret'), `${provider.client_secret}\n`, { mode: 0o600 });
    await once(provider.#server.listen(port, '127.0.0.1'), 'listening');
    return provider;
  }

  /** The file with the client's secret, if it has one. */
  get secret_file(): string | undefined {
    return this.client_secret === undefined ? undefined : join(this.#folder, 'secret');
  }

  /** The flags of `phxqueue serve` for this provider. `roles` has the name of a key for each group. */
  flags(roles: Readonly<Record<string, string>>): string[] {
    return [
      ...['--oidc-issuer', this.issuer, '--oidc-client-id', CLIENT_ID],
      ...(this.secret_file === undefined ? [] : ['--oidc-client-secret-file', this.secret_file]),
      ...Object.entries(roles).flatMap(([group, key]) => ['--oidc-role', `${group}=${key}`]),
    ];
  }

  /** Signs in a page that shows the console's sign-in form, and waits until the console shows the person. */
  async signIn(page: Page, name: string): Promise<void> {
    await page.getByRole('button', { name: 'Use single sign-on' }).click();
    await this.logIn(page, name);
    await page.getByRole('banner').getByText(`${name}@example.com`).waitFor();
  }

  /** Fills in the provider's own form. */
  async logIn(page: Page, name: string): Promise<void> {
    await page.getByLabel('User name').fill(name);
    await page.getByRole('button', { name: 'Continue' }).click();
  }

  /**
   * Does without a browser what a person does at the provider: opens a URL and submits each form. A null name refuses.
   * Resolves to the last URL, which in the code flow is the client's callback.
   */
  async visit(url: string, name: string | null): Promise<string> {
    const cookies = new Map<string, string>();
    let [next, form]: [URL, URLSearchParams | null] = [new URL(url), null];
    for (let step = 0; step < 20 && next.origin === this.issuer; step += 1) {
      const headers = { cookie: [...cookies.values()].join('; ') };
      const response: Response = await fetch(next, {
        method: form ? 'POST' : 'GET',
        body: form,
        headers,
        redirect: 'manual',
      });
      for (const [pair = ''] of response.headers.getSetCookie().map((line) => line.split(';'))) {
        cookies.set(pair.slice(0, pair.indexOf('=')), pair);
      }
      const [location, html] = [response.headers.get('location'), await response.text()];
      if (location === null && !html.includes('<form')) break;
      const hidden = [...html.matchAll(/type="hidden" name="(\w+)" value="([^"]*)"/g)];
      const fields = Object.fromEntries(hidden.map(([, field, value]) => [field, value]));
      form =
        location === null
          ? new URLSearchParams({ ...fields, ...(name === null ? { refuses: 'yes' } : { name }) })
          : null;
      next = new URL(location ?? /action="([^"]+)"/.exec(html)?.[1] ?? '', next);
    }
    return next.href;
  }

  /** Ends everyone's session, as an administrator can. */
  async endSessions(): Promise<void> {
    for (const uid of this.#session_ids) await (await this.#provider.Session.findByUid(uid))?.destroy();
  }

  async close(): Promise<void> {
    this.#server.close();
    this.#server.closeAllConnections();
    await rm(this.#folder, { recursive: true, force: true });
  }

  async #isRefused(context: Pick<KoaContextWithOIDC, 'req' | 'path' | 'status' | 'body'>): Promise<boolean> {
    const { req: request, path } = context;
    // The provider takes a body that has been read from this property.
    const { body } = Object.assign(request, { body: await text(request) });
    const refusal = this.refuses({
      path,
      form: new URLSearchParams(body),
      has_basic: 'authorization' in request.headers,
    });
    if (refusal === false) return false;
    const [error, error_description] = refusal.split(': ');
    [context.status, context.body] = [error === 'too_many_requests' ? 429 : 400, { error, error_description }];
    return true;
  }

  /** Asks for a user name, and consents to whatever the client has requested. */
  async #interact(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const provider = this.#provider;
    const { params, prompt, session } = await provider.interactionDetails(request, response);
    if (prompt.name === 'consent') {
      const grant = new provider.Grant({ accountId: session?.accountId, clientId: CLIENT_ID });
      grant.addOIDCScope(String(params['scope']));
      grant.addOIDCClaims(Object(prompt.details).missingOIDCClaims ?? []);
      return provider.interactionFinished(request, response, { consent: { grantId: await grant.save() } });
    }
    if (request.method === 'GET') return void response.setHeader('content-type', 'text/html').end(pageWith(LOGIN_FORM));
    const form = new URLSearchParams(await text(request));
    const result = form.has('refuses')
      ? { error: 'access_denied', error_description: 'the user has refused' }
      : { login: { accountId: form.get('name') ?? '' } };
    return provider.interactionFinished(request, response, result);
  }

  async #onTokens(reply: { id_token: string; access_token: string; refresh_token?: string }): Promise<void> {
    const at_hash = createHash('sha256').update(reply.access_token).digest().toString('base64url', 0, 16);
    const changes = { ...(this.adds_at_hash && { at_hash }), ...this.changed_claims };
    const claims = { ...decodeJwt(reply.id_token), ...changes };
    if (Object.keys(changes).length > 0) {
      reply.id_token = await new SignJWT(claims).setProtectedHeader({ alg: 'RS256', kid: KEY_ID }).sign(this.#key);
    }
    this.tokens.push(reply.id_token, reply.access_token, ...(reply.refresh_token ? [reply.refresh_token] : []));
  }
}

function configurationOf(
  { people, configuration }: TestProviderOptions,
  key: KeyObject,
  secret: string | undefined,
): Configuration {
  const show = (context: KoaContextWithOIDC, html: string): void => {
    context.type = 'html';
    context.body = pageWith(html);
  };
  return {
    clients: [
      {
        client_id: CLIENT_ID,
        ...(secret === undefined ? { token_endpoint_auth_method: 'none' } : { client_secret: secret }),
        // A native client's redirect URIs match any port of loopback.
        application_type: 'native',
        redirect_uris: ['http://127.0.0.1/', `http://127.0.0.1${PROXY_PREFIX}/`],
        grant_types: ['authorization_code', 'refresh_token', 'urn:ietf:params:oauth:grant-type:device_code'],
      },
    ],
    jwks: { keys: [{ ...key.export({ format: 'jwk' }), kid: KEY_ID }] },
    cookies: { keys: [randomBytes(16).toString('hex')] },
    // Like Keycloak, it gives every sign-in a refresh token that ends with the session.
    issueRefreshToken: () => true,
    rotateRefreshToken: true,
    pkce: { required: () => true },
    claims: { openid: ['sub'], email: ['email', 'email_verified'], groups: ['groups'] },
    // Like most providers, it puts the claims of the requested scopes into the ID token.
    conformIdTokenClaims: false,
    findAccount: (_context, name) => ({
      accountId: name,
      claims: () => ({ sub: name, email: `${name}@example.com`, email_verified: true, groups: people[name] ?? [] }),
    }),
    ttl: Object.fromEntries(
      ['AccessToken', 'DeviceCode', 'Grant', 'IdToken', 'Interaction', 'RefreshToken', 'Session'].map((name) => [
        name,
        LIFETIME_S,
      ]),
    ),
    renderError: (context, { error }) => show(context, error),
    ...configuration,
    features: {
      devInteractions: { enabled: false },
      revocation: { enabled: true },
      deviceFlow: {
        enabled: true,
        userCodeInputSource: (context, form, _out, error) => show(context, error ? 'Refused' : form),
        userCodeConfirmSource: (context, form) =>
          show(context, `${form}<button form="op.deviceConfirmForm">Confirm</button>`),
        successSource: (context) => show(context, 'Signed in'),
      },
      ...configuration?.features,
    },
  };
}

/** The empty icon saves the browser a request that would fail. */
function pageWith(html: string): string {
  return `<!doctype html><title>Provider</title><link rel="icon" href="data:,">${html}`;
}
