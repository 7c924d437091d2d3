/** Checks that a listener's options for client certificates fit together. */
import { isTenantName } from '../domain/ids.ts'
import { usesTls } from '../mqtt/listener/types.ts'
import type { ListenerConfig } from './schema.ts'

/** Every handshake lists the names of all CAs, and TLS limits that list to 64 KiB. */
const TENANT_CAS_MAX = 256
const FIELD_OPTIONS = ['tenantFromCert', 'userFromCert', 'roleFromCert', 'clientIdFromCert'] as const

/** Returns one line for each problem. It begins with the key under the listener. */
export function checkClientCertificates(listener: ListenerConfig): string[] {
  const { tls } = listener
  const tenants = Object.keys(tls.tenantCas ?? {})
  const hasCa = tls.ca !== null || tenants.length > 0
  const problems = tls.fromProxy === 'off' ? [] : checkProxy(listener)
  const needsCa = (option: string) => {
    if (hasCa || tls.fromProxy !== 'off') return
    problems.push(`tls.ca: is required with tls.${option}, to verify client certificates`)
  }
  if (tls.requireClientCert) needsCa('requireClientCert')
  if (tls.crl !== null && !hasCa) problems.push('tls.ca: is required with tls.crl, to verify the revocation lists')
  if (tls.userFromCert !== 'none') needsCa('userFromCert')
  if (tls.clientIdFromCert !== 'none') needsCa('clientIdFromCert')
  if (tls.tenantFromCert !== 'none' && !tls.requireClientCert)
    problems.push('tls.tenantFromCert: needs tls.requireClientCert: true, or a client could omit its certificate')
  if ((tls.roleFromCert !== 'none' || tls.certRole !== null) && tls.userFromCert === 'none')
    problems.push('tls.userFromCert: is required with tls.roleFromCert or tls.certRole, to name the user')
  if (tenants.length > TENANT_CAS_MAX) problems.push(`tls.tenantCas: must have at most ${TENANT_CAS_MAX} entries`)
  for (const tenant of tenants.filter((name) => !isTenantName(name)))
    problems.push(`tls.tenantCas: "${tenant.slice(0, 100)}" is not a valid tenant name; write TENANT: FILE`)
  return problems
}

function checkProxy({ type, tls, proxyProtocol, trustedProxies }: ListenerConfig): string[] {
  const problems: string[] = []
  if (usesTls(type) || type === 'unix')
    problems.push('tls.fromProxy: needs a listener of type tcp, ws or http, because the proxy ends TLS')
  if (proxyProtocol !== 'required') problems.push('tls.fromProxy: needs proxyProtocol: required')
  if (trustedProxies.length === 0)
    problems.push('trustedProxies: is required with tls.fromProxy, or any client could claim a certificate')
  for (const option of FIELD_OPTIONS) {
    if (tls.fromProxy === 'cn' && tls[option] !== 'none' && tls[option] !== 'cn')
      problems.push(
        `tls.${option}: "${tls[option]}" needs tls.fromProxy: fields, because cn gives only the common name`,
      )
  }
  return problems
}
