import {
  compactVerify,
  decodeJwt,
  decodeProtectedHeader,
  errors,
  type JWTPayload,
  type ProtectedHeaderParameters,
} from 'jose';
import type { Logger } from '../../../common/diagnostics/logger.js';
import type { Environment } from '../../../common/time/environment.js';
import { checkAudience, readAccount, readClaims } from './claims.js';
import { discover, type ProviderMetadata, type Published } from './discovery.js';
import { Provider } from './provider.js';
import type { OidcSettings } from './settings.js';
import { type IdToken, quoted, TokenRefusal } from './token.js';
import { belongsTo, UserInfo } from './user_info.js';

export type { ProviderMetadata };

/** Only algorithms with a public key. Any holder of the client's secret could sign a token with HS256. */
const ALGORITHM = /^(?:[REP]S(?:256|384|512)|EdDSA|Ed25519)$/;

/** Checks the ID tokens of one provider and client. */
export class Oidc {
  readonly settings: OidcSettings;
  readonly #environment: Environment;
  readonly #provider: Provider;
  readonly #user_info = new UserInfo();

  /** It does not wait for the provider. The wall clock of `environment` decides whether a token has expired. */
  constructor(settings: OidcSettings, environment: Environment, logger: Logger) {
    this.settings = settings;
    this.#environment = environment;
    this.#provider = new Provider(settings.issuer, environment, logger);
  }

  /** The provider's discovery document. Rejects with QueueError `unavailable`. */
  async metadata(): Promise<ProviderMetadata> {
    return (await this.#provider.current()).metadata;
  }

  /** Reads the provider now, and rejects with the reason if that fails. The caller must limit its rate. */
  async probe(signal: AbortSignal): Promise<void> {
    await discover(this.settings.issuer, signal);
  }

  /** Rejects with TokenRefusal, or with QueueError `unavailable` if only the provider could tell. */
  async verify(bearer: string): Promise<IdToken> {
    const [token, access_token] = split(bearer);
    const { header, claims } = decode(token);
    // These two checks come before the signature's, because they give a better reason and need no provider.
    if (typeof header.alg !== 'string' || !ALGORITHM.test(header.alg)) throw wrongAlgorithm(header.alg);
    if (claims.iss !== this.settings.issuer) {
      const ours = `--oidc-issuer is ${quoted(this.settings.issuer)}`;
      throw new TokenRefusal('issuer', `the token has the wrong issuer: it names ${quoted(claims.iss)}, but ${ours}`);
    }
    await this.#checkSignature(token, header.alg);
    const id_token = readClaims(header, claims, this.settings, this.now_ms());
    if (access_token === undefined) return id_token;
    const endpoint = (await this.metadata())['userinfo_endpoint'];
    if (!endpoint || !belongsTo(access_token, claims, header.alg)) {
      throw new TokenRefusal('access_token', 'the access token was not issued with the ID token');
    }
    const more = await this.#user_info.claimsOf(String(endpoint), access_token, id_token.person.subject);
    const { person, groups } = readAccount(more, this.settings);
    return { ...id_token, person: { ...person, ...id_token.person }, groups };
  }

  /** Returns the token that a client sends. It includes the access token only if the groups must come from UserInfo. */
  async bearerOf(id_token: string, access_token: string): Promise<string> {
    const { header, claims } = decode(id_token);
    const lacks_groups = readAccount(claims, this.settings).groups === 'missing';
    const can_ask = (await this.metadata())['userinfo_endpoint'] && belongsTo(access_token, claims, String(header.alg));
    return lacks_groups && can_ask ? `${id_token}~${access_token}` : id_token;
  }

  /** The time by which tokens expire. */
  now_ms(): number {
    return this.#environment.wall_ms();
  }

  /** Returns the subject of a token that the provider has issued to this client, whatever its age. That proves no right. */
  async subjectOf(bearer: string): Promise<string | undefined> {
    const [token] = split(bearer);
    try {
      const { header, claims } = decode(token);
      if (typeof header.alg !== 'string' || !ALGORITHM.test(header.alg)) return undefined;
      // Some providers sign the tokens of all their tenants and clients with the same keys.
      if (claims.iss !== this.settings.issuer) return undefined;
      checkAudience(claims, this.settings.client_id);
      const refusal = await signatureRefusal(token, header.alg, await this.#provider.current());
      return refusal === null ? claims.sub : undefined;
    } catch {
      return undefined;
    }
  }

  /** Ends the background work. */
  close(): void {
    this.#provider.close();
  }

  async #checkSignature(token: string, algorithm: string): Promise<void> {
    const known = await this.#provider.current();
    const first = await signatureRefusal(token, algorithm, known);
    if (first === null) return;
    // The provider may have a new key, even under an old id. While it is down, only an unknown id leaves a doubt.
    const fresh = await this.#provider.refresh().catch((error) => Promise.reject(first.kind === 'key' ? error : first));
    const second = fresh === known ? first : await signatureRefusal(token, algorithm, fresh);
    if (second !== null) throw second;
  }
}

function split(bearer: string): [id_token: string, access_token?: string] {
  const at = bearer.indexOf('~');
  return at < 0 ? [bearer] : [bearer.slice(0, at), bearer.slice(at + 1)];
}

function decode(token: string): { header: ProtectedHeaderParameters; claims: JWTPayload } {
  try {
    const header = decodeProtectedHeader(token);
    // An extension such as `b64` would change what the signature covers.
    if (header.crit === undefined) return { header, claims: decodeJwt(token) };
  } catch {
    // The refusal below says all that the library's message would.
  }
  throw new TokenRefusal('form', 'the token is not a valid JSON Web Token');
}

async function signatureRefusal(token: string, algorithm: string, published: Published): Promise<TokenRefusal | null> {
  const announced = published.metadata['id_token_signing_alg_values_supported'];
  if (Array.isArray(announced) && !announced.includes(algorithm)) return wrongAlgorithm(algorithm);
  try {
    await compactVerify(token, published.findKey, { algorithms: [algorithm] });
    return null;
  } catch (error) {
    return error instanceof errors.JWKSNoMatchingKey
      ? new TokenRefusal('key', 'the token is signed with a key that the provider does not publish')
      : new TokenRefusal('signature', "the token's signature is not valid");
  }
}

function wrongAlgorithm(algorithm: unknown): TokenRefusal {
  const rule = 'it must be signed with a public-key algorithm that the provider announces, such as RS256';
  return new TokenRefusal('algorithm', `the token has the algorithm ${quoted(algorithm)}, but ${rule}`);
}
