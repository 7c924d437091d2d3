/** Combines the CAs of `tls.ca` and `tls.tenantCas`, and checks that each has one owner. */
import type { TlsOptions } from './contract.ts'
import { quoted } from './handshake.ts'
import { type Authority, authorityOf, formatName, hasSigned } from './issuers.ts'
import type { PemCertificate } from './pem.ts'

const NAMES_SHOWN_MAX = 3

export interface CaFile {
  /** The configuration key under `tls`. */
  option: string
  path: string
  tenant: string | null
}

export interface ClientCas {
  /** The id of each CA with its tenant, which is null for those in `tls.ca`. */
  tenants: [id: string, tenant: string | null][]
  /** Set if several CAs can issue certificates for the same tenants. It begins with `tls.ca`. */
  warning: string | null
}

export function caFilesOf({ ca, tenantCas }: Pick<TlsOptions, 'ca' | 'tenantCas'>): CaFile[] {
  const bound = Object.entries(tenantCas ?? {}).map(([tenant, path]) => ({
    option: `tenantCas.${tenant}`,
    path,
    tenant,
  }))
  return ca === null ? bound : [{ option: 'ca', path: ca, tenant: null }, ...bound]
}

/** Throws an Error that begins with the option, if a tenant could act for others or a CA's tenant is ambiguous. */
export function bindCas(files: readonly (CaFile & { certificates: readonly PemCertificate[] })[]): ClientCas {
  const all = files.flatMap((file) => file.certificates.map(({ x509 }) => ({ file, ...authorityOf(x509) })))
  const bound = all.filter(({ file }) => file.tenant !== null)
  const owners = new Map<string, CaFile>()
  for (const { id, x509, file } of all) {
    const invalid = (problem: string) => new Error(`tls.${file.option}: ${quoted(formatName(x509.subject))} ${problem}`)
    const owner = owners.get(id) ?? file
    if (owner !== file) throw invalid(`has the key of a CA in tls.${owner.option}: list each CA in only one of them`)
    owners.set(id, file)
    // Another tenant's CA could certify such a key as an intermediate, and what it signs would count as this file's.
    if (bound.length > 0 && !x509.ca) throw invalid('is not a CA certificate (CA:TRUE), which tls.tenantCas requires')
    const parent = file.tenant === null && bound.find((each) => each.id !== id && hasSigned(each, x509))
    if (parent) throw invalid(`was issued by a CA in tls.${parent.file.option}: move it to that file`)
  }
  return {
    tenants: [...owners].map(([id, { tenant }]) => [id, tenant]),
    warning: describeUnbound(all.filter(({ file }) => file.tenant === null)),
  }
}

/** A root with one intermediate counts as one CA, and with two intermediates as two. */
function describeUnbound(unbound: readonly Authority[]): string | null {
  const distinct = [...new Map(unbound.map((each) => [each.id, each])).values()]
  const lowest = distinct.filter((ca) => !distinct.some(({ id, x509 }) => id !== ca.id && hasSigned(ca, x509)))
  // CAs that have cross-signed each other have no lowest one.
  const issuing = lowest.length === 0 ? distinct : lowest
  if (issuing.length < 2) return null
  const names = issuing.slice(0, NAMES_SHOWN_MAX).map(({ x509 }) => quoted(formatName(x509.subject)))
  return (
    `tls.ca: ${issuing.length} CAs are not bound to a tenant, so each can issue certificates in the names of the others' clients ` +
    `(${names.join(', ')}${issuing.length > names.length ? ', ...' : ''}); move each to tls.tenantCas`
  )
}
