import type { AnyCommand } from '../command/commander.ts'
import { usageError } from '../command/exit.ts'

/**
 * Keeps `-h HOST` and `-V VERSION`, which other MQTT clients take, from printing a text and reporting success. Returns
 * the arguments to parse. A bare `-h` becomes `--help`, because `pub` and `sub` declare `-h` as the host.
 */
export function resolveHelpFlags(program: AnyCommand, given: readonly string[]): string[] {
  const args = [...given]
  let command = program
  let asksForVersion = false
  for (let at = 0; at < args.length && args[at] !== '--'; at++) {
    const word = args[at]!
    const next = args[at + 1]
    const hasValue = next !== undefined && !next.startsWith('-')
    const takesValue = command.options.some(({ short, long, required }) => required && [short, long].includes(word))
    // An unset variable turns `pub -h $HOST -t x` into a `-h` without a value.
    if (word === '-h' && takesValue && !hasValue && next !== undefined)
      throw usageError('-h needs a host. Use --help for help')
    if (word === '-h' && !hasValue) args[at] = '--help'
    else if (takesValue) at++
    else if (hasValue && subcommandOf(command, next) === undefined) refuseValue(command, word)
    asksForVersion ||= word === '-V' || word === '--version'
    command = subcommandOf(command, word) ?? command
  }
  // Commander would also find the program's -V in a value, as in `pub -m -Volts`.
  if (!asksForVersion) program.enablePositionalOptions()
  return args
}

function subcommandOf(command: AnyCommand, name: string): AnyCommand | undefined {
  return command.commands.find((each) => each.name() === name)
}

function refuseValue(command: AnyCommand, flag: string): void {
  if (flag === '-V' || flag === '--version')
    throw usageError(`${flag} prints the version of flockmq, and takes no value. pub and sub always use MQTT 5`)
  if (flag !== '-h') return
  const address = ['--url', '--api'].find((name) => command.options.some(({ long }) => long === name))
  throw usageError(
    `-h takes a host only after pub and sub. Use ${address ? `${address} for an address, or ` : ''}--help for help`,
  )
}
