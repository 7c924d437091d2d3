/** Finds out whether a tenant's ban of a certificate would reach the device that has it. */
import { readField } from '../../auth/identity.ts'
import type { CertificateTrust, TlsOptions } from '../../mqtt/listener/contract.ts'
import { subjectOf } from '../../mqtt/listener/peer-certificate.ts'
import { parseCertificate } from './revocation-admin.ts'

export const TENANT_VERDICTS = ['same', 'other', 'unknown'] as const
export type TenantVerdict = (typeof TENANT_VERDICTS)[number]

export interface CertificateListener {
  tls: TlsOptions
  trust: CertificateTrust | null
}

/** Compares `tenant` with the tenants that the listeners derive from a certificate. It never names another tenant. */
export function compareTenant(listeners: readonly CertificateListener[], pem: string, tenant: string): TenantVerdict {
  const { x509 } = parseCertificate(pem)
  const subject = subjectOf(x509.toLegacyObject())
  const tenants = listeners.flatMap(({ tls: { tenantFromCert, fromProxy = 'off' }, trust }) => {
    // A proxy may report a tenant that the certificate does not have.
    if (fromProxy !== 'off') return [null]
    const issuer = trust?.issuerOf(x509)
    if (!issuer) return []
    const fields = { commonName: subject.CN ?? '', subject }
    return [issuer.tenant ?? (tenantFromCert === 'none' ? null : readField(fields, tenantFromCert))]
  })
  if (tenants.length === 0) return 'unknown'
  if (tenants.every((each) => each === tenant)) return 'same'
  return tenants.includes(tenant) || tenants.includes(null) ? 'unknown' : 'other'
}
