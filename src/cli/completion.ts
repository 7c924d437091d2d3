import type { AnyCommand, Option } from '../command/commander.ts'

export const SHELLS = ['bash', 'zsh', 'fish'] as const
export type Shell = (typeof SHELLS)[number]

/**
 * A CLI command with the sequence of subcommand names that selects it. For the top-level command, that sequence is
 * empty.
 */
interface CommandPath {
  /** The subcommand as typed on the command line, for example `ranges split`. */
  path: string
  command: AnyCommand
}

/** Generates a shell completion script from the command definitions. */
export function completionScript(program: AnyCommand, shell: Shell): string {
  const commandPaths = commandPathsOf(program, '')
  if (shell === 'fish') return fishScript(commandPaths)
  const bash = bashScript(commandPaths)
  return shell === 'bash' ? bash : `autoload -U +X bashcompinit && bashcompinit\n${bash}`
}

function commandPathsOf(command: AnyCommand, path: string): CommandPath[] {
  const below = command.commands.flatMap((each) =>
    [each.name(), ...each.aliases()].flatMap((name) => commandPathsOf(each, `${path} ${name}`.trim())),
  )
  return [{ path, command }, ...below]
}

/**
 * Generates the bash completion script. The script finds the current subcommand from the words typed so far, skipping
 * options.
 */
function bashScript(commandPaths: readonly CommandPath[]): string {
  const paths = commandPaths.filter(({ path }) => path !== '').map(({ path }) => quote(path))
  const words = commandPaths.map(
    ({ path, command }) => `    ${quote(path)}) words=${quote(wordsOf(command).join(' '))} ;;`,
  )
  return `_flockmq() {
  local word words path= previous=\${COMP_WORDS[COMP_CWORD-1]}
  for word in "\${COMP_WORDS[@]:1:COMP_CWORD-1}"; do
    case "\${path:+$path }$word" in
      ${paths.join(' | ')}) path="\${path:+$path }$word" ;;
    esac
  done
  case "$path" in
${words.join('\n')}
  esac
  case "$path $previous" in
${choicesOf(commandPaths).join('\n')}
  esac
  COMPREPLY=($(compgen -W "$words" -- "\${COMP_WORDS[COMP_CWORD]}"))
}
complete -o default -F _flockmq flockmq
`
}

function wordsOf(command: AnyCommand): string[] {
  const { commands, options } = command
  return [...argumentsOf(command), ...commands.map(nameOf), ...options.flatMap(({ long }) => long ?? []), '--help']
}

function nameOf(command: AnyCommand): string {
  return command.name()
}

function argumentsOf({ registeredArguments }: AnyCommand): string[] {
  return registeredArguments.flatMap(({ argChoices }) => argChoices ?? [])
}

/**
 * Generates the shell `case` branches that complete an option's value. Each offers the option's values. If the
 * option has no known values it offers none, so that the shell completes file names.
 */
function choicesOf(commandPaths: readonly CommandPath[]): string[] {
  return commandPaths.flatMap(({ path, command }) =>
    command.options.filter(takesValue).map((option) => {
      const names = [option.long, option.short].filter((name) => name !== undefined)
      const patterns = names.map((name) => quote(`${path} ${name}`))
      return `    ${patterns.join(' | ')}) words=${quote(valuesOf(option).join(' '))} ;;`
    }),
  )
}

function fishScript(commandPaths: readonly CommandPath[]): string {
  const lines = commandPaths.flatMap(({ path, command }) => {
    const head = `complete -c flockmq -n ${quote(`__flockmq_at ${quote(path)}`)}`
    const commands = command.commands.map((each) => `${head} -f -a ${each.name()} -d ${quote(each.description())}`)
    const words = argumentsOf(command).map((each) => `${head} -f -a ${each}`)
    return [...words, ...commands, ...command.options.map((option) => head + fishOption(option))]
  })
  return `function __flockmq_at
  set -l path
  for word in (commandline -opc)[2..]
    contains -- "$path $word" ${commandPaths.map(({ path }) => quote(` ${path}`)).join(' ')}; and set path "$path $word"
  end
  test "$path" = "$argv[1]"; or test "$path" = " $argv[1]"
end
${lines.join('\n')}
`
}

function fishOption(option: Option): string {
  const { long, short, description } = option
  const values = valuesOf(option)
  const names = `${long === undefined ? '' : ` -l ${long.slice(2)}`}${short === undefined ? '' : ` -s ${short.slice(1)}`}`
  const choices = values.length === 0 ? '' : ` -f -a ${quote(values.join(' '))}`
  return `${names}${takesValue(option) ? ` -r${choices}` : ''} -d ${quote(description)}`
}

/** Returns the allowed values of an option or, by its name or placeholder, the usual ones. */
function valuesOf({ argChoices, flags }: Option): readonly string[] {
  if (flags.endsWith('<zone>')) return ['local', 'UTC', ...Intl.supportedValuesOf('timeZone')]
  if (flags.endsWith('<interval>')) return ['1m', '5m', '15m', '1h', '6h', '1d', '1w']
  if (flags.startsWith('--order-key ')) return ['none', 'publisher', 'topic', 'level1', 'level2', 'level3']
  return argChoices ?? []
}

function takesValue({ required, optional }: Option): boolean {
  return required || optional
}

function quote(text: string): string {
  return `'${text.replaceAll("'", `'\\''`)}'`
}
