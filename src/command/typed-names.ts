/** Checks the names and topics on a command line for stray characters, such as a trailing space. */

import { findStray, findStrayInFilter, strayWarnings } from '../domain/stray-characters.ts'
import type { Command } from './commander.ts'
import { CommandError, EXIT } from './exit.ts'
import { printFailure } from './report-error.ts'

export interface ExactFlags {
  exact?: boolean
}

/** The option of the commands that store a name or topic. Without it, they refuse one that looks mistyped. */
export const EXACT = ['--exact', 'accept names and topics that look mistyped, such as with a trailing space'] as const

/** What a flag or argument holds, by its placeholder in the help text. */
const KINDS = new Map([
  ['client', 'client id'],
  ['id', 'id'],
  ['user', 'user name'],
  ['name', 'name'],
  ['topic', 'topic'],
  ['filter', 'topic filter'],
])

/**
 * Checks the arguments of every command before it runs. A command with {@link EXACT} refuses stray characters. Any
 * other command only warns, because it stores no rule, and must be able to find and delete what exists.
 */
export function checkTypedNames(program: Command): void {
  program.hook('preAction', (_program, command) => {
    const flags = command.opts()
    const given: [string | undefined, unknown][] = [
      ...command.registeredArguments.map((each, index): [string, unknown] => [
        each.name(),
        command.processedArgs[index],
      ]),
      ...command.options.map((each): [string | undefined, unknown] => [
        /<(\w+)(?:\.\.\.)?>/.exec(each.flags)?.[1],
        flags[each.attributeName()],
      ]),
    ]
    const check = (findInFilter: typeof findStray) =>
      given.flatMap(([placeholder = '', value]) => {
        const kind = KINDS.get(placeholder)
        if (kind === undefined) return []
        const find = placeholder === 'filter' ? findInFilter : findStray
        return [value].flat().flatMap((text) => (typeof text === 'string' ? strayWarnings(kind, text, find) : []))
      })
    if (command.options.some(({ long }) => long === EXACT[0])) refuseUnlessExact(flags, check(findStray))
    if (!flags.exact) for (const warning of check(findStrayInFilter)) printFailure(`warning: ${warning}`)
  })
}

export function refuseUnlessExact({ exact }: ExactFlags, warnings: readonly string[]): void {
  if (exact || warnings.length === 0) return
  const advice = 'Nothing was changed. Correct it, or add --exact if it is meant as typed.'
  throw new CommandError(EXIT.usage, [...warnings, advice].join('\n'))
}

/** Formats the lines that follow a table, one for each warning about its rows. */
export function formatWarnings(warnings: readonly string[]): string {
  return warnings.map((warning) => `warning: ${warning}\n`).join('')
}
