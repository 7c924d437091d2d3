import { createReadStream } from 'node:fs'
import { stat } from 'node:fs/promises'
import { withWarnings } from '../../admin/typing-warnings.ts'
import type { Chunks } from '../../admin/users/files/lines.ts'
import { readUsers } from '../../admin/users/files/read.ts'
import { ImportReview, placeUser, type ReviewOptions } from '../../admin/users/files/review.ts'
import type { ImportCounts, ImportOptions } from '../../admin/users/user-admin.ts'
import type { UserInput } from '../../admin/users/user-input.ts'
import { hashPassword } from '../../auth/password.ts'
import { BrokerError } from '../../base/errors.ts'
import { describeFileError } from '../../base/io/text-file.ts'
import { RECORD_LIMITS } from '../../kv/records/limits.ts'
import { apiRequestTo } from '../api-client.ts'
import type { TenantFlags } from '../common-options.ts'
import { CommandError, EXIT } from '../exit.ts'
import { show } from '../output.ts'
import { Progress } from '../progress.ts'
import { type Target, targetOf } from '../target.ts'
import { formatWarnings } from '../typed-names.ts'
import { warnOfFullAccess } from './default-role.ts'
import { readsTenantFromUser } from './logins.ts'

interface ImportFlags extends TenantFlags, ReviewOptions, Pick<ImportOptions, 'onConflict'> {
  dryRun?: boolean
}

/** Maximum size of piped input, which is held in memory because it is read twice. */
const PIPE_BYTES_MAX = 256 * 1024 * 1024
/** A batch is sent once it has this many plaintext passwords, so that progress stays visible while they are hashed. */
const BATCH_PASSWORDS = 32

/**
 * Imports users from a file. The whole file is validated first. It is then read again and sent to the broker in
 * batches. Passwords are hashed here in the CLI, before they are sent.
 */
export async function importUsers(file: string, given: ImportFlags): Promise<number> {
  const target = targetOf(given)
  const flags = { ...given, tenantFromUser: await readsTenantFromUser(given) }
  const review = new ImportReview(flags.tenant, flags)
  let warnings: string[]
  const progress = new Progress()
  const counts: ImportCounts = { created: 0, updated: 0, skipped: 0 }
  const warnedTenants = new Set<string>()
  try {
    const open = await openTwice(file)
    const total = await validate(open(), target, flags, review, progress)
    warnings = review.finish()
    for await (const { tenant, users } of batchesOf(open(), flags)) {
      const body = { users: await Promise.all(users.map((user) => withHash(user, flags))) }
      const done = await apiRequestTo(target, 'POST /tenants/{tenant}/user-batch', {
        to: 'import users',
        params: { tenant },
        query: { onConflict: flags.onConflict, dryRun: flags.dryRun },
        body,
      })
      for (const key of ['created', 'updated', 'skipped'] as const) counts[key] += done[key]
      if (done.created > 0 && !warnedTenants.has(tenant) && users.some(({ roles }) => !roles?.length)) {
        warnedTenants.add(tenant)
        await warnOfFullAccess(target, tenant)
      }
      progress.update(() => `Sent ${sumOf(counts)} of ${total} users`)
    }
  } catch (error) {
    throw failure(file, error, flags.dryRun ? 0 : sumOf(counts))
  } finally {
    progress.end()
  }
  return show(flags, withWarnings(counts, warnings), ({ created, updated, skipped }) => {
    const hint = skipped === 0 ? '' : ' that already exist (change them with --on-conflict update)'
    return `${flags.dryRun ? 'dry run, nothing was changed: ' : ''}${created} created, ${updated} updated, ${skipped} skipped${hint}\n${formatWarnings(warnings)}`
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
  return password === undefined || dryRun ? user : { ...user, passwordHash: await hashPassword(password) }
}

/** Returns a function that reads the input from its start. */
async function openTwice(file: string): Promise<() => Chunks> {
  if (file !== '-' && (await stat(file)).isFile()) return () => createReadStream(file)
  const chunks: Buffer[] = []
  let bytes = 0
  for await (const chunk of file === '-' ? process.stdin : createReadStream(file)) {
    bytes += chunk.length
    if (bytes > PIPE_BYTES_MAX)
      throw new BrokerError('INVALID_ARGUMENT', 'Piped input is limited to 256 MiB: pass a file name instead')
    chunks.push(chunk)
  }
  return () => chunks
}

function failure(file: string, error: unknown, sent: number): unknown {
  if (sent > 0 && error instanceof Error) {
    const message = `${error.message}\nThe import stopped after ${sent} users. Run the same command again to finish it.`
    return new CommandError(EXIT.failed, message, { cause: error })
  }
  if (error instanceof BrokerError) return new CommandError(EXIT.usage, `Cannot import "${file}": ${error.message}`)
  if ((error as NodeJS.ErrnoException).syscall === undefined) return error
  return new CommandError(EXIT.usage, `Cannot read "${file}": ${describeFileError(error)}`)
}

function sumOf({ created, updated, skipped }: ImportCounts): number {
  return created + updated + skipped
}
