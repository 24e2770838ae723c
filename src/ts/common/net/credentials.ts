/** Loads certificate files, checks them, and follows their changes. */
import { createPrivateKey, type X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import type { Socket } from 'node:net';
import { createSecureContext, type PeerCertificate, type SecureContext } from 'node:tls';
import { errorMessage, PhxError } from '../../errors.js';
import { type Logger, SILENT_LOGGER } from '../diagnostics/logger.js';
import { ThrottledLogger } from '../diagnostics/throttled_logger.js';
import { fileProblem } from '../files/disk.js';
import { parseCertificates, pemOf } from './pem.js';
import { authorityProblem, droppedHosts } from './renewal.js';
import type { ApiTlsSettings, TlsFiles } from './tls_settings.js';

/** The files are read again at most this often. */
const RELOAD_MS = 1_000;
const KEY_USAGE_OIDS = { serverAuth: '1.3.6.1.5.5.7.3.1', clientAuth: '1.3.6.1.5.5.7.3.2' };

/** What the holder of a certificate may do, from most to least. */
export const ROLES = ['node', 'gateway', 'client'] as const;
/** Only a node takes part in Paxos and serves RPC. A gateway may call every method, and a client only some. */
export type Role = (typeof ROLES)[number];

/** The organizational unit (OU) in a certificate's subject that grants a role. */
export function unitOf(role: Role): string {
  return `phxqueue-${role}`;
}

/** The role of a verified certificate. One that names no role is a client's. */
export function roleOf({ subject }: PeerCertificate): Role {
  const units = [subject?.OU].flat();
  return ROLES.find((role) => units.includes(unitOf(role))) ?? 'client';
}

/** The contents of the files, as options of node:tls. */
interface Pem {
  readonly cert: string;
  readonly key: string;
  readonly ca?: string;
}

/** One checked version of the files. */
export interface LoadedCredentials {
  readonly pem: Pem;
  readonly context: SecureContext;
  readonly role: Role;
  /** The local certificate and its intermediates. */
  readonly chain: readonly [X509Certificate, ...X509Certificate[]];
  readonly authorities: readonly X509Certificate[];
}

const by_settings = new WeakMap<ApiTlsSettings, Credentials>();

/**
 * The certificate, key and trusted authorities of one settings object. Invalid changed files are logged, and the last
 * valid ones stay in use. It needs no closing, because its timer runs only while a tracked connection is open.
 */
export class Credentials {
  readonly #files: ApiTlsSettings;
  readonly #sockets = new Set<Socket>();
  #logger: Logger = SILENT_LOGGER;
  #dial_log = new ThrottledLogger(SILENT_LOGGER);
  #loaded: LoadedCredentials;
  #read_at_ms = performance.now();
  #last_problem = '';
  #timer: NodeJS.Timeout | undefined;

  private constructor(files: ApiTlsSettings) {
    this.#files = files;
    this.#loaded = load(files, read(files));
  }

  /**
   * Returns the credentials that all users of this settings object share. They keep the first logger, which is that of
   * the server or application, and not that of a component. Throws PhxError CONFIG.
   */
  static of(files: ApiTlsSettings, logger?: Logger): Credentials {
    const credentials = by_settings.get(files) ?? new Credentials(files);
    by_settings.set(files, credentials);
    if (logger !== undefined && credentials.#logger === SILENT_LOGGER) {
      credentials.#logger = logger;
      credentials.#dial_log = new ThrottledLogger(logger);
    }
    return credentials;
  }

  /** Like `of`, but insists on a CA file. Without one, Node.js would trust every public certificate authority. */
  static mutual(files: TlsFiles, logger?: Logger): Credentials {
    for (const name of ['cert_file', 'key_file', 'ca_file'] as const) {
      if (typeof files?.[name] === 'string' && files[name] !== '') continue;
      throw new PhxError('CONFIG', `tls.${name} must be the path of a PEM file`);
    }
    return Credentials.of(files, logger);
  }

  /** The newest valid version of the files. */
  get current(): LoadedCredentials {
    if (performance.now() - this.#read_at_ms >= RELOAD_MS) this.reload();
    return this.#loaded;
  }

  /** Closes the connection when a certificate authority is removed, because that one may have verified its peer. */
  track(socket: Socket): void {
    this.#sockets.add(socket);
    this.#timer ??= setInterval(() => this.reload(), RELOAD_MS).unref();
    socket.once('close', () => {
      this.#sockets.delete(socket);
      if (this.#sockets.size > 0) return;
      clearInterval(this.#timer);
      this.#timer = undefined;
    });
  }

  /** Logs why a server was not accepted. Callers would otherwise treat it like one that is down, and retry silently. */
  reportUnverified(address: string, error: string): void {
    this.#dial_log.warn('unverified', { address, error }, 'cannot verify a server');
  }

  /** Reads the files now. */
  reload(): void {
    this.#read_at_ms = performance.now();
    try {
      const pem = read(this.#files);
      const { cert, key, ca } = this.#loaded.pem;
      if (pem.cert !== cert || pem.key !== key || pem.ca !== ca) this.#replace(load(this.#files, pem));
      this.#last_problem = '';
    } catch (error) {
      if (!(error instanceof PhxError)) throw error;
      if (error.message !== this.#last_problem) {
        this.#logger.warn({ error: error.message }, 'cannot reload the certificates; the previous ones stay in use');
      }
      this.#last_problem = error.message;
    }
  }

  #replace(fresh: LoadedCredentials): void {
    const { role, chain, authorities } = this.#loaded;
    const { cert_file: file, ca_file, hosts } = this.#files;
    if (ca_file !== undefined && fresh.role !== role) refuse(`${file} now has the role ${fresh.role}, not ${role}`);
    const unusable = ca_file === undefined ? null : authorityProblem(fresh.chain, fresh.authorities);
    if (unusable !== null) refuse(`${file} cannot be used with ${ca_file}: ${unusable}`);
    const dropped = hosts && droppedHosts(chain[0], fresh.chain[0], hosts);
    if (dropped?.problem) refuse(`${file} ${dropped.problem}`);
    if (dropped?.hosts.length)
      this.#logger.warn({ file, hosts: dropped.hosts }, 'the new certificate omits some hosts');
    this.#loaded = fresh;
    const expires = new Date(expiryMs(fresh.chain)).toISOString();
    this.#logger.info({ file, expires, authorities: fresh.authorities.length }, 'reloaded the certificates');
    const isKept = ({ raw }: X509Certificate): boolean => fresh.authorities.some((each) => each.raw.equals(raw));
    if (!authorities.every(isKept)) for (const socket of this.#sockets) socket.destroy();
  }
}

/** When the first of the certificates expires, in Unix milliseconds. */
export function expiryMs(certificates: readonly X509Certificate[]): number {
  return Math.min(...certificates.map(({ validTo }) => Date.parse(validTo)));
}

function read({ cert_file, key_file, ca_file }: ApiTlsSettings): Pem {
  const own = { cert: readText(cert_file), key: readText(key_file) };
  return ca_file === undefined ? own : { ca: readText(ca_file), ...own };
}

function readText(path: string): string {
  try {
    return pemOf(readFileSync(path));
  } catch (error) {
    // The error repeats the path, which would be a private key if a caller has passed its text by mistake.
    if (path.includes('-----BEGIN')) return refuse('a TLS setting holds PEM text, but must be the path of a PEM file');
    return refuse(`cannot read the TLS file ${path}: ${fileProblem(error)}`);
  }
}

function load({ cert_file, key_file, ca_file = '' }: ApiTlsSettings, pem: Pem): LoadedCredentials {
  const chain = parseCertificates(cert_file, pem.cert);
  const [own] = chain;
  const authorities = pem.ca === undefined ? [] : parseCertificates(ca_file, pem.ca);
  if (Date.parse(own.validTo) < Date.now()) refuse(`${cert_file} expired on ${own.validTo}: issue a new certificate`);
  if (Date.parse(own.validFrom) > Date.now()) refuse(`${cert_file} is not valid before ${own.validFrom}`);
  const role = roleOf(own.toLegacyObject());
  // Nodes share one list of authorities, so a node that does not trust itself would lose all its peers.
  const isTrusted = (each: X509Certificate): boolean => authorities.some(({ publicKey }) => each.verify(publicKey));
  if (role === 'node' && pem.ca !== undefined && !chain.some(isTrusted)) {
    refuse(`${cert_file} is not signed by a certificate authority in ${ca_file}`);
  }
  if (pem.ca !== undefined) checkUsages(cert_file, own, role);
  try {
    // node:tls would accept an empty key or one of another algorithm, and then fail every handshake.
    if (pem.key.trim() === '') throw new Error('the file is empty');
    if (!own.checkPrivateKey(createPrivateKey(pem.key))) throw new Error('the two do not match');
    return { pem, role, chain, authorities, context: createSecureContext(pem) };
  } catch (error) {
    return refuse(`${key_file} is not the unencrypted private key of ${cert_file}: ${errorMessage(error)}`);
  }
}

/** Refuses a certificate that no peer would accept. Open connections would hide that until the next reconnect. */
function checkUsages(path: string, { keyUsage }: X509Certificate, role: Role): void {
  for (const usage of role === 'node' ? (['serverAuth', 'clientAuth'] as const) : (['clientAuth'] as const)) {
    // A certificate without the extension allows every usage.
    if (keyUsage?.includes(KEY_USAGE_OIDS[usage]) === false) refuse(`${path} lacks the extended key usage ${usage}`);
  }
}

function refuse(message: string): never {
  throw new PhxError('CONFIG', message);
}
