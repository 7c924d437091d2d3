/** Decides when a certificate is close to its end. */
import type { PemCertificate } from './pem.ts'

/** The validity of a certificate, in ms since 1970. */
export interface Period {
  startMs: number
  endMs: number
}

/** The certificate of a file that is the first to be close to its end. */
export interface Expiry extends Period {
  /** The option below `tls` that names the file. */
  option: string
  /** The subject if it is a CA. Null for the endpoint's own certificate. */
  caName: string | null
}

/** Certificates are usually renewed with a third of their lifetime left, so half of that remains for retries. */
const NOTICE_SHARE = 1 / 6
const NOTICE_MS_MAX = 30 * 86_400_000

export function periodOf({ x509 }: PemCertificate): Period {
  return { startMs: Date.parse(x509.validFrom), endMs: Date.parse(x509.validTo) }
}

/** Returns the time after which a certificate is close to its end. */
export function noticeMsOf({ startMs, endMs }: Period): number {
  return endMs - Math.min(NOTICE_MS_MAX, Math.floor(NOTICE_SHARE * (endMs - startMs)))
}

/** Of several CAs with the same subject, as after a renewal, only the one that expires last counts. */
export function expiriesOfCas(option: string, cas: readonly PemCertificate[]): Expiry[] {
  const all = cas.map((each) => ({
    option,
    caName: String(each.x509.subject).replaceAll('\n', ', '),
    ...periodOf(each),
  }))
  const latest = new Map(all.sort((a, b) => a.endMs - b.endMs).map((each) => [each.caName, each]))
  return firstToEnd([...latest.values()])
}

/** Returns the one that is the first to be close to its end, or none of an empty list. */
export function firstToEnd(expiries: readonly Expiry[]): Expiry[] {
  return expiries.toSorted((a, b) => noticeMsOf(a) - noticeMsOf(b)).slice(0, 1)
}

export function describeEnd(endMs: number, nowMs: number): string {
  return `${endMs > nowMs ? 'expires' : 'expired'} at ${new Date(endMs).toISOString()}`
}
