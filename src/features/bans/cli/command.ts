import { X509Certificate } from 'node:crypto'
import type { Result } from '../../../api-client/client.ts'
import { BAN_KINDS, BAN_LIMITS, type BanKind } from '../../../auth/bans/records.ts'
import { PEM_BYTES_MAX, readBoundedFileSync } from '../../../base/io/bounded-read.ts'
import { describeDenial, isPermissionError } from '../../../base/io/permissions.ts'
import { apiRequest } from '../../../command/api-client.ts'
import { Argument, type Command, type Finish, type FlagsOf, Option } from '../../../command/commander.ts'
import { examples, integerBetween, withTenant } from '../../../command/common-options.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { show } from '../../../command/output.ts'
import { apiList } from '../../../command/pages.ts'
import { printFailure } from '../../../command/report-error.ts'
import { formatTable } from '../../../command/table.ts'
import { topCommand } from '../../../command/top-commands.ts'
import { EXACT, type ExactFlags, formatWarnings, refuseUnlessExact } from '../../../command/typed-names.ts'
import { DEFAULT_TENANT } from '../../../domain/ids.ts'
import { markStray } from '../../../domain/stray-characters.ts'
import { banWarnings } from '../../typing-warnings.ts'
import { readsTenantFromUser } from '../../users/cli/logins.ts'

type Ban = Result<'GET /bans'>['bans'][number]

type BanFlags = FlagsOf<typeof withScope> & ExactFlags

const FINGERPRINT = /^[\da-f:]+$/i

/** Adds the `bans` command. */
export function addBans(program: Command, finish: Finish): void {
  const bans = withScope(topCommand(program, 'bans', 'Tenants and users', 100))
    .description('List, add or remove bans of client ids, users, addresses and certificates.')
    .addHelpText('after', examples('flockmq bans', 'flockmq bans --tenant acme', 'flockmq bans --all-tenants'))
    .action(async (flags) => finish(await listBans(flags)))
  withTarget(bans.command('add'))
    .description('Ban clients, and disconnect them on all nodes.')
    .option(
      '--for <seconds>',
      'duration, such as 90, 15m or 7d (default: no expiry)',
      integerBetween(1, BAN_LIMITS.secondsMax),
    )
    .option('--reason <text>', 'a note for operators')
    .option(...EXACT)
    .addHelpText(
      'after',
      examples(
        "flockmq bans add client sensor-7 --for 1h --reason 'floods the broker'",
        'flockmq bans add user alice --tenant acme',
        'flockmq bans add address 203.0.113.0/24 --all-tenants',
        'flockmq bans add certificate client.pem',
      ),
    )
    .action(async (kind, value, flags) => {
      refuseUnlessExact(flags, banWarnings({ kind, value }))
      if (kind === 'user' && value.includes('/') && !flags.exact && (await readsTenantFromUser(flags))) {
        refuseUnlessExact(flags, [
          `a ban takes the user name without its tenant: give the text before the / as --tenant`,
        ])
      }
      const doubt = kind === 'certificate' && value !== '' && !flags.exact ? await checkReach(value, flags) : null
      const ban = await apiRequest(flags, 'PUT /bans/{kind}/{value}', {
        to: 'add a ban',
        ...targetOf(kind, value, flags),
        body: { seconds: flags.for, reason: flags.reason },
      })
      if (doubt !== null) printFailure(`warning: ${doubt}`)
      finish(show(flags, ban, (added) => formatBans([added])))
    })
  withTarget(bans.command('remove'))
    .description('Remove a ban.')
    .addHelpText('after', examples('flockmq bans remove client sensor-7'))
    .action(async (kind, value, flags) => {
      const ban = await apiRequest(flags, 'DELETE /bans/{kind}/{value}', {
        to: 'remove a ban',
        ...targetOf(kind, value, flags),
      })
      finish(show(flags, ban, () => ''))
    })
}

function withScope(command: Command) {
  return withTenant(command, 'the tenant that the bans apply to').addOption(
    new Option('--all-tenants', 'use the cluster-wide bans, which apply to every tenant').conflicts('tenant'),
  )
}

function withTarget(command: Command) {
  return withScope(command)
    .addArgument(new Argument('<kind>', 'what to match').choices(BAN_KINDS))
    .argument(
      '<value>',
      "a client id, a user name, an IP address or CIDR range, or a certificate's file or SHA-256 fingerprint",
    )
}

async function listBans(flags: BanFlags): Promise<number> {
  const request = { to: 'list bans', scope: scopeOf(flags), query: { limit: 1_000 } }
  const { items: bans } = await apiList(flags, 'GET /bans', request, { items: 'bans' })
  const hint = flags.tenant === DEFAULT_TENANT ? ' (select others with --tenant or --all-tenants)' : ''
  const none = flags.allTenants ? 'There are no cluster-wide bans.\n' : `Tenant ${flags.tenant} has no bans${hint}.\n`
  return show(flags, { bans }, () => (bans.length === 0 ? none : formatBans(bans)))
}

function scopeOf({ allTenants, tenant }: BanFlags): string | null {
  return allTenants ? null : tenant
}

function targetOf(kind: BanKind, given: string, flags: BanFlags) {
  if (given === '') throw new CommandError(EXIT.usage, 'The value of a ban must not be empty')
  const value = kind === 'certificate' && !FINGERPRINT.test(given) ? readCertificate(given).fingerprint256 : given
  return { scope: scopeOf(flags), params: { kind, value } }
}

/** Refuses the ban of a certificate that would shut no device out. Returns a warning if that is uncertain. */
async function checkReach(given: string, flags: BanFlags): Promise<string | null> {
  const { tenant, allTenants } = flags
  const scope = `the ban applies only while the device logs in to tenant ${tenant}`
  if (FINGERPRINT.test(given)) return allTenants ? null : `${scope}; --all-tenants bans it everywhere`
  const x509 = readCertificate(given)
  const remedy = `\`flockmq certs revoke ${given}\``
  if (x509.ca) {
    const problem = `"${given}" is a CA, and its ban does not apply to the certificates that it has issued; ${remedy} shuts them out`
    // A device's certificate from `openssl req -x509` is marked as a CA too.
    const { mayLogIn } = await import('../../certificates/pki/key-usage.ts')
    if (!mayLogIn(x509)) refuseUnlessExact(flags, [problem])
    return problem
  }
  if (allTenants) return null
  const request = { to: 'check a certificate', params: { tenant }, body: { certificate: x509.toString() } }
  // A failure repeats when the ban is added.
  const verdict = await apiRequest(flags, 'POST /tenants/{tenant}/bans/check', request).catch(() => null)
  if (verdict?.tenant === 'other') {
    refuseUnlessExact(flags, [
      `"${given}" belongs to another tenant than ${tenant}, so the device would stay in; give its tenant as --tenant, or run ${remedy}`,
    ])
  }
  return verdict?.tenant === 'same' ? null : `${scope}; ${remedy} shuts it out of all tenants`
}

function readCertificate(file: string): X509Certificate {
  try {
    return new X509Certificate(readBoundedFileSync(file, PEM_BYTES_MAX))
  } catch (cause) {
    const { code, syscall } = cause as NodeJS.ErrnoException
    const problem =
      syscall === undefined ? 'it holds no certificate' : isPermissionError(cause) ? describeDenial(cause) : code
    throw new CommandError(EXIT.usage, `Cannot read "${file}": ${problem}; give a PEM file or a SHA-256 fingerprint`, {
      cause,
    })
  }
}

function formatBans(bans: readonly Ban[]): string {
  const rows = bans.map(({ tenant, kind, value, expiresMs, reason }) => {
    return [
      tenant ?? '(all)',
      kind,
      markStray(value),
      expiresMs === null ? 'never' : new Date(expiresMs).toISOString(),
      reason,
    ]
  })
  return (
    formatTable([['TENANT', 'KIND', 'VALUE', 'EXPIRES', 'REASON'], ...rows]) +
    formatWarnings([...new Set(bans.flatMap((ban) => ban.warnings ?? banWarnings(ban)))])
  )
}
