/**
 * Creates CAs, and issues and renews certificates, without touching a file. Bad input rejects with INVALID_ARGUMENT.
 * Load this module with `import()`, because the X.509 library is slow to load.
 */

// The X.509 library needs the Reflect metadata API when it loads.
import 'reflect-metadata'
import { createPrivateKey, KeyObject, randomBytes, webcrypto } from 'node:crypto'
import { isIP, isIPv6 } from 'node:net'
import {
  AuthorityKeyIdentifierExtension,
  BasicConstraintsExtension,
  ExtendedKeyUsage,
  ExtendedKeyUsageExtension,
  Extension,
  GeneralName,
  KeyUsageFlags,
  KeyUsagesExtension,
  Name,
  PublicKey,
  SubjectAlternativeNameExtension,
  SubjectKeyIdentifierExtension,
  X509Certificate,
  X509CertificateGenerator,
} from '@peculiar/x509'
import { validateName } from '../../../auth/builtin/records.ts'
import { validateTenant } from '../../../auth/identity.ts'
import { BrokerError, errorMessage } from '../../../base/errors.ts'
import {
  isIssuedBy,
  isOwnServerCa,
  isSelfSigned,
  joinPem,
  pathToRoot,
} from '../../../mqtt/listener/certificate-chain.ts'
import { type PemCertificate, parseCertificates } from '../../../mqtt/listener/pem.ts'
import { SERVER_CA_NAME } from '../../../rpc/tls/tls-policy.ts'
import { canonicalHost } from './hosts.ts'
import { VALID_DAYS } from './validity.ts'

/** A certificate, which its issuers may follow, and its private key. Both are PEM text. */
export interface KeyedCertificate {
  cert: string
  key: string
}

interface Validity {
  /** How long the certificate is valid. It never outlasts its CA. */
  days?: number | undefined
  nowMs?: number | undefined
}

export interface IssueOptions extends Validity {
  /** Creates an RSA key instead of one on the curve P-256. By default, the key is RSA if that of the CA is. */
  rsa?: boolean | undefined
}

export interface Device {
  user: string
  tenant: string
  role?: string | undefined
}

interface Signer {
  /** The CA's certificate, followed by its issuers. */
  chain: PemCertificate[]
  key: webcrypto.CryptoKey
  isRsa: boolean
}

interface Template {
  subject: Name
  publicKey: PublicKey
  extensions: Extension[]
}

const DAY_MS = 24 * 3600_000
const HOSTS_MAX = 1_000
const SUBJECT_ALT_NAME = '2.5.29.17'
/** Maximum characters in a field of the subject (RFC 5280, appendix A.1). */
const FIELD_LENGTH_MAX = 64
const EC = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' }
const RSA = { name: 'RSASSA-PKCS1-v1_5', modulusLength: 2048, publicExponent: Uint8Array.of(1, 0, 1), hash: 'SHA-256' }
const CURVES: Record<string, string> = { prime256v1: 'P-256', secp384r1: 'P-384', secp521r1: 'P-521' }

/** Creates a root CA. Its name ends with random digits, because clients look up the CAs of a bundle by name. */
export async function createAuthority(
  purpose: 'servers' | 'devices',
  { rsa = false, days = VALID_DAYS.authority, nowMs = Date.now() }: IssueOptions = {},
): Promise<KeyedCertificate> {
  // A CA's key must last for decades.
  const keys = await generateKeys(rsa ? { ...RSA, modulusLength: 3072 } : EC)
  const name = purpose === 'servers' ? SERVER_CA_NAME : 'FlockMQ device CA'
  const certificate = await X509CertificateGenerator.createSelfSigned({
    name: nameOf({ CN: `${name} ${randomBytes(4).toString('hex')}` }),
    ...periodOf(days, nowMs),
    keys,
    extensions: [
      new BasicConstraintsExtension(true, undefined, true),
      new KeyUsagesExtension(KeyUsageFlags.keyCertSign | KeyUsageFlags.cRLSign, true),
      await SubjectKeyIdentifierExtension.create(keys.publicKey),
    ],
  })
  return { cert: `${certificate.toString('pem')}\n`, key: exportKey(keys) }
}

/**
 * Issues a certificate for listeners, the HTTP API and RPC. The CA follows it, so clients can use it as their CA file.
 * @param hosts the DNS names and IP addresses for which it is valid
 */
export async function issueServer(
  authority: KeyedCertificate,
  hosts: readonly string[],
  options: IssueOptions = {},
): Promise<KeyedCertificate> {
  const signer = await openAuthority(authority)
  const usage = new ExtendedKeyUsageExtension([ExtendedKeyUsage.serverAuth, ExtendedKeyUsage.clientAuth])
  const template = { subject: nameOf({ CN: 'FlockMQ' }), extensions: [usage, alternativeNames(hosts)] }
  const { cert, key } = await issue(signer, template, { ...options, days: options.days ?? VALID_DAYS.server })
  return { cert: cert + joinPem(signer.chain), key }
}

/** Issues a client certificate with the user as CN, the tenant as O and the role as OU. */
export async function issueDevice(
  authority: KeyedCertificate,
  { user, tenant, role }: Device,
  options: IssueOptions = {},
): Promise<KeyedCertificate> {
  validateName('user', user)
  validateTenant(tenant)
  if (role !== undefined) validateName('role', role)
  const signer = await openAuthority(authority)
  if (isOwnServerCa(signer.chain[0]!)) {
    throw invalid(
      'This CA is for servers, and rpc.tls accepts its certificates as nodes: create another with `flockmq certs create-ca --devices`',
    )
  }
  const subject = nameOf({ O: tenant, OU: role, CN: user })
  const template = { subject, extensions: [new ExtendedKeyUsageExtension([ExtendedKeyUsage.clientAuth])] }
  const { cert, key } = await issue(signer, template, { ...options, days: options.days ?? VALID_DAYS.device })
  return { cert: cert + joinPem(signer.chain.filter((each) => !isSelfSigned(each))), key }
}

/**
 * Returns `pem` with its first certificate renewed, by default for as long as before. The key, the subject and the
 * extensions stay, as does the rest of the text. Only an IPv6 address that release 0.5.0 listed as a DNS name is dropped,
 * and a missing subject key identifier is added.
 */
export async function renew(
  authority: KeyedCertificate,
  pem: string,
  { days, nowMs, addHosts = [] }: Validity & { addHosts?: readonly string[] | undefined } = {},
): Promise<string> {
  const leaf = renewableIn(pem)
  const signer = await openAuthority(authority)
  if (!isIssuedBy(leaf.x509, signer.chain[0]!.x509)) throw invalid('The certificate was issued by another CA')
  const old = new X509Certificate(leaf.x509.raw)
  const extensions = [...old.extensions]
  const names = old.getExtension(SubjectAlternativeNameExtension)?.names.items
  if (addHosts.length > 0 || names?.some(isIpv6AsDns)) {
    if (names === undefined) throw invalid('Hosts can be added only to a certificate that names hosts already')
    extensions.push(alternativeNames(addHosts, names))
  }
  days ??= Math.max(1, Math.round((old.notAfter.getTime() - old.notBefore.getTime()) / DAY_MS) - 1)
  const renewed = await sign(signer, { subject: old.subjectName, publicKey: old.publicKey, extensions }, days, nowMs)
  return pem.replace(leaf.text, renewed)
}

/** Returns the first certificate of `pem`, and throws unless it is one that its CA can renew. */
export function renewableIn(pem: string): PemCertificate {
  const leaf = certificatesIn(pem, 'The file')[0]!
  if (leaf.x509.ca) throw invalid("The certificate is a CA's: renew the certificates that it issued")
  if (isSelfSigned(leaf)) {
    throw invalid(
      'The certificate is self-signed, so clients would reject a renewal: see docs/security/tls.md#replacing-a-self-signed-certificate-or-a-ca',
    )
  }
  return leaf
}

/** Returns the DNS names and IP addresses for which a certificate is valid. */
export function hostsOf({ x509 }: PemCertificate): string[] {
  const names = new X509Certificate(x509.raw).getExtension(SubjectAlternativeNameExtension)?.names.toJSON() ?? []
  return [...new Set(names.filter(({ type }) => type === 'dns' || type === 'ip').map(({ value }) => value))]
}

async function issue(
  signer: Signer,
  template: Omit<Template, 'publicKey'>,
  { rsa = signer.isRsa, days, nowMs }: IssueOptions & { days: number },
): Promise<KeyedCertificate> {
  const keys = await generateKeys(rsa ? RSA : EC)
  const cert = await sign(signer, { ...template, publicKey: await PublicKey.create(keys.publicKey) }, days, nowMs)
  return { cert: `${cert}\n`, key: exportKey(keys) }
}

/** Signs a certificate that is not a CA. Of several extensions of one type, the last is used. */
async function sign(signer: Signer, template: Template, days: number, nowMs = Date.now()): Promise<string> {
  const { subject, publicKey } = template
  const ca = new X509Certificate(signer.chain[0]!.x509.raw)
  if (nowMs < ca.notBefore.getTime() || nowMs >= ca.notAfter.getTime()) {
    throw invalid(`The CA is valid only from ${ca.notBefore.toISOString()} to ${ca.notAfter.toISOString()}`)
  }
  const { notBefore, notAfter } = periodOf(days, nowMs)
  const caId =
    ca.getExtension(SubjectKeyIdentifierExtension) ?? (await SubjectKeyIdentifierExtension.create(ca.publicKey))
  // Old devices use RSA for the key exchange too.
  const encipherment = publicKey.algorithm.name === RSA.name ? KeyUsageFlags.keyEncipherment : 0
  const extensions = [
    new BasicConstraintsExtension(false, undefined, true),
    new KeyUsagesExtension(KeyUsageFlags.digitalSignature | encipherment, true),
    await SubjectKeyIdentifierExtension.create(publicKey),
    ...template.extensions,
    new AuthorityKeyIdentifierExtension(caId.keyId),
  ]
  const certificate = await X509CertificateGenerator.create({
    subject,
    issuer: ca.subjectName,
    notBefore,
    notAfter: new Date(Math.min(notAfter.getTime(), ca.notAfter.getTime())),
    publicKey,
    signingKey: signer.key,
    extensions: [...new Map(extensions.map((each) => [each.type, each])).values()],
  })
  return certificate.toString('pem')
}

async function openAuthority({ cert, key }: KeyedCertificate): Promise<Signer> {
  const certificates = certificatesIn(cert, 'The CA file')
  let privateKey: KeyObject
  try {
    privateKey = createPrivateKey(key)
  } catch (error) {
    throw invalid("The CA's key is not an unencrypted PEM private key", error)
  }
  const own = certificates.find(({ x509 }) => x509.checkPrivateKey(privateKey))
  if (own === undefined) throw invalid("The CA's key does not belong to its certificate")
  if (!own.x509.ca) throw invalid('The certificate that was given as the CA may not sign certificates')
  const isRsa = privateKey.asymmetricKeyType === 'rsa'
  const namedCurve = CURVES[privateKey.asymmetricKeyDetails?.namedCurve ?? '']
  if (!isRsa && namedCurve === undefined) throw invalid("The CA's key must be RSA, P-256, P-384 or P-521")
  const der = privateKey.export({ type: 'pkcs8', format: 'der' })
  const algorithm = namedCurve === undefined ? RSA : { ...EC, namedCurve }
  const signingKey = await webcrypto.subtle.importKey('pkcs8', der, algorithm, false, ['sign'])
  return { chain: pathToRoot(own, certificates), key: signingKey, isRsa }
}

/** An IPv4 address is listed as a DNS name too, because mbedTLS 2.28 compares a host only with those. */
function alternativeNames(hosts: readonly string[], existing: readonly GeneralName[] = []): Extension {
  if (hosts.length + existing.length === 0 || hosts.length > HOSTS_MAX)
    throw invalid(`A certificate needs 1 to ${HOSTS_MAX} hosts`)
  const names = [...existing]
  for (const text of hosts) {
    const wildcard = text.startsWith('*.') ? '*.' : ''
    const host = canonicalHost(text.slice(wildcard.length))
    if (host === null || (wildcard !== '' && isIP(host) !== 0)) {
      throw invalid(`"${text}" is not a DNS name or an IP address`)
    }
    names.push(new GeneralName('dns', wildcard + host.replace(/\.$/, '')))
    // The URL parser writes an IPv6 address in its shortest form, without a dotted part.
    if (isIP(host) !== 0)
      names.push(new GeneralName('ip', isIPv6(host) ? new URL(`http://[${host}]`).hostname.slice(1, -1) : host))
  }
  const valid = names.filter((each) => !isIpv6AsDns(each))
  // The existing names are copied as DER, because the library refuses to encode a name that is not ASCII.
  const unique = new Map(valid.map((each) => [each.type + each.value, Buffer.from(each.rawData)]))
  return new Extension(SUBJECT_ALT_NAME, false, derSequence([...unique.values()]))
}

/** Encodes a SEQUENCE of values that are already in DER (X.690, sections 8.1.3 and 8.9). */
function derSequence(values: readonly Buffer[]): Buffer<ArrayBuffer> {
  const content = Buffer.concat(values)
  const length: number[] = []
  for (let rest = content.length; rest > 0; rest >>>= 8) length.unshift(rest & 0xff)
  const header = content.length < 0x80 ? [content.length] : [0x80 | length.length, ...length]
  return Buffer.concat([Buffer.of(0x30, ...header), content])
}

/** A colon is not allowed in a DNS name, and strict clients reject the whole certificate for it. */
function isIpv6AsDns({ type, value }: GeneralName): boolean {
  return type === 'dns' && isIPv6(value)
}

/** The values are given a type, because the library interprets quotes, backslashes and `#` in a plain string. */
function nameOf(fields: Record<string, string | undefined>): Name {
  const parts = Object.entries(fields).flatMap(([field, value]) => {
    if (value === undefined) return []
    if ([...value].length <= FIELD_LENGTH_MAX) return [{ [field]: [{ utf8String: value }] }]
    throw invalid(`"${value}" is too long for a certificate, which allows ${FIELD_LENGTH_MAX} characters`)
  })
  return new Name(parts)
}

/** The validity starts a day early, for devices whose clock is behind. */
function periodOf(days: number, nowMs: number): { notBefore: Date; notAfter: Date } {
  if (!(days >= 1 && days <= VALID_DAYS.max)) throw invalid(`A certificate is valid for 1 to ${VALID_DAYS.max} days`)
  // RFC 5280 forbids fractions of a second.
  const wholeMs = nowMs - (nowMs % 1_000)
  return { notBefore: new Date(wholeMs - DAY_MS), notAfter: new Date(wholeMs + days * DAY_MS) }
}

function generateKeys(algorithm: typeof EC | typeof RSA): Promise<webcrypto.CryptoKeyPair> {
  return webcrypto.subtle.generateKey(algorithm, true, ['sign', 'verify'])
}

function exportKey({ privateKey }: webcrypto.CryptoKeyPair): string {
  return KeyObject.from(privateKey).export({ type: 'pkcs8', format: 'pem' }).toString()
}

function certificatesIn(pem: string, what: string): PemCertificate[] {
  let certificates: PemCertificate[]
  try {
    certificates = parseCertificates(Buffer.from(pem))
  } catch (error) {
    throw invalid(`${what} is unusable: ${errorMessage(error)}`, error)
  }
  if (certificates.length === 0) throw invalid(`${what} holds no PEM certificate`)
  return certificates
}

function invalid(message: string, cause?: unknown): BrokerError {
  return new BrokerError('INVALID_ARGUMENT', message, { cause })
}
