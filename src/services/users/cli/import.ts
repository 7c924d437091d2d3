import { hashPassword } from '../../../auth/password.ts'
import { BrokerError } from '../../../base/errors.ts'
import { apiRequestTo } from '../../../cli/api-client.ts'
import { afterOutput, CommandError, EXIT } from '../../../cli/exit.ts'
import { show } from '../../../cli/output.ts'
import { Progress } from '../../../cli/progress.ts'
import { printFailure } from '../../../cli/report-error.ts'
import { type Target, targetOf } from '../../../cli/target.ts'
import { formatWarnings } from '../../../cli/typed-names.ts'
import { RECORD_LIMITS } from '../../../kv/records/limits.ts'
import { withWarnings } from '../../typing-warnings.ts'
import type { Chunks } from '../files/lines.ts'
import { readUsers } from '../files/read.ts'
import { ImportReview, placeUser, type ReviewOptions } from '../files/review.ts'
import type { ImportCounts } from '../user-admin.ts'
import type { UserInput } from '../user-input.ts'
import type { Flags } from './declaration.ts'
import { openTwice, readFailure } from './list-file.ts'
import { warnOfLoginObstacles } from './login-obstacles.ts'
import { readsTenantFromUser, warnOfMissingRole } from './logins.ts'
import { SecretIssuer } from './secret-issuer.ts'
import { SecretsFile } from './secrets-file.ts'

/** The flags, with what the review of a file needs to know. */
type ImportFlags = Omit<Flags<'import'>, 'generate'> & Pick<ReviewOptions, 'generate' | 'tenantFromUser'>

/** A batch is sent once it has this many plaintext passwords, so that progress stays visible while they are hashed. */
const BATCH_PASSWORDS = 32

/**
 * Imports users from a file. The whole file is validated first. It is then read again and sent to the broker in
 * batches. Passwords are hashed here in the CLI, before they are sent.
 */
export async function importUsers(file: string, given: Flags<'import'>): Promise<number> {
  if (given.onConflict === 'rotate' && given.generate === undefined) {
    throw new CommandError(EXIT.usage, '--on-conflict rotate requires --generate')
  }
  const secrets = given.generate === undefined ? null : new SecretsFile(given.generate)
  const target = targetOf(given)
  const flags = { ...given, generate: secrets !== null, tenantFromUser: await readsTenantFromUser(given) }
  const review = new ImportReview(flags.tenant, flags)
  const progress = new Progress()
  const counts: ImportCounts = { created: 0, updated: 0, skipped: 0 }
  const tenants = new Set<string>()
  const warnedTenants = new Set<string>()
  const advice = (): string | null => (flags.dryRun ? null : adviceOnStop(sumOf(counts), secrets))
  const onInterrupt = (): void => {
    progress.end()
    const text = advice()
    if (text !== null) printFailure(text)
    afterOutput(() => {
      secrets?.close()
      process.kill(process.pid, 'SIGINT')
      // The first process of a container ignores that signal.
      process.exit(EXIT.failed)
    })
  }
  process.once('SIGINT', onInterrupt)
  try {
    const open = await openTwice(file)
    const total = await validate(open(), target, flags, review, progress)
    const warnings = review.finish()
    if (!flags.dryRun) secrets?.open()
    if (secrets?.count) warnings.push(`${secrets.count} of the secrets are from an interrupted import`)
    const issuer = secrets && new SecretIssuer(target, secrets, flags)
    for await (const { tenant, users } of batchesOf(open(), flags)) {
      tenants.add(tenant)
      const hashed = await Promise.all(users.map((user) => withHash(user, flags)))
      const createdBefore = counts.created
      for (const done of issuer ? await issuer.import(tenant, hashed) : [await send(target, tenant, hashed, flags)]) {
        for (const key of ['created', 'updated', 'skipped'] as const) counts[key] += done[key]
      }
      if (counts.created > createdBefore && !warnedTenants.has(tenant) && users.some(({ roles }) => !roles?.length)) {
        warnedTenants.add(tenant)
        await warnOfMissingRole(target, tenant)
      }
      progress.update(() => `Sent ${sumOf(counts)} of ${total} users`)
    }
    warnings.push(...(secrets?.complete() ?? []))
    progress.end()
    const result = withWarnings({ ...counts, ...issuer?.result() }, warnings)
    show(flags, result, () => formatCounts(counts, flags) + (issuer?.summary() ?? '') + formatWarnings(warnings))
    if (result.generated) await warnOfLoginObstacles(target, [...tenants])
    return result.unconfirmed === undefined ? EXIT.ok : EXIT.failed
  } catch (cause) {
    if (advice() === null) throw readFailure('import', file, cause)
    throw new CommandError(EXIT.failed, `${(cause as Error).message}\n${advice()}`, { cause })
  } finally {
    process.off('SIGINT', onInterrupt)
    progress.end()
    secrets?.close()
  }
}

async function send(
  target: Target,
  tenant: string,
  users: UserInput[],
  { onConflict, dryRun }: ImportFlags,
): Promise<ImportCounts> {
  return await apiRequestTo(target, 'POST /tenants/{tenant}/user-batch', {
    to: 'import users',
    params: { tenant },
    query: { onConflict, dryRun },
    body: { users },
  })
}

/**
 * Validates every row of a file of users to import, and checks that the roles named in it exist. Returns the number of
 * users.
 */
async function validate(
  chunks: Chunks,
  target: Target,
  flags: ImportFlags,
  review: ImportReview,
  progress: Progress,
): Promise<number> {
  const roles = new Set<string>()
  let total = 0
  for await (const rows of readUsers(chunks, flags)) {
    for (const row of rows) {
      const { tenant } = review.add(row)
      if (flags.generate && !flags.tenantFromUser && tenant !== flags.tenant) {
        const problem = 'with plugins.tenantFromUser: false, the file of secrets cannot name a tenant'
        throw new BrokerError(
          'INVALID_ARGUMENT',
          `${row.place}: ${problem}: import each tenant separately, with --tenant`,
        )
      }
      for (const role of row.user.roles ?? []) {
        const key = JSON.stringify([tenant, role])
        if (roles.has(key)) continue
        roles.add(key)
        const request = { to: 'check a role', params: { tenant, name: role } }
        await apiRequestTo(target, 'GET /tenants/{tenant}/roles/{name}', request).catch((error: Error) => {
          if ((error.cause as { code?: string } | undefined)?.code !== 'NOT_FOUND') throw error
          throw new BrokerError(
            'INVALID_ARGUMENT',
            `${row.place}: ${error.message}: create it with \`flockmq roles set\``,
          )
        })
      }
    }
    total += rows.length
    progress.update(() => `Validated ${total} users`)
  }
  return total
}

/** Groups consecutive users of one tenant into batches that fit a request. */
async function* batchesOf(chunks: Chunks, flags: ImportFlags): AsyncGenerator<{ tenant: string; users: UserInput[] }> {
  let batch = { tenant: flags.tenant, users: [] as UserInput[], bytes: 0, passwords: 0 }
  for await (const rows of readUsers(chunks, flags)) {
    for (const row of rows) {
      const { tenant, user } = placeUser(row, flags.tenant, flags)
      const isFull =
        batch.users.length === RECORD_LIMITS.batchMax ||
        batch.bytes >= RECORD_LIMITS.batchBytesMax ||
        batch.passwords === BATCH_PASSWORDS
      if (isFull || tenant !== batch.tenant) {
        if (batch.users.length > 0) yield batch
        batch = { tenant, users: [], bytes: 0, passwords: 0 }
      }
      batch.users.push(user)
      batch.bytes += Buffer.byteLength(JSON.stringify(user))
      if (user.password !== undefined) batch.passwords++
    }
  }
  if (batch.users.length > 0) yield batch
}

async function withHash({ password, ...user }: UserInput, { dryRun }: ImportFlags): Promise<UserInput> {
  if (password === undefined) return user
  // A dry run skips the slow hash. Null still shows that the user needs no generated secret.
  return { ...user, passwordHash: dryRun ? null : await hashPassword(password) }
}

/** Returns how to continue an import that has stopped, or null if it had not begun. */
function adviceOnStop(sent: number, secrets: SecretsFile | null): string | null {
  if (sent === 0 && !secrets?.count) return null
  const keep = secrets?.count ? ` Keep "${secrets.partialPath}": it has the only copy of the secrets so far.` : ''
  return `The import stopped after ${sent} users. Run the same command again to finish it.${keep}`
}

function formatCounts({ created, updated, skipped }: ImportCounts, { dryRun, generate }: ImportFlags): string {
  const advice = generate ? 'and keep their passwords' : '(change them with --on-conflict update)'
  const hint = skipped === 0 ? '' : ` that already exist ${advice}`
  return `${dryRun ? 'dry run, nothing was changed: ' : ''}${created} created, ${updated} updated, ${skipped} skipped${hint}\n`
}

function sumOf({ created, updated, skipped }: ImportCounts): number {
  return created + updated + skipped
}
