import type { Command, Option } from 'commander'

export const SHELLS = ['bash', 'zsh', 'fish'] as const
export type Shell = (typeof SHELLS)[number]

/** One command, or the program itself, whose path is empty. */
interface Place {
  /** Names from the program on, such as `ranges split`. */
  path: string
  command: Command
}

/** What a shell reads to complete the command line: made from the commands themselves, so that it knows all of them. */
export function completionScript(program: Command, shell: Shell): string {
  const places = placesOf(program, '')
  if (shell === 'fish') return fishScript(places)
  const bash = bashScript(places)
  return shell === 'bash' ? bash : `autoload -U +X bashcompinit && bashcompinit\n${bash}`
}

function placesOf(command: Command, path: string): Place[] {
  const below = command.commands.flatMap((each) => placesOf(each, `${path} ${each.name()}`.trim()))
  return [{ path, command }, ...below]
}

/** Words follow the path until one names no command; options may stand between. */
function bashScript(places: readonly Place[]): string {
  const paths = places.filter(({ path }) => path !== '').map(({ path }) => quote(path))
  const words = places.map(({ path, command }) => `    ${quote(path)}) words=${quote(wordsOf(command).join(' '))} ;;`)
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
${choicesOf(places).join('\n')}
  esac
  COMPREPLY=($(compgen -W "$words" -- "\${COMP_WORDS[COMP_CWORD]}"))
}
complete -o default -F _flockmq flockmq
`
}

function wordsOf(command: Command): string[] {
  const { commands, options } = command
  return [...argumentsOf(command), ...commands.map(nameOf), ...options.flatMap(({ long }) => long ?? []), '--help']
}

function nameOf(command: Command): string {
  return command.name()
}

function argumentsOf({ registeredArguments }: Command): string[] {
  return registeredArguments.flatMap(({ argChoices }) => argChoices ?? [])
}

/** After an option with a value: its choices, or nothing, so that the shell offers files. */
function choicesOf(places: readonly Place[]): string[] {
  return places.flatMap(({ path, command }) =>
    command.options.filter(takesValue).map(({ long, short, argChoices }) => {
      const names = [long, short].filter((name) => name !== undefined)
      const patterns = names.map((name) => quote(`${path} ${name}`))
      return `    ${patterns.join(' | ')}) words=${quote((argChoices ?? []).join(' '))} ;;`
    }),
  )
}

function fishScript(places: readonly Place[]): string {
  const lines = places.flatMap(({ path, command }) => {
    const head = `complete -c flockmq -n ${quote(`__flockmq_at ${quote(path)}`)}`
    const commands = command.commands.map((each) => `${head} -f -a ${each.name()} -d ${quote(each.description())}`)
    const words = argumentsOf(command).map((each) => `${head} -f -a ${each}`)
    return [...words, ...commands, ...command.options.map((option) => head + fishOption(option))]
  })
  return `function __flockmq_at
  set -l path
  for word in (commandline -opc)[2..]
    contains -- "$path $word" ${places.map(({ path }) => quote(` ${path}`)).join(' ')}; and set path "$path $word"
  end
  test "$path" = "$argv[1]"; or test "$path" = " $argv[1]"
end
${lines.join('\n')}
`
}

function fishOption(option: Option): string {
  const { long, short, description, argChoices } = option
  const names = `${long === undefined ? '' : ` -l ${long.slice(2)}`}${short === undefined ? '' : ` -s ${short.slice(1)}`}`
  const choices = argChoices === undefined ? '' : ` -f -a ${quote(argChoices.join(' '))}`
  return `${names}${takesValue(option) ? ` -r${choices}` : ''} -d ${quote(description)}`
}

function takesValue({ required, optional }: Option): boolean {
  return required || optional
}

function quote(text: string): string {
  return `'${text.replaceAll("'", `'\\''`)}'`
}
