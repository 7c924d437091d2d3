import { type Command, InvalidArgumentError, Option } from 'commander'

/** The options by which every command learns the configuration. */
export function withConfig(command: Command): Command {
  return command
    .addOption(new Option('-c, --config <file>', 'configuration file (also FLOCKMQ_CONFIG)'))
    .addOption(new Option('--set <key=value>', 'set one key; may be repeated').argParser(collect))
    .option('--data <folder>', 'data folder, the same as --set node.data=FOLDER')
}

/** The options by which a command finds the node that it asks: on a data folder, or at an address. */
export function withNode(command: Command): Command {
  return withConfig(command)
    .option('--api <url>', 'ask the node at this address, not that on a data folder (also FLOCKMQ_API_URL)')
    .option(...TOKEN_FILE)
    .option('--ca <file>', 'with --api: certificates to trust, instead of those that the system trusts')
}

/** No option takes the token itself: other users of the machine see command lines. */
export const TOKEN_FILE = ['--token-file <file>', 'holds the token of the API (also FLOCKMQ_API_TOKEN)'] as const

/** Of commands that can look again and again. */
export const WATCH = ['--watch', 'again every second, until Ctrl-C'] as const

export function collect(value: string, previous: string[] = []): string[] {
  return [...previous, value]
}

/** Parses an integer that is at least `min`. */
export function integerFrom(min: number): (text: string) => number {
  return (text) => {
    const value = Number(text)
    if (!Number.isInteger(value) || value < min) throw new InvalidArgumentError(`It must be an integer from ${min}.`)
    return value
  }
}

export function examples(...lines: string[]): string {
  return `\nExamples:\n${lines.map((line) => `  $ ${line}`).join('\n')}`
}
