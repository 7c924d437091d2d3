/** Decides when a certificate is renewed, and which of its versions a node serves. */
import { periodOf } from '../../mqtt/listener/certificate-expiry.ts'
import type { PemCertificate } from '../../mqtt/listener/pem.ts'
import { idOf, type OwnCertificate } from '../../mqtt/listener/stored-renewals.ts'

const RENEWAL_SHARE = 2 / 3

/** A certificate that ends with its CA cannot be extended. */
export function isDue({ leaf, ca }: OwnCertificate, nowMs: number): boolean {
  const { startMs, endMs } = periodOf(leaf)
  return nowMs >= startMs + RENEWAL_SHARE * (endMs - startMs) && endMs < periodOf(ca).endMs
}

/**
 * Returns the configured certificate while it is valid and not due, and otherwise the newest valid version. If none is
 * valid, it returns the newest expired one, which can be renewed, or else null.
 */
export function chooseCertificate(
  configured: OwnCertificate,
  versions: readonly PemCertificate[],
  nowMs: number,
): PemCertificate | null {
  const started = versions
    .filter((each) => periodOf(each).startMs <= nowMs)
    .sort((a, b) => periodOf(b).startMs - periodOf(a).startMs)
  const valid = started.filter((each) => nowMs < periodOf(each).endMs)
  if (!isDue(configured, nowMs) && valid.some((each) => idOf(each) === idOf(configured.leaf))) return configured.leaf
  return valid[0] ?? started[0] ?? null
}

export function hasSameNames(a: PemCertificate, b: PemCertificate): boolean {
  return a.x509.subject === b.x509.subject && hostsOf(a) === hostsOf(b)
}

/** Omits IPv6 addresses that are listed as DNS names, which 0.5.0 wrote and a renewal removes. */
function hostsOf({ x509 }: PemCertificate): string {
  const names = (x509.subjectAltName ?? '').split(', ')
  return names.filter((name) => !/^DNS:.*:/.test(name)).join()
}
