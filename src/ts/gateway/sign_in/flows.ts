/** The steps of the code flow with PKCE (RFC 7636) and of the device flow (RFC 8628), and the renewal of their tokens. */
import { createHmac } from 'node:crypto';
import type {
  ClientAuth,
  Configuration,
  CustomFetch,
  ServerMetadata,
  TokenEndpointResponse,
  TokenEndpointResponseHelpers,
} from 'openid-client';
import type { Tokens } from '../../common/queue_api/sign_in.js';
import { errorMessage } from '../../errors.js';
import { ApiError, invalidField } from '../api/problem.js';
import type { Oidc } from '../auth/oidc/oidc.js';
import { readClientSecret } from '../auth/oidc/settings.js';
import { TokenRefusal } from '../auth/oidc/token.js';
import { sharedCall } from '../cluster/shared_call.js';
import { explainFailedRenewal, explainFailure, isClientRefused, type Library } from './failures.js';
import { FairQueue, type Source } from './fair_queue.js';
import {
  checkOfflineEnd,
  decodeRefreshToken,
  encodeRefreshToken,
  OFFLINE_HOURS_MAX,
  type RefreshToken,
} from './offline.js';
import type { CodeFlow, DeviceFlow, Pending } from './routes.js';

/** Shorter than the time for which the console and the command line wait. */
const PROVIDER_TIMEOUT_S = 10;
/** How long one check that the provider is up serves all sign-ins. */
const PROBE_REUSE_MS = 1_000;
const OFFLINE = 'offline_access';
const DEVICE_GRANT = 'urn:ietf:params:oauth:grant-type:device_code';
/** The default of RFC 8628. */
const POLL_INTERVAL_S = 5;
/** The `device_code` of a client is the PKCE verifier, "~" and the provider's code, because no node remembers the verifier. */
const DEVICE_CODE = /^([\w-]{43})~(.+)$/;

type Step = 'code' | 'device' | 'poll' | 'renew' | 'revoke';
type TokenReply = TokenEndpointResponse & TokenEndpointResponseHelpers;

/** Talks to the provider. Each step rejects with an error whose message tells a person why it has failed. */
export class Flows {
  readonly #oidc: Oidc;
  readonly #library: Library;
  readonly #fail = (error: unknown): never => explainFailure(this.#library, error);
  readonly #queue = new FairQueue();
  /** It is separate from the reads of signing keys, so that sign-ins cannot use up their limit. */
  readonly #probe: () => Promise<unknown>;

  constructor(oidc: Oidc, library: Library) {
    this.#library = library;
    this.#oidc = oidc;
    this.#probe = sharedCall(PROBE_REUSE_MS, () => oidc.probe(AbortSignal.timeout(1_000 * PROVIDER_TIMEOUT_S)));
  }

  /** The provider accepts only a `redirect_uri` that is registered with it, so no node needs to know its public URL. */
  async startCodeFlow(redirect_uri: string, changes_account: boolean): Promise<CodeFlow> {
    parseUrl('redirect_uri', redirect_uri);
    // Otherwise the browser would leave the console, which still takes a key, for an error page.
    await this.#probe().catch((error: unknown) => {
      throw new ApiError('unavailable', `cannot reach the provider: ${errorMessage(error)}`);
    });
    const configuration = this.#configuration(await this.#metadata());
    const verifier = this.#library.randomPKCECodeVerifier();
    const url = this.#library.buildAuthorizationUrl(configuration, {
      ...this.#wantedClaims(configuration),
      redirect_uri,
      ...this.#prompts(configuration, changes_account),
      ...(await this.#challenge(verifier)),
      state: derive(verifier, 'state'),
      nonce: derive(verifier, 'nonce'),
    });
    return { url: url.href, verifier };
  }

  /** Checks the nonce of the ID token. */
  async finishCodeFlow(source: Source, callback_url: string, verifier: string): Promise<Tokens> {
    const url = parseUrl('callback_url', callback_url);
    const state = derive(verifier, 'state');
    // The library checks it too, but only after the step has been counted.
    if (verifier === '' || url.searchParams.get('state') !== state) {
      throw new TokenRefusal('state', 'the state is wrong, so this browser tab has not started the sign-in: try again');
    }
    const checks = { pkceCodeVerifier: verifier, expectedState: state, expectedNonce: derive(verifier, 'nonce') };
    const reply = this.#ask('code', source, (client) => this.#library.authorizationCodeGrant(client, url, checks));
    return this.#tokensOf(await reply.catch(this.#fail));
  }

  async startDeviceFlow(source: Source): Promise<DeviceFlow> {
    if ((await this.#metadata()).device_authorization_endpoint === undefined) {
      throw new ApiError(
        'conflict',
        'the provider does not offer the device flow: turn it on there, sign in on a machine with a browser, or use an API key',
      );
    }
    // Keycloak requires PKCE here too, if the client requires it at all.
    const verifier = this.#library.randomPKCECodeVerifier();
    const challenge = await this.#challenge(verifier);
    const reply = await this.#ask('device', source, (client) => {
      client[this.#library.customFetch] = fetchDeviceReply;
      return this.#library.initiateDeviceAuthorization(client, { ...this.#wantedClaims(client), ...challenge });
    }).catch(this.#fail);
    return {
      url: reply.verification_uri_complete ?? reply.verification_uri,
      user_code: reply.user_code,
      device_code: `${verifier}~${reply.device_code}`,
      interval_ms: 1_000 * (reply.interval ?? POLL_INTERVAL_S),
      expires_in_ms: 1_000 * reply.expires_in,
    };
  }

  /** Asks the provider once, so that no request waits for a person. Resolves to the tokens if there are any. */
  async pollDeviceFlow(source: Source, code_with_verifier: string): Promise<Tokens | Pending> {
    const [, code_verifier, device_code = code_with_verifier] = DEVICE_CODE.exec(code_with_verifier) ?? [];
    const parameters = { device_code, ...(code_verifier !== undefined && { code_verifier }) };
    return this.#ask('poll', source, (client) =>
      this.#library.genericGrantRequest(client, DEVICE_GRANT, parameters),
    ).then(
      (reply) => this.#tokensOf(reply),
      (error: unknown) => {
        const code = error instanceof this.#library.ResponseBodyError ? error.error : undefined;
        return code === 'authorization_pending' || code === 'slow_down'
          ? { slow_down: code === 'slow_down' }
          : this.#fail(error);
      },
    );
  }

  /** Gets new tokens for as long as the provider renews them. */
  async renew(source: Source, refresh_token: string, old_token: string | undefined): Promise<Tokens> {
    const old = decodeRefreshToken(refresh_token, readClientSecret(this.#oidc.settings));
    if (this.#is_offline || old.ends_at_ms !== undefined) checkOfflineEnd(old, this.#oidc.now_ms());
    const subject = await this.#oidc.subjectOf(old_token ?? '');
    const reply = await this.#ask('renew', ownSource(subject) ?? source, (client) =>
      this.#library.refreshTokenGrant(client, old.token),
    ).catch((error: unknown) => explainFailedRenewal(this.#library, error, old.token));
    // The holder may have cut the end off.
    if (grantsOffline(reply)) checkOfflineEnd(old, this.#oidc.now_ms());
    const tokens = await this.#tokensOf(reply, old);
    if (subject !== undefined && reply.claims()?.sub !== subject)
      throw new TokenRefusal('answer', 'the refresh token belongs to another person than the ID token');
    return tokens;
  }

  /** Revokes a refresh token (RFC 7009). Resolves to false if the provider has no endpoint for that. */
  async revoke(source: Source, refresh_token: string, old_token: string | undefined): Promise<boolean> {
    if (!(await this.#metadata()).revocation_endpoint) return false;
    const { token } = decodeRefreshToken(refresh_token);
    const subject = await this.#oidc.subjectOf(old_token ?? '');
    await this.#ask('revoke', ownSource(subject) ?? source, (client) =>
      this.#library.tokenRevocation(client, token, { token_type_hint: 'refresh_token' }),
    ).catch((error: unknown) => explainFailure(this.#library, error, token));
    return true;
  }

  get #is_offline(): boolean {
    return this.#oidc.settings.scopes?.includes(OFFLINE) === true;
  }

  /** A provider that does not rotate refresh tokens may send none with a renewal. */
  async #tokensOf(reply: TokenReply, old?: RefreshToken): Promise<Tokens> {
    const [{ id_token, access_token, refresh_token: next = old?.token }, claims] = [reply, reply.claims()];
    if (id_token === undefined || claims === undefined) {
      throw new TokenRefusal('no token', 'the provider has sent no ID token: allow the scope "openid" for this client');
    }
    const token = await this.#oidc.bearerOf(id_token, access_token);
    if (next === undefined) return { token };
    const is_offline = this.#is_offline || grantsOffline(reply);
    const first_end_ms = is_offline ? Math.floor(this.#oidc.now_ms()) + OFFLINE_HOURS_MAX * 3_600_000 : undefined;
    const ends_at_ms = old?.ends_at_ms ?? first_end_ms;
    const refresh_token = encodeRefreshToken({ token: next, ends_at_ms }, readClientSecret(this.#oidc.settings));
    return { token, renewal: { refresh_token, expires_in_ms: Math.max(0, 1_000 * claims.exp - Date.now()) } };
  }

  /**
   * Makes a request as the client. A provider does not say which of its ways to authenticate a client is registered for,
   * so a refusal of the client leads to the next way. If it refuses all, the first refusal counts.
   */
  async #ask<Reply>(step: Step, source: Source, request: (client: Configuration) => Promise<Reply>): Promise<Reply> {
    await this.#queue.turn(source);
    const metadata = await this.#metadata();
    let refusal: unknown;
    for (const way of waysToAuthenticate(this.#library, metadata, readClientSecret(this.#oidc.settings), step)) {
      try {
        return await request(this.#configuration(metadata, way));
      } catch (error) {
        if (!isClientRefused(this.#library, error)) throw error;
        refusal ??= error;
      }
    }
    throw refusal;
  }

  async #challenge(verifier: string): Promise<Record<string, string>> {
    return { code_challenge: await this.#library.calculatePKCECodeChallenge(verifier), code_challenge_method: 'S256' };
  }

  async #metadata(): Promise<ServerMetadata> {
    // The document was parsed from JSON.
    return Object(await this.#oidc.metadata());
  }

  #configuration(metadata: ServerMetadata, authentication?: ClientAuth): Configuration {
    const { settings } = this.#oidc;
    const configuration = new this.#library.Configuration(metadata, settings.client_id, undefined, authentication);
    configuration.timeout = PROVIDER_TIMEOUT_S;
    // The settings and the metadata allow http only on loopback.
    if (new URL(settings.issuer).protocol === 'http:') this.#library.allowInsecureRequests(configuration);
    return configuration;
  }

  /**
   * The parameters that ask for the e-mail address and the groups. Some providers give the groups only with a scope of
   * that name or with `profile`, and others refuse a scope that they do not list. One that follows OpenID Connect Core 5.4
   * to the letter puts a claim into the ID token only if the parameter `claims` names it.
   */
  #wantedClaims(configuration: Configuration): Record<string, string> {
    const { scopes, groups_claim } = this.#oidc.settings;
    const { scopes_supported = ['email', 'profile'], claims_parameter_supported } = configuration.serverMetadata();
    // Keycloak's tokens for `offline_access` outlast the person's session, so only the operator adds that scope.
    const offered = ['email', 'profile', 'groups', groups_claim].filter((scope) => scopes_supported.includes(scope));
    const wanted = (scopes ?? offered).filter((scope) => scope !== OFFLINE || !lacksOfflineScope(configuration));
    const claims = JSON.stringify({ id_token: { email: null, email_verified: null, [groups_claim]: null } });
    return {
      scope: [...new Set(['openid', ...wanted])].join(' '),
      ...(claims_parameter_supported === true && { claims }),
    };
  }

  /** The parameters that make the provider give an offline token, and ask for the account although it has a session. */
  #prompts(configuration: Configuration, changes_account: boolean): Record<string, string> {
    const metadata = configuration.serverMetadata();
    // OpenID Connect Core 11 requires consent. Entra ID does not, and refuses it where only admins may consent.
    const needs_consent = this.#is_offline && metadata['cloud_instance_name'] === undefined;
    // Every provider must know `login`, but Google documents only `select_account`.
    const account = metadata.issuer === 'https://accounts.google.com' ? 'select_account' : 'login';
    const prompt = [...(changes_account ? [account] : []), ...(needs_consent ? ['consent'] : [])].join(' ');
    return {
      ...(prompt !== '' && { prompt }),
      // Google refuses the scope `offline_access`, and takes this in its place.
      ...(this.#is_offline && lacksOfflineScope(configuration) && { access_type: 'offline' }),
    };
  }
}

/** The holder of an ID token, even an expired one, does not wait among the anonymous callers. */
function ownSource(subject: string | undefined): Source | undefined {
  return subject === undefined ? undefined : ['person', subject];
}

/**
 * `state` and the nonce are hashes of the verifier, which only the browser tab keeps (OpenID Connect Core 15.5.2). So
 * any node can check them, and a leaked URL does not give the verifier away.
 */
function derive(verifier: string, purpose: 'state' | 'nonce'): string {
  return createHmac('sha256', verifier).update(purpose).digest('base64url');
}

/**
 * The form comes first, because Google does not decode a secret in HTTP Basic, and Dex ignores it in the device flow.
 * Basic is the standard's default. Entra ID treats a device as a public client, which must send no secret.
 */
function waysToAuthenticate(
  library: Library,
  metadata: ServerMetadata,
  secret: string | undefined,
  step: Step,
): ClientAuth[] {
  if (secret === undefined) return [library.None()];
  const announced = metadata.token_endpoint_auth_methods_supported ?? ['client_secret_basic'];
  const has_basic = announced.includes('client_secret_basic');
  return [
    ...(announced.includes('client_secret_post') || !has_basic ? [library.ClientSecretPost(secret)] : []),
    ...(has_basic ? [library.ClientSecretBasic(secret)] : []),
    ...(step === 'code' ? [] : [library.None()]),
  ];
}

/** Google names the link `verification_url`, and the library refuses a reply without the standard's name. */
async function fetchDeviceReply(...[url, options]: Parameters<CustomFetch>): Promise<Response> {
  const response = await fetch(url, { ...options, body: options.body ?? null });
  const reply =
    response.status === 200
      ? Object(
          await response
            .clone()
            .json()
            .catch(() => null),
        )
      : {};
  return 'verification_url' in reply ? Response.json({ verification_uri: reply.verification_url, ...reply }) : response;
}

/** A person can add the scope to the authorization URL, so the node's own scopes do not tell. */
function grantsOffline({ scope = '' }: TokenReply): boolean {
  return scope.split(' ').includes(OFFLINE);
}

function lacksOfflineScope(configuration: Configuration): boolean {
  return configuration.serverMetadata().scopes_supported?.includes(OFFLINE) === false;
}

function parseUrl(field: string, text: string): URL {
  if (/^https?:\/\//.test(text) && URL.canParse(text)) return new URL(text);
  throw invalidField(field, 'must be an http or https URL');
}
