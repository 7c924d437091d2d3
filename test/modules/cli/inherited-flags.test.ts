import { readdirSync, readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { inheritFlags } from '../../../src/cli/inherited-flags.ts'
import { createProgram } from '../../../src/cli/program.ts'
import { type AnyCommand, Command, type Option } from '../../../src/command/commander.ts'

const program = createProgram(() => {})

/** Returns the flags that the action of `command` receives for a command line. */
async function flagsFor(root: AnyCommand, command: AnyCommand, words: string[]): Promise<Record<string, unknown>> {
  let flags = {}
  command.action((...args) => {
    flags = { ...(args.at(-2) as object) }
  })
  await root.parseAsync(words, { from: 'user' })
  return flags
}

/** Returns the subcommands that can run, at any depth. */
function subcommandsOf(command: AnyCommand): AnyCommand[] {
  return command.commands.flatMap((each) => (each.commands.length === 0 ? [each] : subcommandsOf(each)))
}

function pathOf(command: AnyCommand): string[] {
  return command.parent === null ? [] : [...pathOf(command.parent), command.name()]
}

function typed({ long, required, argChoices }: Option): string[] {
  return required ? [long!, argChoices?.at(-1) ?? (long === '--filter' ? 'a' : '7')] : [long!]
}

function requiredWords({ registeredArguments, options }: AnyCommand): string[] {
  return [
    ...registeredArguments.filter(({ required }) => required).map(({ argChoices }) => argChoices?.[0] ?? '7'),
    ...options.filter(({ mandatory }) => mandatory).flatMap(typed),
  ]
}

const SUBCOMMANDS = program.commands
  .flatMap(subcommandsOf)
  .map((command) => [pathOf(command).join(' '), command] as const)

test.each(SUBCOMMANDS)('%s gets its own defaults, and what is typed before or after its name', async (_, command) => {
  const parent = command.parent!
  const [above, name, rest] = [pathOf(parent), command.name(), requiredWords(command)]
  const run = (before: string[], after: string[]) =>
    flagsFor(program, command, [...above, ...before, name, ...rest, ...after])

  const defaults = await run([], [])
  for (const option of command.options.filter(({ mandatory, negate }) => !mandatory && !negate))
    expect(defaults[option.attributeName()], option.long).toEqual(option.defaultValue)

  for (const option of parent.options) {
    const key = option.attributeName()
    for (const flags of [await run(typed(option), []), await run([], typed(option))]) {
      expect(parent.getOptionValueSource(key), option.long).toBe('cli')
      expect(flags[key], option.long).toEqual(parent.getOptionValue(key))
    }
  }
})

test.each([
  ['list near', { limit: 10, sort: undefined, tenant: 'default' }],
  ['list --limit 5 near', { limit: 5, sort: undefined, tenant: 'default' }],
  ['list near --limit 100 --sort age --tenant acme', { limit: 100, sort: 'age', tenant: 'acme' }],
  ['list near far', { limit: 10, sort: undefined, tenant: 'default' }],
  ['list near far --limit 5', { limit: 5, sort: undefined, tenant: 'default' }],
])("a parent's default never replaces that of a subcommand: %s", async (line, expected) => {
  const root = new Command()
  const near = root
    .command('list')
    .option('--limit <n>', '', Number, 100)
    .option('--sort <field>', '', 'name')
    .option('--tenant <tenant>', '', 'default')
    .command('near')
    .option('--limit <n>', '', Number, 10)
    .option('--sort <field>')
  const far = near.command('far')
  inheritFlags(root)
  expect(await flagsFor(root, line.includes('far') ? far : near, line.split(' '))).toEqual(expected)
})

test("no command merges its parent's flags itself", () => {
  const sources = readdirSync('src', { recursive: true, encoding: 'utf8' }).filter((path) =>
    /\bcli\b.*\.ts$/.test(path),
  )
  expect(sources.length).toBeGreaterThan(0)
  expect(sources.filter((path) => readFileSync(`src/${path}`, 'utf8').includes('optsWithGlobals'))).toEqual([])
})
