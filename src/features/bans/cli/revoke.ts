import { X509Certificate } from 'node:crypto'
import type { Result } from '../../../api-client/client.ts'
import { isKeyDigest, keyDigestOf } from '../../../auth/bans/revocation-records.ts'
import { PEM_BYTES_MAX, readBoundedFileSync } from '../../../base/io/bounded-read.ts'
import { describeFileError } from '../../../base/io/text-file.ts'
import { apiRequest } from '../../../command/api-client.ts'
import type { Command, Finish } from '../../../command/commander.ts'
import { examples, withNode } from '../../../command/common-options.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { type ShowFlags, show } from '../../../command/output.ts'
import { apiList } from '../../../command/pages.ts'
import { formatTable } from '../../../command/table.ts'
import { formatWarnings } from '../../../command/typed-names.ts'
import { parseCertificates } from '../../../mqtt/listener/pem.ts'

type Page = Result<'GET /revocations'>

/** Adds the subcommands of `certs` that manage the revocations of a running cluster. */
export function addRevoke(certs: Command, finish: Finish): void {
  const add = (verb: string, description: string, ...usage: string[]) =>
    withNode(certs.command(verb))
      .description(description)
      .option('--json', 'print JSON')
      .addHelpText('after', examples(...usage.map((line) => `flockmq certs ${verb} ${line}`.trim())))
  add('revoke', 'Revoke the key of a device or a CA on all nodes and in all tenants.', 'sensor-1.pem --reason stolen')
    .argument('<file>', 'certificate of the device or the CA')
    .option('--reason <text>', 'a note for operators')
    .action(async (file, flags) => {
      const x509 = readCertificate(file)
      const params = { key: keyDigestOf(x509.publicKey) }
      const body = { certificate: x509.toString(), reason: flags.reason }
      const revocation = await apiRequest(flags, 'PUT /revocations/{key}', { to: 'revoke a certificate', params, body })
      finish(show(flags, revocation, () => formatRevocations([revocation])))
    })
  add('revoked', 'List the revoked keys.', '').action(async (flags) => finish(await listRevocations(flags)))
  add('unrevoke', 'Delete a revocation.', 'sensor-1.pem')
    .argument('<file>', 'a certificate, or its key as `certs revoked` shows it')
    .action(async (given, flags) => {
      const params = { key: isKeyDigest(given) ? given : keyDigestOf(readCertificate(given).publicKey) }
      const revocation = await apiRequest(flags, 'DELETE /revocations/{key}', { to: 'delete a revocation', params })
      finish(show(flags, revocation, () => ''))
    })
}

/** Returns the first certificate of a PEM or DER file. Any others must be its chain, or it is unclear which is meant. */
function readCertificate(file: string): X509Certificate {
  const [first, ...others] = readCertificates(file)
  const chain = new Set([first])
  for (const child of chain) for (const other of others) if (child.verify(other.publicKey)) chain.add(other)
  if (chain.size > others.length) return first
  throw new CommandError(
    EXIT.usage,
    `"${file}" holds ${others.length + 1} certificates, and not just one with its chain: give each in a file of its own`,
  )
}

function readCertificates(file: string): [X509Certificate, ...X509Certificate[]] {
  let bytes: Buffer | undefined
  try {
    bytes = readBoundedFileSync(file, PEM_BYTES_MAX)
    const [, ...others] = parseCertificates(bytes)
    return [new X509Certificate(bytes), ...others.map(({ x509 }) => x509)]
  } catch (cause) {
    const problem = bytes === undefined ? describeFileError(cause) : 'it holds no certificate, or a damaged one'
    throw new CommandError(EXIT.usage, `Cannot read "${file}": ${problem}`, { cause })
  }
}

async function listRevocations(flags: ShowFlags): Promise<number> {
  const request = { to: 'list revocations', query: { limit: 1_000 } }
  const { items: revocations } = await apiList(flags, 'GET /revocations', request, { items: 'revocations' })
  return show(flags, { revocations }, () =>
    revocations.length === 0 ? 'No key is revoked.\n' : formatRevocations(revocations),
  )
}

function formatRevocations(revocations: Page['revocations']): string {
  const rows = revocations.map(({ kind, certificates, key, createdMs, reason }) => {
    const names = certificates.map((each) => [each.organization, each.commonName].filter(Boolean).join('/'))
    return [kind, [...new Set(names)].join(', '), key, new Date(createdMs).toISOString(), reason]
  })
  return (
    formatTable([['KIND', 'NAME', 'KEY', 'REVOKED', 'REASON'], ...rows]) +
    formatWarnings([...new Set(revocations.flatMap(({ warnings = [] }) => warnings))])
  )
}
