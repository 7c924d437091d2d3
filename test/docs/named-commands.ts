/** Finds the `flockmq` command lines in a text, and checks their commands and flags against the real program. */
import type { AnyCommand, Option } from '../../src/command/commander.ts'

/** The program's name, or a path to it, before a word or a flag. */
const PROGRAM = /(?:(?<=^|[\s`'"([|;>]|build\/|bin\/)flockmq|build\/main\.js)(?= +[a-z-])/g
/** After a flag or one of these words, `flockmq` names a user, a container, a Helm release or the like. */
const OTHER_NAME = /(?:^|[\s`'"])(?:--?[a-zA-Z][a-z-]*|exec|install|upgrade|values|statefulset|generic|group) +$/
/** Texts that begin like a command line: prose, and the labels from which keys are derived. */
const OTHER_TEXT = /^flockmq (?:command offers|package\.|process is|link (?:1|key)|service call)/
/** A word with its quoted texts and expansions. Any other character ends the command line, as does a closing quote. */
const WORD = /^ +((?:(?<=[ =])(?:'[^']*'|"[^"]*")|\$\{[^}]*\}|\$\([^)]*\)|<[\w-]+>|[^\s'"`|&;<>()#\\])+)/
/** A word that is no placeholder: a name in lower case, or a text in single quotes. */
const LITERAL = /^(?:[a-z][a-z-]*|'.*')$/

/** Returns the words after `flockmq` of each command line in Markdown, source code or a deployment file. */
export function commandLinesIn(text: string): string[][] {
  const lines = text.replaceAll(/\\\n/g, ' ').split('\n')
  return lines.flatMap((line) =>
    [...line.matchAll(PROGRAM)]
      .filter(({ index }) => !OTHER_NAME.test(line.slice(0, index)) && !OTHER_TEXT.test(line.slice(index)))
      .map(({ index, 0: name }) => wordsOf(line.slice(index + name.length))),
  )
}

/** Returns the words of each code span that begins with a command but omits `flockmq`, such as `restore --tenant`. */
export function shortCommandLinesIn(markdown: string, program: AnyCommand): string[][] {
  const spans = markdown.match(/(?<=`)[a-z][a-z -]* --[^`\n]+(?=`)/g) ?? []
  return spans
    .map((span) => wordsOf(` ${span}`))
    .filter(([name]) => program.commands.some((each) => each.name() === name))
}

function wordsOf(text: string): string[] {
  const match = WORD.exec(text)
  if (match === null) return []
  // Punctuation ends a command that stands in a sentence without backticks.
  const [, last] = /^([\w-]+)[,.:]$/.exec(match[1]!) ?? []
  return last === undefined ? [match[1]!, ...wordsOf(text.slice(match[0].length))] : [last]
}

/** Returns the first command, flag or argument that the program lacks, with the command before it. Returns null if there is none. */
export function findUnknown(program: AnyCommand, words: readonly string[]): string | null {
  let command = program
  let hasArgument = false
  for (let at = 0; at < words.length && words[at] !== '--'; at++) {
    const word = words[at]!
    const [flag] = /^--?[a-zA-Z][\w-]*/.exec(word) ?? []
    if (flag !== undefined) {
      const option = optionsOf(command).find(({ short, long }) => flag === short || flag === long)
      if (option === undefined) return `${pathOf(command)} ${flag}`
      if (option.long === '--help') return null
      const isValueNext = option.required || (option.optional && !words[at + 1]?.startsWith('-'))
      if (isValueNext && flag === word) at++
      while (option.variadic && /^[^-]/.test(words[at + 1] ?? '')) at++
    } else if (!hasArgument && !(command === program && word === 'help')) {
      const subcommand = command.commands.find((each) => [each.name(), ...each.aliases()].includes(word))
      if (subcommand !== undefined) command = subcommand
      else if (LITERAL.test(word) && !takesArguments(command)) return `${pathOf(command)} ${word}`
      // A placeholder for a subcommand hides which flags may follow.
      else if (!takesArguments(command) && command.commands.length > 0) return null
      else hasArgument = true
    }
  }
  return null
}

/** A command also accepts the options of its parents and of its default subcommand. */
function optionsOf(command: AnyCommand): Option[] {
  const owners = withDefault(command)
  for (let parent = command.parent; parent !== null; parent = parent.parent) owners.push(parent)
  return owners.flatMap((owner) => [...owner.options, ...owner.createHelp().visibleOptions(owner)])
}

function takesArguments(command: AnyCommand): boolean {
  return withDefault(command).some(({ registeredArguments }) => registeredArguments.length > 0)
}

function withDefault(command: AnyCommand): AnyCommand[] {
  const { _defaultCommandName: name } = command as { _defaultCommandName?: string }
  return [command, ...command.commands.filter((each) => each.name() === name)]
}

function pathOf(command: AnyCommand): string {
  return command.parent === null ? 'flockmq' : `${pathOf(command.parent)} ${command.name()}`
}
