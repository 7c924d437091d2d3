import { generateSecret } from '../../../auth/generated-secret.ts'
import { explainedMessage } from '../../../base/io/permissions.ts'
import type { Command, Finish, FlagsOf } from '../../../command/commander.ts'
import { examples } from '../../../command/common-options.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { type ConfigFlags, loadFlags } from '../../../command/load-config.ts'
import { readNewPassword } from '../../../command/prompt.ts'
import { printFailure } from '../../../command/report-error.ts'
import { topCommand } from '../../../command/top-commands.ts'
import { EXACT } from '../../../command/typed-names.ts'
import { isTenantName } from '../../../domain/ids.ts'
import { generateOption } from './options.ts'
import { showSecret } from './show-secret.ts'

export function addPasswd(program: Command, finish: Finish) {
  const command = topCommand(program, 'passwd', 'Tenants and users', 120)
    .description('Add, update or delete a user in a users file (plugins.auth: file).')
    .argument('<file>', 'users file; created if it does not exist')
    .argument('<user>', 'login name: NAME or TENANT/NAME')
    .option('--tenant <tenant>', 'tenant of the user; with this option, the user name may contain /')
    .option('--delete', 'delete the user')
    .option('-c, --config <file>', 'configuration file, for plugins.tenantFromUser (also FLOCKMQ_CONFIG)')
    .option(...EXACT)
    .option('--stdin', 'read the password from the first line of standard input')
    .addOption(generateOption('stdin', 'delete'))
    .addHelpText(
      'after',
      examples('flockmq passwd users.yml alice', 'echo "$PASSWORD" | flockmq passwd users.yml acme/alice --stdin'),
    )
  command.action(async (file, user, flags) => finish(await passwd(file, user, flags)))
  return command
}

/** Adds, updates or deletes a user in the users file of `plugins.auth: file`. */
async function passwd(file: string, user: string, flags: FlagsOf<typeof addPasswd>): Promise<number> {
  const { deleteUser, setPassword, userNameReader } = await import('../../../auth/index.ts')
  const readName = userNameReader(configuredTenantFromUser(flags))
  const name = flags.tenant === undefined ? readName(user) : { tenant: flags.tenant, user }
  const shown = `${name.tenant}/${name.user}`
  if (!isTenantName(name.tenant)) {
    throw new CommandError(
      EXIT.usage,
      `Invalid tenant name "${name.tenant}": use 1 to 64 letters, digits and _ . : @ -`,
    )
  }
  if (flags.delete) {
    const found = await withFileErrors(file, deleteUser(file, name, readName))
    if (!found) throw new CommandError(EXIT.failed, `There is no user "${shown}" in "${file}"`)
    process.stdout.write(`deleted ${shown}\n`)
    return EXIT.ok
  }
  const secret = flags.generate ? generateSecret() : { password: await readNewPassword(flags.stdin === true) }
  const done = await withFileErrors(file, setPassword(file, { ...name, ...secret }, readName))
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
