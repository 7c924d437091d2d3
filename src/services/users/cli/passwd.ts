import { generateSecret } from '../../../auth/generated-secret.ts'
import { explainedMessage } from '../../../base/io/permissions.ts'
import { CommandError, EXIT } from '../../../cli/exit.ts'
import { type ConfigFlags, loadFlags } from '../../../cli/load-config.ts'
import { readNewPassword } from '../../../cli/prompt.ts'
import { printFailure } from '../../../cli/report-error.ts'
import { isTenantName } from '../../../model/ids.ts'
import { showSecret } from './show-secret.ts'

export interface PasswdFlags extends Pick<ConfigFlags, 'config'> {
  file: string
  user: string
  tenant?: string
  delete?: boolean
  stdin?: boolean
  generate?: boolean
}

/** Adds, updates or deletes a user in the users file of `plugins.auth: file`. */
export async function passwd(flags: PasswdFlags): Promise<number> {
  const { deleteUser, setPassword, userNameReader } = await import('../../../auth/index.ts')
  const readName = userNameReader(configuredTenantFromUser(flags))
  const name = flags.tenant === undefined ? readName(flags.user) : { tenant: flags.tenant, user: flags.user }
  const shown = `${name.tenant}/${name.user}`
  if (!isTenantName(name.tenant)) {
    throw new CommandError(
      EXIT.usage,
      `Invalid tenant name "${name.tenant}": use 1 to 64 letters, digits and _ . : @ -`,
    )
  }
  if (flags.delete) {
    const found = await withFileErrors(flags.file, deleteUser(flags.file, name, readName))
    if (!found) throw new CommandError(EXIT.failed, `There is no user "${shown}" in "${flags.file}"`)
    process.stdout.write(`deleted ${shown}\n`)
    return EXIT.ok
  }
  const secret = flags.generate ? generateSecret() : { password: await readNewPassword(flags.stdin === true) }
  const done = await withFileErrors(flags.file, setPassword(flags.file, { ...name, ...secret }, readName))
  if (flags.generate) return showSecret(`${secret.password}\n`, `${done} ${shown}`)
  process.stdout.write(`${done} ${shown}\n`)
  return EXIT.ok
}

/**
 * Returns `plugins.tenantFromUser`. A configuration that only the environment names may be unreadable, because a users
 * file is often written before it.
 */
function configuredTenantFromUser(flags: ConfigFlags): boolean {
  try {
    return loadFlags(flags, ['plugins.tenantFromUser']).config.plugins.tenantFromUser
  } catch (error) {
    if (!(error instanceof CommandError) || flags.config !== undefined) throw error
    printFailure(`warning: assuming plugins.tenantFromUser: true. ${error.message}`)
    return true
  }
}

/** Converts a file system error into a one-line {@link CommandError}. */
async function withFileErrors<Result>(file: string, work: Promise<Result>): Promise<Result> {
  try {
    return await work
  } catch (error) {
    if ((error as NodeJS.ErrnoException).syscall === undefined) throw error
    throw new CommandError(EXIT.failed, `Cannot change "${file}": ${explainedMessage(error)}`, { cause: error })
  }
}
