import { CommandError, EXIT } from '../exit.ts'
import { readNewPassword } from '../prompt.ts'

export interface PasswdFlags {
  file: string
  user: string
  tenant?: string
  delete?: boolean
  stdin?: boolean
}

/** Adds, updates or deletes a user in the users file of `plugins.auth: file`. */
export async function passwd(flags: PasswdFlags): Promise<number> {
  const { isTenantName, deleteUser, setPassword, splitUserName } = await import('../../auth/index.ts')
  const name = flags.tenant === undefined ? splitUserName(flags.user) : { tenant: flags.tenant, user: flags.user }
  const shown = `${name.tenant}/${name.user}`
  if (!isTenantName(name.tenant)) {
    throw new CommandError(
      EXIT.usage,
      `Invalid tenant name "${name.tenant}": use 1 to 64 letters, digits and _ . : @ -`,
    )
  }
  if (flags.delete) {
    const found = await withFileErrors(flags.file, deleteUser(flags.file, name))
    if (!found) throw new CommandError(EXIT.failed, `There is no user "${shown}" in "${flags.file}"`)
    process.stdout.write(`deleted ${shown}\n`)
    return EXIT.ok
  }
  const password = await readNewPassword(flags.stdin === true)
  const done = await withFileErrors(flags.file, setPassword(flags.file, { ...name, password }))
  process.stdout.write(`${done} ${shown}\n`)
  return EXIT.ok
}

/** Converts a file system error into a one-line {@link CommandError}. */
async function withFileErrors<Result>(file: string, work: Promise<Result>): Promise<Result> {
  try {
    return await work
  } catch (error) {
    if ((error as NodeJS.ErrnoException).syscall === undefined) throw error
    throw new CommandError(EXIT.failed, `Cannot change "${file}": ${(error as Error).message}`, { cause: error })
  }
}
