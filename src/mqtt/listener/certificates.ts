import { createPrivateKey, randomBytes, X509Certificate } from 'node:crypto'
import { readFile, stat } from 'node:fs/promises'
import { createSecureContext, type PeerCertificate } from 'node:tls'
import type { Clock } from '../../base/clock.ts'
import { BrokerError } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import type { CertificateInfo, TlsOptions } from './contract.ts'

const CHECK_MS = 10_000
const TICKET_KEYS_BYTES = 48

/** Paths of the PEM files of a port. */
export type PemFiles = Pick<TlsOptions, 'cert' | 'key' | 'ca'>

/** What the files say, checked: the key belongs to the certificate. */
export interface Credentials {
  cert: Buffer
  key: Buffer
  ca: Buffer | null
  /** New with each reading, and of this port alone: a session is resumed in whichever process its client comes to. */
  ticketKeys: Buffer
  /** When the certificate ends, in milliseconds since 1970. */
  expiresAtMs: number
  /** Changes when one of the files does. */
  stamp: string
}

/**
 * Reads and checks the PEM files. Rejects with CONFIG_INVALID, one sentence that names the file.
 * @param place key of the configuration above `tls`, such as `mqtt.listeners.tls`
 */
export async function loadCredentials(place: string, tls: PemFiles): Promise<Credentials> {
  const stamp = await stampOf(tls)
  const cert = await readPem(place, 'cert', tls.cert)
  const key = await readPem(place, 'key', tls.key)
  const ca = tls.ca === null ? null : await readPem(place, 'ca', tls.ca)
  check(place, `tls.cert: "${tls.cert}" holds no PEM certificate`, () => new X509Certificate(cert))
  check(place, `tls.key: "${tls.key}" holds no PEM private key without a pass phrase`, () => createPrivateKey(key))
  if (ca !== null) check(place, `tls.ca: "${tls.ca}" holds no PEM certificate`, () => new X509Certificate(ca))
  check(place, `tls.key: "${tls.key}" is not the key of the certificate in "${tls.cert}"`, () =>
    createSecureContext(ca === null ? { cert, key } : { cert, key, ca }),
  )
  const expiresAtMs = Date.parse(new X509Certificate(cert).validTo)
  return { cert, key, ca, ticketKeys: randomBytes(TICKET_KEYS_BYTES), expiresAtMs, stamp }
}

/** Time and size of the files, which links are followed to; a file that cannot be seen is a stamp of its own. */
async function stampOf(tls: PemFiles): Promise<string> {
  const paths = [tls.cert, tls.key, tls.ca].filter((path) => path !== null)
  const stamps = await Promise.all(
    paths.map((path) =>
      stat(path).then(
        (file) => `${file.mtimeMs}:${file.size}:${file.ino}`,
        () => 'unreadable',
      ),
    ),
  )
  return stamps.join(' ')
}

export interface WatchOptions {
  /** Of the port, for the log. */
  name: string
  clock: Clock
  logger: Logger
  /** Default 10 s. */
  everyMs?: number | undefined
}

/** Calls `reload` once for each change of the files, also where they are of no use yet, until the returned function is called. */
export function watchCertificates(
  tls: PemFiles,
  stamp: string,
  { name: listener, clock, logger, everyMs = CHECK_MS }: WatchOptions,
  reload: () => Promise<void>,
): () => void {
  let known = stamp
  let stopped = false
  let cancel = () => {}
  const look = async () => {
    const found = await stampOf(tls)
    if (found === known) return
    known = found
    await reload()
    logger.info({ listener }, 'New certificates are in use')
  }
  const lookLater = () => {
    cancel = clock.after(everyMs, () => {
      look()
        .catch((error: Error) => {
          const message = 'Cannot use the changed certificates: the old ones stay'
          logger.warn({ listener, error: error.message }, message)
        })
        .finally(() => {
          if (!stopped) lookLater()
        })
    })
  }
  lookLater()
  return () => {
    stopped = true
    cancel()
  }
}

async function readPem(place: string, option: string, path: string | null): Promise<Buffer> {
  if (path === null) throw invalid(place, `tls.${option}: is needed: the path of a PEM file`)
  try {
    return await readFile(path)
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException
    throw invalid(place, `tls.${option}: cannot read "${path}": ${code ?? message}`, error)
  }
}

function check(place: string, problem: string, attempt: () => unknown): void {
  try {
    attempt()
  } catch (error) {
    throw invalid(place, problem, error)
  }
}

function invalid(place: string, problem: string, cause?: unknown): BrokerError {
  return new BrokerError('CONFIG_INVALID', `${place}.${problem}`, { cause })
}

/** What is told of a verified client certificate. A field that its subject holds several times says nothing, and is left out. */
export function describeCertificate(peer: PeerCertificate): CertificateInfo {
  const subject: Record<string, string> = {}
  for (const [field, value] of Object.entries(peer.subject ?? {})) {
    if (typeof value === 'string') subject[field] = value
  }
  return { commonName: subject.CN ?? '', subject, fingerprint: peer.fingerprint256 }
}

const SUBJECT_FIELDS = { none: null, cn: 'CN', o: 'O', ou: 'OU' } as const

/** The tenant that a certificate names, empty where it names none; null: it is not asked. */
export function tenantOf(certificate: CertificateInfo | null, from: TlsOptions['tenantFromCert']): string | null {
  const field = SUBJECT_FIELDS[from]
  if (field === null || certificate === null) return null
  return certificate.subject[field] ?? ''
}
