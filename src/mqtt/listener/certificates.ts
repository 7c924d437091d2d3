import { createPrivateKey, type KeyObject } from 'node:crypto'
import { createSecureContext } from 'node:tls'
import { fingerprint } from '../../auth/file-watch.ts'
import { BrokerError } from '../../base/errors.ts'
import { PEM_BYTES_MAX, readBoundedFile } from '../../base/io/bounded-read.ts'
import { describeDenial, isPermissionError } from '../../base/io/permissions.ts'
import { tlsPolicy } from '../../rpc/tls/tls-policy.ts'
import { chainToSend, completeChain, joinPem, pathToRoot } from './certificate-chain.ts'
import { type Expiry, expiriesOfCas, firstToEnd, periodOf } from './certificate-expiry.ts'
import { bindCas, type CaFile, type ClientCas, caFilesOf } from './client-cas.ts'
import type { TlsOptions } from './contract.ts'
import { parseCrls } from './crl.ts'
import { authorityOf, Issuers } from './issuers.ts'
import { earliestExpiryMs, type PemCertificate, parseCertificates, withTrustAnchors } from './pem.ts'
import { Revocations } from './revocations.ts'
import { withStoredRenewal } from './stored-renewals.ts'

/** Maximum size of a CRL file. It is parsed on the event loop. */
const CRL_BYTES_MAX = 8 * 1024 * 1024

/** Paths of an endpoint's PEM files, and its ciphers, whose security level decides which keys are usable. */
export type PemFiles = Pick<TlsOptions, 'ciphers' | 'cert' | 'key' | 'chain' | 'ca' | 'tenantCas' | 'crl'> & {
  /** The directory with the certificates to serve in place of those in the files: see `stored-renewals.ts`. */
  renewals?: string | undefined
}

/** The bytes of an endpoint's files, by the name of their option. */
export type PemContents = Map<string, Buffer>

/** The validated contents of the PEM files. The key is known to match the certificate. */
export interface Credentials {
  cert: Buffer
  key: Buffer
  /** `cert` with the issuers that are left out of it: FlockMQ's own root, and those that OpenSSL adds from `ca`. */
  fullChain: Buffer
  /** The trusted CA certificates. An intermediate CA in this bundle is trusted even if its root CA is not included. */
  ca: Buffer | null
  clientCas: ClientCas
  /** The certificate revocation lists (CRLs). Absent if `tls.crl` is not set. */
  revocations?: Revocations | undefined
  /** True if no TLS session may be resumed: see `revoked-chains.ts`. */
  needsFullHandshakes?: boolean
  /** Expiry of the certificate, in milliseconds since the Unix epoch. */
  expiresAtMs: number
  /**
   * When the first certificate of the server's chain expires. The chain is the server's own certificate and the
   * intermediate CA certificates sent with it.
   */
  chainExpiresAtMs: number
  /** The earliest expiry among the trusted CA certificates, or null if none are configured. */
  caExpiresAtMs: number | null
  /** The ends of the certificate, of its chain and of the trusted CAs, in this order. */
  expiries: Expiry[]
  /** A fingerprint of the PEM files' metadata. It changes whenever one of the files is modified. */
  stamp: string
}

/**
 * Reads and validates the PEM files. Rejects with CONFIG_INVALID and a message that names the file.
 * @param endpoint the configuration key above `tls`, such as `mqtt.listeners.tls`, `api` or `rpc`
 * @param contents is used instead of the files that it has, and receives the others
 */
export async function loadCredentials(
  endpoint: string,
  tls: PemFiles,
  contents: PemContents = new Map(),
): Promise<Credentials> {
  const read = async (option: string, path: string | null): Promise<Buffer> => {
    if (!contents.has(option)) contents.set(option, await readPem(endpoint, option, path))
    return contents.get(option)!
  }
  const stamp = await stampOf(tls)
  if (tls.renewals !== undefined && !contents.has('cert')) {
    contents.set('cert', await withStoredRenewal(await read('cert', tls.cert), tls.renewals))
  }
  const certFile = await read('cert', tls.cert)
  const key = await read('key', tls.key)
  const issuers = tls.chain ? certificatesIn(endpoint, `tls.chain: "${tls.chain}"`, await read('chain', tls.chain)) : []
  const chain = completeChain(certificatesIn(endpoint, `tls.cert: "${tls.cert}"`, certFile), issuers)
  const cert = joinPem(chainToSend(chain))
  const privateKey = privateKeyIn(endpoint, `tls.key: "${tls.key}"`, key)
  const { authorities, clientCas, expiries } = await loadCas(endpoint, tls, read)
  const leaf = chain[0]!.x509
  // Check explicitly that the key matches the certificate. OpenSSL misses a mismatch if their algorithms differ, such
  // as an RSA certificate with an EC key.
  if (!leaf.checkPrivateKey(privateKey)) {
    const [keyType, certType] = [privateKey, leaf.publicKey].map((it) => it.asymmetricKeyType?.toUpperCase())
    let detail = keyType === certType ? '' : `: the key is ${keyType} and the certificate is ${certType}`
    if (chain.some(({ x509 }) => x509.checkPrivateKey(privateKey)))
      detail = ': its certificate must be first in that file'
    throw invalid(endpoint, `tls.key: "${tls.key}" is not the key of the certificate in "${tls.cert}"${detail}`)
  }
  const ca = authorities && withTrustAnchors(authorities)
  try {
    createSecureContext({ cert, key, ...(ca && { ca }), ...tlsPolicy(process.versions.openssl, tls) })
  } catch (error) {
    const { reason, message } = error as Error & { reason?: string }
    throw invalid(endpoint, `tls.cert: OpenSSL cannot use "${tls.cert}": ${reason ?? message}`, error)
  }
  return {
    cert,
    key,
    fullChain: joinPem(completeChain(chain, authorities ?? [])),
    ca,
    clientCas,
    revocations: tls.crl ? revocationsIn(endpoint, tls.crl, await read('crl', tls.crl), authorities ?? []) : undefined,
    expiresAtMs: Date.parse(leaf.validTo),
    chainExpiresAtMs: earliestExpiryMs(chain),
    caExpiresAtMs: authorities && earliestExpiryMs(anchorsIn(authorities)),
    expiries: [
      { option: 'cert', caName: null, ...periodOf(chain[0]!) },
      ...expiriesOfCas('cert', chain.slice(1)),
      ...expiries,
    ],
    stamp,
  }
}

/**
 * Returns a fingerprint of the files' times, sizes and inodes, following symlinks. An unreadable file has a distinct
 * value.
 */
export async function stampOf(tls: PemFiles): Promise<string> {
  const paths = [tls.cert, tls.key, tls.chain ?? null, tls.crl ?? null, tls.renewals ?? null].filter(
    (path) => path !== null,
  )
  // The option counts too, because a reload can bind an unchanged file to another tenant.
  const cas = caFilesOf(tls).map(async ({ option, path }) => `${option}=${await fingerprint(path)}`)
  return (await Promise.all([...paths.map(fingerprint), ...cas])).join(' ')
}

/** Reads `tls.ca` and `tls.tenantCas`. `authorities` is null if neither is set. */
async function loadCas(
  endpoint: string,
  tls: PemFiles,
  read: (option: string, path: string) => Promise<Buffer>,
): Promise<{ authorities: PemCertificate[] | null; clientCas: ClientCas; expiries: Expiry[] }> {
  const files: (CaFile & { certificates: PemCertificate[] })[] = []
  for (const file of caFilesOf(tls)) {
    const { option, path } = file
    files.push({
      certificates: certificatesIn(endpoint, `tls.${option}: "${path}"`, await read(option, path)),
      ...file,
    })
  }
  const authorities = files.length === 0 ? null : files.flatMap(({ certificates }) => certificates)
  const expiries = firstToEnd(
    files.flatMap(({ option, certificates }) => expiriesOfCas(option, anchorsIn(certificates))),
  )
  try {
    return { authorities, clientCas: bindCas(files), expiries }
  } catch (error) {
    throw invalid(endpoint, (error as Error).message, error)
  }
}

/** A copy of a server's file can serve as a CA file. The end of the server's certificate in it does not matter. */
function anchorsIn(bundle: readonly PemCertificate[]): PemCertificate[] {
  return bundle.filter((each) => each.x509.ca || pathToRoot(each, bundle).length === 1)
}

/** Returns the ids of the CAs that the files hold now. Rejects if one is unusable, or ends within a BEGIN line. */
export async function readCaIds(endpoint: string, tls: PemFiles): Promise<Set<string>> {
  const ids = new Set<string>()
  for (const { option, path } of caFilesOf(tls)) {
    const pem = await readPem(endpoint, option, path)
    const lastLine = pem.toString('latin1', pem.lastIndexOf('\n') + 1)
    if (lastLine !== '' && '-----BEGIN CERTIFICATE-----'.startsWith(lastLine))
      throw invalid(endpoint, `tls.${option}: "${path}" is truncated`)
    for (const { x509 } of certificatesIn(endpoint, `tls.${option}: "${path}"`, pem)) ids.add(authorityOf(x509).id)
  }
  return ids
}

function revocationsIn(endpoint: string, path: string, file: Buffer, authorities: PemCertificate[]): Revocations {
  try {
    if (file.length > CRL_BYTES_MAX) throw new Error(`the file has ${file.length} bytes, more than ${CRL_BYTES_MAX}`)
    const crls = parseCrls(file)
    if (crls.length === 0) throw new Error('the file holds no PEM or DER revocation list')
    return new Revocations(crls, new Issuers(authorities))
  } catch (error) {
    throw invalid(endpoint, `tls.crl: "${path}": ${(error as Error).message}`, error)
  }
}

async function readPem(endpoint: string, option: string, path: string | null): Promise<Buffer> {
  if (path === null) throw invalid(endpoint, `tls.${option}: is required: the path of a PEM file`)
  try {
    return await readBoundedFile(path, PEM_BYTES_MAX)
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException
    const reason = isPermissionError(error) ? describeDenial(error) : (code ?? message)
    throw invalid(endpoint, `tls.${option}: cannot read "${path}": ${reason}`, error)
  }
}

/**
 * Parses the certificates of a PEM file.
 * @param file the option name and the file's path, for the error message
 */
function certificatesIn(endpoint: string, file: string, pem: Buffer): PemCertificate[] {
  let certificates: PemCertificate[]
  try {
    certificates = parseCertificates(pem)
  } catch (error) {
    throw invalid(endpoint, `${file}: ${(error as Error).message}`, error)
  }
  if (certificates.length === 0) throw invalid(endpoint, `${file} holds no PEM certificate`)
  return certificates
}

function privateKeyIn(endpoint: string, file: string, pem: Buffer): KeyObject {
  try {
    return createPrivateKey(pem)
  } catch (error) {
    const isEncrypted = /^(-----BEGIN ENCRYPTED|Proc-Type: 4,ENCRYPTED)/m.test(pem.toString('latin1'))
    const problem = isEncrypted
      ? 'is encrypted: remove its pass phrase with `openssl pkey`'
      : 'holds no PEM private key'
    throw invalid(endpoint, `${file} ${problem}`, error)
  }
}

function invalid(endpoint: string, problem: string, cause?: unknown): BrokerError {
  return new BrokerError('CONFIG_INVALID', `${endpoint}.${problem}`, { cause })
}
