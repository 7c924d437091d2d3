/** Finds out whether peers would reject the certificate of a listener, of the HTTP API or of RPC. */
import { X509Certificate } from 'node:crypto'
import { duplexPair } from 'node:stream'
import { connect, createServer, rootCertificates } from 'node:tls'
import { isIssuedBy, isSelfSigned, pathToRoot } from './certificate-chain.ts'
import type { Credentials } from './certificates.ts'
import { type PemCertificate, parseCertificates } from './pem.ts'

export interface CheckContext {
  /** The configuration key above `tls`. */
  endpoint: string
  /** True if the peers are other nodes. They trust `tls.ca`, and see this certificate as a client's too. */
  isMutual?: boolean
  nowMs: number
}

export interface Fault {
  /** OpenSSL's verification code, or a key of {@link FAULTS}. */
  code: string
  message: string
}

/** Severity 1 locks out some clients, 2 locks out all for now, and 3 all permanently. */
const FAULTS: Record<string, { severity: number; cause: string }> = {
  CERT_HAS_EXPIRED: { severity: 3, cause: 'it or its CA has expired' },
  CERT_NOT_YET_VALID: { severity: 2, cause: 'it or its CA is not valid yet' },
  INVALID_PURPOSE: { severity: 1, cause: 'its extended key usage must allow serverAuth' },
  CHAIN_NOT_VALID: { severity: 1, cause: 'an intermediate CA in its chain has expired or is not valid yet' },
  CHAIN_MISORDERED: { severity: 1, cause: 'its chain is out of order; each certificate must come before its issuer' },
  CHAIN_MISSING: {
    severity: 1,
    cause: 'its chain seems incomplete; append the certificates of its issuers to the file, up to the root CA',
  },
}

/**
 * Resolves with the reason why peers would reject credentials that load without an error, or with null.
 * @param current the credentials that they would replace, which show what the peers trust
 */
export async function findFault(
  credentials: Credentials,
  { endpoint, isMutual, nowMs }: CheckContext,
  current: Credentials | null = null,
): Promise<Fault | null> {
  const code = isMutual ? await errorOfNodes(credentials, current) : await errorOfClients(credentials, current, nowMs)
  if (code === null) return null
  let cause = FAULTS[code]?.cause ?? `${endpoint}.tls.ca does not accept it (${code}); add a new CA on all nodes first`
  if (isMutual && code === 'INVALID_PURPOSE') cause = 'its extended key usage must allow both serverAuth and clientAuth'
  const peers = isMutual ? 'other nodes' : 'clients'
  return { code, message: `${endpoint}.tls.cert: ${peers} reject this certificate: ${cause}` }
}

/**
 * Resolves with the fault for which `renewal` must not replace `current`, or with null. Clients lose nothing if the
 * current certificate has the same fault or a worse one. Nodes tolerate no fault.
 */
export async function findRefusal(
  renewal: Credentials,
  context: CheckContext,
  current: Credentials,
): Promise<Fault | null> {
  const fault = await findFault(renewal, context, current)
  const existing = fault === null || context.isMutual ? null : await findFault(current, context)
  if (fault === null || existing === null) return fault
  return existing.code === fault.code || FAULTS[existing.code]!.severity > FAULTS[fault.code]!.severity ? null : fault
}

async function errorOfNodes(credentials: Credentials, current: Credentials | null): Promise<string | null> {
  const code = await handshakeError(credentials, true)
  if (code === null || code in FAULTS) return code
  // Nodes may trust only each other's certificates. A node that trusted its own must keep doing so.
  return current === null || (await handshakeError(current, true)) === code ? null : code
}

/** A handshake is not enough here: the clients' CAs are unknown, and OpenSSL sorts a chain, which mbedTLS does not. */
async function errorOfClients(
  credentials: Credentials,
  current: Credentials | null,
  nowMs: number,
): Promise<string | null> {
  const chain = parseCertificates(credentials.fullChain)
  const path = pathToRoot(chain[0]!, chain)
  const dateError = dateErrorOf(chain[0]!, nowMs)
  if (dateError !== null) return dateError
  if (lacksIssuer(chain, path, current)) return 'CHAIN_MISSING'
  const intermediates = intermediatesOf(path)
  if (intermediates.some((each) => dateErrorOf(each, nowMs) !== null)) return 'CHAIN_NOT_VALID'
  if (path.slice(1).some((each, i) => chain.indexOf(each) < chain.indexOf(path[i]!))) return 'CHAIN_MISORDERED'
  const code = await handshakeError({ ...credentials, ca: credentials.fullChain }, false)
  return code === 'INVALID_PURPOSE' ? code : null
}

function dateErrorOf({ x509 }: PemCertificate, nowMs: number): string | null {
  if (Date.parse(x509.validTo) <= nowMs) return 'CERT_HAS_EXPIRED'
  return Date.parse(x509.validFrom) > nowMs ? 'CERT_NOT_YET_VALID' : null
}

function intermediatesOf(path: readonly PemCertificate[]): PemCertificate[] {
  return path.slice(1).filter((each) => !isSelfSigned(each))
}

/**
 * Guesses whether the CA at which `path` breaks off is an intermediate, which clients lack, rather than a root. A path
 * that includes its root is always complete, so an operator can overrule the guess.
 */
function lacksIssuer(chain: PemCertificate[], path: PemCertificate[], current: Credentials | null): boolean {
  const last = path.at(-1)!
  if (isSelfSigned(last)) return false
  const oldChain = current === null ? [] : parseCertificates(current.fullChain)
  const oldPath = current === null ? [] : pathToRoot(oldChain[0]!, oldChain)
  if (oldPath.at(-1)?.x509.issuer === last.x509.issuer) return false
  const sentSoFar = intermediatesOf(oldPath)
  // A public CA changes its intermediate between renewals, and puts that one's address into each certificate.
  const expectsIntermediate =
    sentSoFar.length > 0 || chain.length > 1 || String(last.x509.infoAccess).includes('CA Issuers')
  const isSuspect = path.length === 1 ? expectsIntermediate : sentSoFar.some(({ x509 }) => isIssuedBy(last.x509, x509))
  return isSuspect && !publicRoots().some((root) => isIssuedBy(last.x509, root))
}

let parsedRoots: X509Certificate[] | undefined

/** Parsed once, because a refused renewal is checked repeatedly, and parsing takes tens of milliseconds. */
function publicRoots(): X509Certificate[] {
  parsedRoots ??= rootCertificates.map((pem) => new X509Certificate(pem))
  return parsedRoots
}

/** Runs a TLS handshake in memory. Resolves with OpenSSL's error code, or null if both ends accept. */
async function handshakeError({ cert, key, ca }: Credentials, isMutual: boolean): Promise<string | null> {
  // A listener's chain may end below its root, and its ciphers may allow a weak key.
  const lenient = isMutual ? {} : { allowPartialTrustChain: true, ciphers: 'DEFAULT:@SECLEVEL=0' }
  const options = { cert, key, ca: ca ?? [], rejectUnauthorized: false, ...lenient }
  const [clientEnd, serverEnd] = duplexPair()
  const server = createServer({ ...options, requestCert: isMutual })
  const client = connect({ ...options, socket: clientEnd, checkServerIdentity: () => undefined })
  try {
    return await new Promise((resolve) => {
      const fail = ({ code, message }: NodeJS.ErrnoException) => resolve(code ?? message)
      client.on('error', fail)
      server.on('tlsClientError', fail)
      server.on('secureConnection', (socket) => {
        socket.on('error', fail)
        const error = client.authorizationError ?? socket.authorizationError
        resolve(error ? String(error) : null)
      })
      server.emit('connection', serverEnd)
    })
  } finally {
    client.destroy()
    serverEnd.destroy()
  }
}
