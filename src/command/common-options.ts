import { DEFAULT_TENANT } from '../domain/ids.ts'
import type { QoS } from '../domain/message.ts'
import {
  type AnyCommand,
  type AnyFlags,
  type Command,
  type FlagsOf,
  InvalidArgumentError,
  Option,
} from './commander.ts'

/** Adds the command-line options that choose the configuration file and override its keys. */
export function withConfig(command: Command) {
  return command
    .addOption(new Option('-c, --config <file>', 'configuration file (also FLOCKMQ_CONFIG)'))
    .addOption(new Option('--set <key=value>', 'override a configuration key; may be repeated').argParser(collect))
    .option('--data <directory>', 'data directory; the same as --set node.data=DIRECTORY')
}

/** Adds the options that select the target node, by data directory or by API URL. */
export function withNode(command: Command) {
  return withConfig(command)
    .option('--api <url>', 'HTTP API URL of the node, instead of the local node (also FLOCKMQ_API_URL)')
    .option(...TOKEN_FILE)
    .option('--ca <file>', 'with --api: CA certificates to trust instead of the system store')
}

/** Adds the login and TLS options of an MQTT client. */
export function withMqttAccess<Args extends unknown[], Flags extends AnyFlags>(command: Command<Args, Flags>) {
  return command
    .option('-u, --user <name>', 'user name')
    .option('-P, --password [text]', 'password; prompts for it if no text is given')
    .addOption(new Option('--password-file <file>', 'read the password from a file').conflicts('password'))
    .option('--ca <file>', 'CA certificates to trust instead of the system store')
    .option('--cert <file>', 'client certificate, in PEM format')
    .option('--key <file>', 'private key of the client certificate')
    .option('--insecure', 'do not verify the certificate of the broker')
}

/** Adds the connection options that `pub` and `sub` share. */
export function withMqttClient(command: Command) {
  const addressed = withConfig(command)
    .option('--url <url>', 'broker URL: mqtt://, mqtts://, ws://, wss:// or mqtt+unix:// (default: the local node)')
    .addOption(
      new Option(
        '-h, --host <host>',
        'broker host, instead of --url; uses TLS with port 8883, --ca, --cert or --insecure',
      ).conflicts('url'),
    )
    .addOption(
      new Option('-p, --port <port>', 'broker port, instead of --url (default: 1883, or 8883 with TLS)')
        .argParser(integerBetween(1, 65_535))
        .conflicts('url'),
    )
    .option('--api [url]', 'use the HTTP API instead of MQTT; without a URL, that of the local node')
    .option(...TOKEN_FILE)
  return withMqttAccess(addressed)
    .option('--tenant <tenant>', 'tenant to use; the same as --user TENANT/NAME for an MQTT client')
    .option('-i, --id <id>', 'client id (default: random)')
    .option(
      '--session <seconds|never>',
      'use a persistent session with this expiry interval; requires --id',
      parseSessionExpiry,
    )
    .option('--will-topic <topic>', 'topic of the will message')
    .option('--will-message <text>', 'payload of the will message')
    .option('--will-qos <level>', 'QoS of the will message: 0, 1 or 2', parseQos)
    .option('--will-retain', 'set the retain flag of the will message')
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

/** The Session Expiry Interval of a session that never expires [MQTT 5.0 3.1.2.11.2]. */
const NEVER_SECONDS = 0xffff_ffff

function parseSessionExpiry(text: string): number {
  return text === 'never' ? NEVER_SECONDS : integerFrom(1)(text)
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

export function parseQos(text: string): QoS {
  if (/^[012]$/.test(text)) return Number(text) as QoS
  throw new InvalidArgumentError('It must be 0, 1 or 2.')
}

export function examples(...lines: string[]): string {
  return `\nExamples:\n${lines.map((line) => `  $ ${line}`).join('\n')}`
}

/** A command that operates on one tenant. */
export type TenantCommand<Args extends unknown[] = []> = Command<Args, TenantFlags>
export type TenantFlags = FlagsOf<typeof withTenant>

/**
 * Adds the options `--tenant` and `--json` to a CLI command, along with those that select the node.
 * @param description help text of `--tenant`
 */
export function withTenant(command: Command, description: string) {
  return withNode(command).option('--tenant <tenant>', description, DEFAULT_TENANT).option('--json', 'print JSON')
}

/** Returns a command's flags with `hasTenant`, which is false if the tenant is the default and a file may name another. */
export function withTenantChoice<Flags>(command: {
  opts(): Flags
  getOptionValueSource(name: string): string | undefined
}): Flags & { hasTenant: boolean } {
  return { ...command.opts(), hasTenant: command.getOptionValueSource('tenant') === 'cli' }
}

/** Adds a subcommand. Each `usage` is an example, without the words that select the subcommand. */
type AddVerb<Args extends unknown[] = []> = (
  verb: string,
  description: string,
  ...usage: string[]
) => TenantCommand<Args>

/**
 * Returns the functions that add subcommands to a command for a tenant's objects, such as `flockmq streams`. `addNamed`
 * also adds the argument that names the object.
 * @param help the help texts of `--tenant` and of that argument
 * @param defaultVerb the subcommand that runs if none is given
 */
export function tenantVerbsOf(
  parent: AnyCommand,
  help: { tenant: string; name: string },
  defaultVerb?: string,
): { add: AddVerb; addNamed: AddVerb<[string]> } {
  const add: AddVerb = (verb, description, ...usage) =>
    withTenant(parent.command(verb, { isDefault: verb === defaultVerb }), help.tenant)
      .description(description)
      .addHelpText('after', examples(...usage.map((line) => `${pathOf(parent)} ${verb} ${line}`.trimEnd())))
  return { add, addNamed: (...parts) => add(...parts).argument('<name>', help.name) }
}

function pathOf(command: AnyCommand): string {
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
