import { type Command, InvalidArgumentError, Option } from 'commander'
import { DEFAULT_TENANT } from '../model/ids.ts'
import type { ShowFlags } from './output.ts'

/** Adds the command-line options that choose the configuration file and override its keys. */
export function withConfig(command: Command): Command {
  return command
    .addOption(new Option('-c, --config <file>', 'configuration file (also FLOCKMQ_CONFIG)'))
    .addOption(new Option('--set <key=value>', 'override a configuration key; may be repeated').argParser(collect))
    .option('--data <directory>', 'data directory; the same as --set node.data=DIRECTORY')
}

/** Adds the options that select the target node, by data directory or by API URL. */
export function withNode(command: Command): Command {
  return withConfig(command)
    .option('--api <url>', 'HTTP API URL of the node, instead of the local node (also FLOCKMQ_API_URL)')
    .option(...TOKEN_FILE)
    .option('--ca <file>', 'with --api: CA certificates to trust instead of the system store')
}

/** Adds the login and TLS options of an MQTT client. */
export function withMqttAccess(command: Command): Command {
  return command
    .option('-u, --user <name>', 'user name')
    .option('-P, --password [text]', 'password; prompts for it if no text is given')
    .addOption(new Option('--password-file <file>', 'read the password from a file').conflicts('password'))
    .option('--ca <file>', 'CA certificates to trust instead of the system store')
    .option('--cert <file>', 'client certificate, in PEM format')
    .option('--key <file>', 'private key of the client certificate')
    .option('--insecure', 'do not verify the certificate of the broker')
}

/**
 * The `--token-file` option. There is no option for the API token itself, because other users of the machine can see
 * command lines.
 */
export const TOKEN_FILE = ['--token-file <file>', 'read the API token from a file (also FLOCKMQ_API_TOKEN)'] as const

/** The `--watch` option of commands that can refresh their output. */
export const WATCH = ['--watch', 'refresh the output every second until Ctrl-C'] as const

/** The `--yes` option of commands that delete data. */
export const YES = ['--yes', 'do not ask for confirmation'] as const

export function collect(value: string, previous: string[] = []): string[] {
  return [...previous, value]
}

/** Parses an integer that is at least `min`. */
export function integerFrom(min: number): (text: string) => number {
  return (text) => {
    const value = Number(text)
    if (!Number.isInteger(value) || value < min)
      throw new InvalidArgumentError(`It must be an integer of at least ${min}.`)
    return value
  }
}

/** Returns a parser for a flag whose value is an integer from `min` to `max`. */
export function integerBetween(min: number, max: number): (text: string) => number {
  return (text) => {
    const value = Number(text)
    if (text.trim() !== '' && Number.isInteger(value) && value >= min && value <= max) return value
    throw new InvalidArgumentError(`It must be an integer from ${min} to ${max}.`)
  }
}

export function examples(...lines: string[]): string {
  return `\nExamples:\n${lines.map((line) => `  $ ${line}`).join('\n')}`
}

/** The flags of commands that operate on one tenant. */
export interface TenantFlags extends ShowFlags {
  tenant: string
}

/**
 * Adds the options `--tenant` and `--json` to a CLI command, along with those that select the node.
 * @param description help text of `--tenant`
 */
export function withTenant(command: Command, description: string): Command {
  return withNode(command).option('--tenant <tenant>', description, DEFAULT_TENANT).option('--json', 'print JSON')
}

/** Adds a subcommand. Each `usage` is an example, without the words that select the subcommand. */
type AddVerb = (verb: string, description: string, ...usage: string[]) => Command

/**
 * Returns the functions that add subcommands to a command for a tenant's objects, such as `flockmq streams`. `addNamed`
 * also adds the argument that names the object.
 * @param help the help texts of `--tenant` and of that argument
 * @param defaultVerb the subcommand that runs if none is given
 */
export function tenantVerbsOf(
  parent: Command,
  help: { tenant: string; name: string },
  defaultVerb?: string,
): { add: AddVerb; addNamed: AddVerb } {
  const add: AddVerb = (verb, description, ...usage) =>
    withTenant(parent.command(verb, { isDefault: verb === defaultVerb }), help.tenant)
      .description(description)
      .addHelpText('after', examples(...usage.map((line) => `${pathOf(parent)} ${verb} ${line}`)))
  return { add, addNamed: (...parts) => add(...parts).argument('<name>', help.name) }
}

function pathOf(command: Command): string {
  return command.parent === null ? 'flockmq' : `${pathOf(command.parent)} ${command.name()}`
}

/** Prefixes formatted output with the tenant's name, because an empty result often means the wrong tenant. */
export function withTenantTitle<Result>(
  { tenant }: TenantFlags,
  format: (result: Result) => string,
): (result: Result) => string {
  const hint = tenant === DEFAULT_TENANT ? ' (select another with --tenant)' : ''
  return (result) => `tenant ${tenant}${hint}\n${format(result)}`
}
