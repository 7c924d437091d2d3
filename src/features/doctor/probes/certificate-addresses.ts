import { isIP } from 'node:net'
import { CERTIFICATE_PART } from '../../../cluster/health.ts'
import { isWildcard, normalIp } from '../../../cluster/underlay/shell/addresses.ts'
import { reaches } from '../../../cluster/underlay/shell/dns.ts'
import type { NodeFacts, Notice } from '../../../rpc/generated/doctor.ts'
import { namesHost } from '../limits.ts'
import { distinct, listed, warning } from '../report.ts'

const LINK_LOCAL = /^(fe[89ab].:|169\.254\.)/

/**
 * Reports the addresses on which an endpoint listens, and which its certificate lacks. Two kinds of certificate are not
 * meant for them: one without any IP address, as from a public CA, and one for another host, such as a load balancer.
 */
export function missingAddressNotices(
  endpoints: readonly { endpoint: string; host: string; files: { cert: string | null } }[],
  machine: Pick<NodeFacts, 'hosts' | 'certificates'>,
): Notice[] {
  const addresses = distinct(machine.hosts.filter((host) => isIP(host) !== 0 && !LINK_LOCAL.test(host)).map(normalIp))
  return endpoints.flatMap(({ endpoint, host, files }) => {
    const certificate = machine.certificates.find((each) => each.endpoint === endpoint)
    if (!certificate?.names.some((name) => isIP(name) !== 0) || !namesHost(certificate, machine)) return []
    const served = addresses.filter((ip) => (isWildcard(host) ? reaches(host, ip) : ip === normalIp(host)))
    const missing = served.filter((ip) => !certificate.names.includes(ip))
    if (missing.length === 0) return []
    const command = `flockmq certs renew ${files.cert} ${missing.map((ip) => `--add-host ${ip}`).join(' ')}`
    return warning(
      CERTIFICATE_PART,
      `${endpoint}.tls.cert: the certificate lacks ${listed(missing)}, so clients that connect by address reject it: run \`${command}\`. ` +
        "If another host has the CA's key, run it there on a copy of the file, and copy that back",
    )
  })
}
