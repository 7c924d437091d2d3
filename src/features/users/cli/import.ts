import { generateSecret } from '../../../auth/generated-secret.ts'
import { hashPassword, isHashOf } from '../../../auth/password.ts'
import { BrokerError } from '../../../base/errors.ts'
import { apiRequestTo } from '../../../command/api-client.ts'
import { afterOutput, CommandError, EXIT } from '../../../command/exit.ts'
import { show } from '../../../command/output.ts'
import { Progress } from '../../../command/progress.ts'
import { printFailure } from '../../../command/report-error.ts'
import { type Target, targetOf } from '../../../command/target.ts'
import { formatWarnings } from '../../../command/typed-names.ts'
import { markStray } from '../../../domain/stray-characters.ts'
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
import { deleteUsers, storedUsers, type UserName } from './stored-users.ts'

/** The flags, with what the review of a file needs to know. */
type ImportFlags = Omit<Flags<'import'>, 'generate'> & Pick<ReviewOptions, 'generate' | 'tenantFromUser'>

/** A batch is sent once it has this many plaintext passwords, so that progress stays visible while they are hashed. */
const BATCH_PASSWORDS = 32
/** Maximum deleted users that the text output names. */
const DELETED_SHOWN_MAX = 100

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
  const counts: ImportCounts = { created: 0, updated: 0, unchanged: 0, skipped: 0 }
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
    const { total, withPasswords } = await validate(open(), target, flags, review, progress)
    const warnings = review.finish()
    const hashes = await storedHashes(target, withPasswords)
    if (!flags.dryRun) secrets?.open()
    if (secrets?.count) warnings.push(`${secrets.count} of the secrets are from an interrupted import`)
    const issuer = secrets && new SecretIssuer(target, secrets, flags)
    for await (const { tenant, users } of batchesOf(open(), flags)) {
      tenants.add(tenant)
      const hashed = await Promise.all(users.map((user) => withHash(user, hashes.get(`${tenant}/${user.name}`), flags)))
      const createdBefore = counts.created
      for (const done of issuer ? await issuer.import(tenant, hashed) : [await send(target, tenant, hashed, flags)]) {
        for (const key of ['created', 'updated', 'unchanged', 'skipped'] as const) counts[key] += done[key] ?? 0
      }
      if (counts.created > createdBefore && !warnedTenants.has(tenant) && users.some(({ roles }) => !roles?.length)) {
        warnedTenants.add(tenant)
        await warnOfMissingRole(target, tenant)
      }
      progress.update(() => `Sent ${sumOf(counts)} of ${total} users`)
    }
    warnings.push(...(secrets?.complete() ?? []))
    const deleted = flags.prune ? await prune(target, tenants, review, flags, progress) : undefined
    progress.end()
    const result = withWarnings({ ...counts, ...(deleted && { deleted }), ...issuer?.result() }, warnings)
    show(
      flags,
      result,
      () => formatCounts(counts, deleted, flags) + (issuer?.summary() ?? '') + formatWarnings(warnings),
    )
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
 * users, and by tenant those whose plaintext password may replace a stored one.
 */
async function validate(
  chunks: Chunks,
  target: Target,
  flags: ImportFlags,
  review: ImportReview,
  progress: Progress,
): Promise<{ total: number; withPasswords: Map<string, Set<string>> }> {
  const roles = new Set<string>()
  const withPasswords = new Map<string, Set<string>>()
  let total = 0
  for await (const rows of readUsers(chunks, flags)) {
    for (const row of rows) {
      const { tenant, user } = review.add(row)
      if (user.password !== undefined && flags.onConflict !== 'skip')
        withPasswords.getOrInsert(tenant, new Set<string>()).add(user.name)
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
  return { total, withPasswords }
}

/** Returns the stored hashes of these users, by `TENANT/NAME`. */
async function storedHashes(target: Target, names: Map<string, Set<string>>): Promise<Map<string, string>> {
  const hashes = new Map<string, string>()
  for await (const { tenant, name, passwordHash } of storedUsers(target, names.keys()))
    if (passwordHash && names.get(tenant)!.has(name)) hashes.set(`${tenant}/${name}`, passwordHash)
  return hashes
}

/** Deletes the users that the file lacks, unless this is a dry run. Returns them as `TENANT/NAME`. */
async function prune(
  target: Target,
  tenants: Iterable<string>,
  review: ImportReview,
  { dryRun }: ImportFlags,
  progress: Progress,
): Promise<string[]> {
  const absent: UserName[] = []
  for await (const { tenant, name } of storedUsers(target, tenants))
    if (!review.has(tenant, name)) absent.push({ tenant, name })
  if (!dryRun) await deleteUsers(target, absent, progress)
  return absent.map(({ tenant, name }) => `${tenant}/${name}`)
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

async function withHash(
  { password, ...user }: UserInput,
  storedHash: string | undefined,
  { dryRun }: ImportFlags,
): Promise<UserInput> {
  if (password === undefined) return user
  if (await isHashOf(storedHash, password)) return { ...user, passwordHash: storedHash! }
  // A dry run skips the slow hash. Any new one shows that the user changes, and needs no generated secret.
  return { ...user, passwordHash: dryRun ? generateSecret().passwordHash : await hashPassword(password) }
}

/** Returns how to continue an import that has stopped, or null if it had not begun. */
function adviceOnStop(sent: number, secrets: SecretsFile | null): string | null {
  if (sent === 0 && !secrets?.count) return null
  const keep = secrets?.count ? ` Keep "${secrets.partialPath}": it has the only copy of the secrets so far.` : ''
  return `The import stopped after ${sent} users. Run the same command again to finish it.${keep}`
}

function formatCounts(
  { created, updated, unchanged, skipped }: ImportCounts,
  deleted: readonly string[] | undefined,
  { dryRun, generate }: ImportFlags,
): string {
  const advice = generate ? 'and keep their passwords' : '(change them with --on-conflict update)'
  const counts = [
    `${created} created, ${updated} updated`,
    ...(unchanged === 0 ? [] : [`${unchanged} unchanged`]),
    ...(deleted === undefined ? [] : [`${deleted.length} deleted`]),
    `${skipped} skipped${skipped === 0 ? '' : ` that already exist ${advice}`}`,
  ]
  const names = (deleted ?? [])
    .slice(0, DELETED_SHOWN_MAX)
    .map((name) => `${dryRun ? 'would delete' : 'deleted'} ${markStray(name)}\n`)
  const more = (deleted?.length ?? 0) > names.length ? 'and more, which --json lists\n' : ''
  return `${dryRun ? 'dry run, nothing was changed: ' : ''}${counts.join(', ')}\n${names.join('')}${more}`
}

function sumOf({ created, updated, unchanged, skipped }: ImportCounts): number {
  return created + updated + unchanged + skipped
}
