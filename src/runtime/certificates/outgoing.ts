import { PEM_BYTES_MAX, readRegularFile } from '../../base/io/bounded-read.ts'
import { type Expiry, expiriesOfCas, periodOf } from '../../mqtt/listener/certificate-expiry.ts'
import { type PemCertificate, parseCertificates } from '../../mqtt/listener/pem.ts'

/** The TLS options of an outgoing connection. */
export interface OutgoingTls {
  /** The configuration key above its `tls`. */
  endpoint: string
  tls: { cert: string | null; ca: string | null; verify: boolean }
}

export interface OutgoingExpiry extends Expiry {
  endpoint: string
  path: string
}

interface ParsedFile {
  bytes: Buffer
  expiries: Expiry[]
}

/** Reads when the certificates of outgoing connections end. It parses a file again only after a change. */
export class OutgoingCertificates {
  #files = new Map<string, ParsedFile | null>()

  async read(connections: readonly OutgoingTls[]): Promise<OutgoingExpiry[]> {
    const files = new Map<string, ParsedFile | null>()
    const found: OutgoingExpiry[] = []
    for (const { endpoint, tls } of connections) {
      for (const [option, path] of Object.entries({ cert: tls.cert, ca: tls.verify ? tls.ca : null })) {
        if (path === null) continue
        const key = `${option} ${path}`
        if (!files.has(key)) files.set(key, await parseFile(option, path, this.#files.get(key)))
        for (const expiry of files.get(key)?.expiries ?? []) found.push({ ...expiry, endpoint, path })
      }
    }
    this.#files = files
    return found
  }
}

async function parseFile(option: string, path: string, before?: ParsedFile | null): Promise<ParsedFile | null> {
  try {
    const bytes = await readRegularFile(path, PEM_BYTES_MAX)
    return before?.bytes.equals(bytes) ? before : { bytes, expiries: expiriesOf(option, parseCertificates(bytes)) }
  } catch {
    // The connection itself reports a file that it cannot use.
    return null
  }
}

/** Of trusted CAs only the last to end counts, because public bundles contain expired ones that no server uses. */
function expiriesOf(option: string, certificates: readonly PemCertificate[]): Expiry[] {
  if (option === 'ca')
    return expiriesOfCas(option, certificates.toSorted((a, b) => periodOf(a).endMs - periodOf(b).endMs).slice(-1))
  const [leaf, ...issuers] = certificates
  return leaf === undefined ? [] : [{ option, caName: null, ...periodOf(leaf) }, ...expiriesOfCas(option, issuers)]
}
