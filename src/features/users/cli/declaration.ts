import { Argument, type Command, type FlagsOf, Option } from '../../../command/commander.ts'
import { collect, examples, type TenantCommand, withTenant } from '../../../command/common-options.ts'
import { topCommand } from '../../../command/top-commands.ts'
import { EXACT } from '../../../command/typed-names.ts'
import { CONFLICT_POLICIES, PBKDF2_FORM, SALT_POSITIONS, USER_FORMATS } from '../files/formats.ts'
import { generateOption, LIMIT, withPaging } from './options.ts'

/** The flags of a subcommand. */
export type Flags<Verb extends keyof ReturnType<typeof declareUsers>> = FlagsOf<typeof declareUsers, Verb>

const USER = ['<user>', 'login name: NAME or TENANT/NAME'] as const
const STDIN = ['--stdin', 'read the password from the first line of standard input'] as const
const EXACT_NAMES = [EXACT[0], 'accept names that look like a typing error, a comment, a total or a login'] as const
const IGNORE_UNKNOWN = ['--ignore-unknown', 'skip unknown columns and fields instead of refusing the file'] as const

/** Declares the commands for the users of `plugins.auth: builtin`. */
export function declareUsers(program: Command) {
  const users = withPaging(withTenant(topCommand(program, 'users', 'Tenants and users', 70), 'tenant of the users'))
    .description('List or change the users that are stored in the cluster (plugins.auth: builtin).')
    .option('--prefix <text>', 'list only names that begin with this')
    .addHelpText('after', examples('flockmq users', 'flockmq users --tenant acme --prefix sensor-'))
  const add = (name: string, example: string) =>
    withTenant(users.command(name), 'tenant of the user').addHelpText('after', examples(example))
  const withAccess = (command: TenantCommand) => {
    return command
      .option('--role <name>', 'user role; may be repeated, in the order of precedence', collect)
      .option('--client-id <id>', "the only client id that the user may connect with, or '' for any")
      .option(...LIMIT)
      .option(...EXACT)
  }
  const format = (fallback: string) => new Option('--format <format>', `file format (default: ${fallback})`)
  return {
    list: users,
    add: withAccess(add('add', 'flockmq users add sensor-1 --generate --role sensor --client-id sensor-1'))
      .description('Create a user. Prompts for the password, or generates one.')
      .argument(...USER)
      .option(...STDIN)
      .addOption(new Option('--no-password', 'create a user who logs in with a certificate').conflicts('stdin'))
      .addOption(generateOption('stdin', 'password')),
    show: add('show', 'flockmq users show acme/alice')
      .description('Show a user.')
      .argument(...USER),
    passwd: add('passwd', 'flockmq users passwd alice')
      .description("Change a user's password. Clients that logged in with the old one are disconnected.")
      .argument(...USER)
      .option(...STDIN)
      .addOption(generateOption('stdin')),
    set: withAccess(add('set', 'flockmq users set alice --role sensor --role dashboard'))
      .description("Replace a user's roles or client id, or change its limits.")
      .argument(...USER),
    disable: add('disable', 'flockmq users disable alice')
      .description('Disconnect a user and refuse its logins.')
      .argument(...USER),
    enable: add('enable', 'flockmq users enable alice')
      .description('Let a disabled user log in again.')
      .argument(...USER),
    delete: add('delete', 'flockmq users delete alice')
      .description('Delete a user and disconnect its clients.')
      .argument(...USER),
    test: add('test', 'flockmq users test alice publish sensors/alice/temp')
      .description('Test whether a user may publish or subscribe, and show why. Exits with 1 if it may not.')
      .argument(...USER)
      .addArgument(new Argument('<action>').choices(['publish', 'subscribe']))
      .argument('<topic>', 'topic name, or topic filter for subscribe')
      .option('--client-id <id>', "value of %c (default: the user's client id, or else its name)"),
    import: add('import', 'flockmq users import users.csv --tenant acme --dry-run')
      .description('Import users from CSV, JSON Lines or a mosquitto password file. The whole file is validated first.')
      .argument('<file>', 'file to read, or - for standard input')
      .option(
        '--generate <file>',
        'generate a secret for each new user without a password, and write them to this new CSV file',
      )
      .addOption(format('detected from the content').choices(USER_FORMATS))
      .addOption(
        new Option(
          '--on-conflict <policy>',
          'leave an existing user unchanged, set the fields that the file has, or also give it a new secret',
        )
          .choices(CONFLICT_POLICIES)
          .default('skip'),
      )
      .addOption(
        new Option('--salt-position <position>', "EMQX's salt_position, if its algorithm is sha256 or sha512").choices(
          SALT_POSITIONS,
        ),
      )
      .addOption(
        new Option('--pbkdf2 <parameters>', `if the algorithm is pbkdf2: ${PBKDF2_FORM}`).conflicts('saltPosition'),
      )
      .option(...EXACT_NAMES)
      .option(...IGNORE_UNKNOWN)
      .option('--prune', "delete the users that the file lacks, in each tenant of the file's users")
      .option('--dry-run', 'validate and count, but change nothing'),
    export: add('export', 'flockmq users export users.csv --tenant acme')
      .description("Export a tenant's users with their password hashes.")
      .argument('<file>', 'file to write, or - for standard output')
      .addOption(format('jsonl for a .jsonl file, otherwise csv').choices(USER_FORMATS)),
    generate: users
      .command('generate')
      .description(
        'Generate secrets with their hashes, for users in PostgreSQL or a file. Needs no node, and creates no user.',
      )
      .argument('[file]', 'file of users, as for import (default: print one secret)')
      .option('--out <file>', 'new CSV file for their secrets')
      .option(...EXACT_NAMES)
      .option(...IGNORE_UNKNOWN)
      .option('--json', 'print JSON')
      .addHelpText('after', examples('flockmq users generate', 'flockmq users generate devices.csv --out secrets.csv')),
  }
}
