/** Places the top-level commands in `flockmq --help`. */
import { assert } from '../base/assert.ts'
import type { AnyCommand, Command } from './commander.ts'

/** The headings, in display order. */
const HEADINGS = [
  'Node',
  'Messages',
  'Clients',
  'Tenants and users',
  'Cluster',
  'Backup',
  'Offline repair',
  'Configuration and help',
] as const

const places = new WeakMap<object, { section: number; rank: number }>()

/**
 * Adds a top-level command.
 * @param rank orders the commands under one heading. Ranks are spaced by 10, so that a new command fits between two.
 */
export function topCommand(program: Command, name: string, heading: (typeof HEADINGS)[number], rank: number): Command {
  const command = program.command(name).helpGroup(`${heading}:`)
  places.set(command, { section: HEADINGS.indexOf(heading), rank })
  return command
}

/** Sorts `program.commands`, because Commander prints headings and commands in that order. */
export function sortTopCommands(program: Command): void {
  const commands = program.commands as AnyCommand[]
  commands.sort((first, second) => {
    const [a, b] = [places.get(first), places.get(second)]
    assert(a !== undefined && b !== undefined, 'A top-level command must be added with topCommand')
    return a.section - b.section || a.rank - b.rank
  })
}
