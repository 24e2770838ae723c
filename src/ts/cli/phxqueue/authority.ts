/** A certificate authority that issues the certificates of a cluster. All keys are ECDSA keys on the curve P-256. */
// @peculiar/x509 needs this import first.
import 'reflect-metadata';
import { createPrivateKey, KeyObject, randomBytes, webcrypto } from 'node:crypto';
import { isIP } from 'node:net';
import * as x509 from '@peculiar/x509';
import { type Role, unitOf } from '../../common/net/credentials.js';
import { parseCertificates } from '../../common/net/pem.js';
import { errorMessage, PhxError } from '../../errors.js';

const ALGORITHM = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' };
/** A certificate is valid from this long before it was made, because the clocks of machines differ. */
const BACKDATE_MS = 3_600_000;

/** A certificate and its private key, as PEM texts. */
export interface KeyPair {
  readonly cert: string;
  readonly key: string;
}

/** The holder of a new certificate. */
export interface Subject {
  readonly name: string;
  readonly role: Role;
  /** The host names and IP addresses under which clients reach the holder. */
  readonly hosts: readonly string[];
  readonly expires: Date;
}

/** Creates a self-signed authority. */
export async function createAuthority(expires: Date): Promise<KeyPair> {
  const keys = await generateKeys();
  const certificate = await x509.X509CertificateGenerator.createSelfSigned({
    // During a rotation two authorities are trusted at once, and their names must differ.
    name: [{ CN: [`PhxQueue CA ${randomBytes(4).toString('hex')}`] }],
    keys,
    signingAlgorithm: ALGORITHM,
    ...validity(expires),
    extensions: [
      new x509.BasicConstraintsExtension(true, 0, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.keyCertSign | x509.KeyUsageFlags.cRLSign, true),
      await x509.SubjectKeyIdentifierExtension.create(keys.publicKey),
    ],
  });
  return toPem(certificate, keys.privateKey);
}

/** Issues a certificate. `authority.cert` may hold several authorities. Rejects with PhxError CONFIG. */
export async function issueCertificate(authority: KeyPair, { name, role, hosts, expires }: Subject): Promise<KeyPair> {
  const { issuer, signingKey } = await openAuthority(authority);
  const keys = await generateKeys();
  const { serverAuth, clientAuth } = x509.ExtendedKeyUsage;
  const names = hosts.map(generalName);
  const certificate = await x509.X509CertificateGenerator.create({
    subject: [{ OU: [unitOf(role)] }, { CN: [name.slice(0, 64)] }],
    issuer: issuer.subjectName,
    publicKey: keys.publicKey,
    signingKey,
    signingAlgorithm: ALGORITHM,
    ...validity(expires),
    extensions: [
      new x509.BasicConstraintsExtension(false, undefined, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.digitalSignature, true),
      new x509.ExtendedKeyUsageExtension(role === 'client' ? [clientAuth] : [serverAuth, clientAuth]),
      await authorityKeyId(issuer),
      ...(names.length === 0 ? [] : [new x509.SubjectAlternativeNameExtension(names)]),
    ],
  });
  return toPem(certificate, keys.privateKey);
}

/** The library misreads an IPv6 address that ends in dotted form. `URL` spells it in hexadecimal, but takes no zone. */
function generalName(host: string): x509.JsonGeneralName {
  const value = isIP(host) === 6 ? new URL(`http://[${host.replace(/%.*/, '')}]`).hostname.slice(1, -1) : host;
  return { type: isIP(host) === 0 ? 'dns' : 'ip', value };
}

/** Verifiers compare this id with the authority's own, which tools compute in different ways (RFC 5280, 4.2.1.2). */
async function authorityKeyId(issuer: x509.X509Certificate): Promise<x509.Extension> {
  const own = issuer.getExtension(x509.SubjectKeyIdentifierExtension);
  if (own !== null) return new x509.AuthorityKeyIdentifierExtension(own.keyId);
  return x509.AuthorityKeyIdentifierExtension.create(issuer.publicKey);
}

async function openAuthority({ cert, key }: KeyPair) {
  try {
    const private_key = createPrivateKey(key);
    const own = parseCertificates('ca.crt', cert).find((each) => each.ca && each.checkPrivateKey(private_key));
    if (own === undefined) throw new Error('ca.key belongs to no certificate authority in ca.crt');
    if (Date.parse(own.validTo) < Date.now()) throw new Error(`it expired on ${own.validTo}`);
    if (private_key.asymmetricKeyDetails?.namedCurve !== 'prime256v1') throw new Error('ca.key is not a P-256 key');
    const der = private_key.export({ type: 'pkcs8', format: 'der' });
    const signingKey = await webcrypto.subtle.importKey('pkcs8', der, ALGORITHM, false, ['sign']);
    return { issuer: new x509.X509Certificate(own.toString()), signingKey };
  } catch (cause) {
    throw new PhxError('CONFIG', `cannot use the certificate authority: ${errorMessage(cause)}`, { cause });
  }
}

function generateKeys(): Promise<webcrypto.CryptoKeyPair> {
  return webcrypto.subtle.generateKey(ALGORITHM, true, ['sign', 'verify']);
}

function validity(notAfter: Date): { notBefore: Date; notAfter: Date } {
  return { notBefore: new Date(Math.min(Date.now(), notAfter.getTime()) - BACKDATE_MS), notAfter };
}

function toPem(certificate: x509.X509Certificate, key: webcrypto.CryptoKey): KeyPair {
  const exported = KeyObject.from(key).export({ type: 'pkcs8', format: 'pem' });
  return { cert: `${certificate.toString('pem')}\n`, key: exported.toString() };
}
