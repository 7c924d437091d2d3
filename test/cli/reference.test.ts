/** Generates the command reference in docs/cli.md. Run this file with `-u` to update the page. */
import { readFileSync } from 'node:fs'
import { Command, Option } from 'commander'
import { expect, test } from 'vitest'
import { withNode } from '../../src/cli/common-options.ts'
import { createProgram } from '../../src/cli/program.ts'
import { markdownNames, markdownTable, markdownText } from '../config/markdown.ts'

const MARKER = '<!-- The rest of this page is generated.'
const program = createProgram(() => {})
const help = program.createHelp()
/** The options that select a node. Most commands have all of them. */
const nodeOptions = withNode(new Command()).options
/** The options that a command has unless its section says otherwise. */
const usualOptions = [...nodeOptions, new Option('--json', 'print JSON')]
/** The options that are described once, and only named in the sections of their commands. */
const sharedOptions = [
  new Option('--tenant <tenant>', 'tenant to operate on').default('default'),
  new Option('--watch', 'refresh the output every second until Ctrl-C'),
  new Option('--yes', 'do not ask for confirmation'),
  new Option('--exact', 'accept names and topics that look mistyped, such as with a trailing space'),
]
/** A section refers to an unrelated command only if that saves this many descriptions. */
const BORROWED_OPTIONS_MIN = 4

function groups(): Map<string, Command[]> {
  const byHeading = new Map<string, Command[]>()
  for (const command of program.commands) {
    byHeading.set(command.helpGroup(), [...(byHeading.get(command.helpGroup()) ?? []), command])
  }
  return byHeading
}

function helpText(command: Command): string {
  let text = ''
  command.configureOutput({ writeOut: (chunk) => (text += chunk) }).outputHelp()
  return text
}

function isAmong(options: readonly Option[], option: Option): boolean {
  // Each command names its own subject, as in "tenant of the rules".
  const describe = (one: Option) =>
    optionRow(one)
      .join()
      .replace(/tenant of the \w+ \(/, 'tenant to operate on (')
  return options.some((other) => describe(other) === describe(option))
}

function optionRow(option: Option): string[] {
  return [`\`${option.flags}\``, markdownText(help.optionDescription(option)) + (option.mandatory ? ' (required)' : '')]
}

function names(options: readonly Option[]): string {
  return markdownNames(options.map(({ long }) => long!))
}

function pathOf(command: Command): string {
  return command.parent ? `${pathOf(command.parent)} ${command.name()}` : 'flockmq'
}

function link(command: Command): string {
  const path = pathOf(command)
  return `[\`${path.replace('flockmq ', '')}\`](#${path.replaceAll(' ', '-')})`
}

function withSubcommands(command: Command): Command[] {
  return [command, ...command.commands.flatMap(withSubcommands)]
}

/** Says how a command differs from the usual options. Returns no sentence if it does not. */
function usualOptionsNote(command: Command): string[] {
  if (isOnlyParent(command)) return []
  // A subcommand also accepts the options of its parent.
  const accepted = [...command.options, ...command.parent!.options]
  const present = usualOptions.filter((option) => isAmong(accepted, option))
  const missing = usualOptions.filter(({ long }) => !accepted.some((option) => option.long === long))
  if (missing.length === 0) return []
  if (present.length === 0) return ['The usual options do not apply.']
  if (missing.length < present.length) return [`Takes the usual options except ${names(missing)}.`]
  return [`Of the usual options, takes only ${names(present)}.`]
}

function isOnlyParent(command: Command): boolean {
  return command.commands.length > 0 && command.options.length === 0
}

function examplesOf(command: Command): string[] {
  return [...helpText(command).matchAll(/^ {2}\$ (.*)$/gm)].map(([, line]) => line!)
}

/** Leaves out the examples that show only the command's name, only add an output option, or are repeated by a subcommand. */
function usefulExamples(command: Command): string[] {
  const all = examplesOf(command)
  const below = command.commands.flatMap(examplesOf)
  return all.filter((line) => {
    const plain = line.replace(/ --(json|watch)$/, '')
    return plain !== pathOf(command) && !below.includes(line) && (plain === line || !all.includes(plain))
  })
}

/** Writes the sections of the commands in page order, and remembers what they have described. */
class Sections {
  /** The commands whose sections describe an option, by its flags and description. */
  private readonly described = new Map<string, Command[]>()

  /** Returns the sections of a top-level command and its subcommands. */
  of(top: Command): string[] {
    const family = withSubcommands(top)
    const argumentTexts = new Map<string, string>()
    return family.flatMap((command) => {
      const argumentRows = command.registeredArguments.flatMap((argument) => {
        const text = markdownText(help.argumentDescription(argument))
        if (text === '' || argumentTexts.get(argument.name()) === text) return []
        argumentTexts.set(argument.name(), text)
        return [[`\`${argument.name()}\``, text]]
      })
      const shared = command.options.filter((option) => isAmong(sharedOptions, option))
      const others = command.options.filter((option) => !shared.includes(option) && !isAmong(usualOptions, option))
      const borrowed = this.borrow(others, family)
      const own = others.filter((option) => ![...borrowed.values()].flat().includes(option))
      for (const option of own) this.described.set(optionRow(option).join(), [...this.describers(option), command])

      const usage = help.commandUsage(command).replace(/ \[(options|command)\]/g, '')
      const notes = [
        ...(usage === pathOf(command) ? [] : [`Usage: \`${usage}\`.`]),
        ...(shared.length === 0 ? [] : [`Takes ${names(shared)}.`]),
        ...[...borrowed].map(([source, options]) => `As in ${link(source)}: ${names(options)}.`),
        ...usualOptionsNote(command),
      ]
      const rows = [...argumentRows, ...own.map(optionRow)]
      const examples = usefulExamples(command)
      return [
        `### ${pathOf(command)}`,
        markdownText(command.description()),
        ...(notes.length === 0 ? [] : [notes.join(' ')]),
        ...(rows.length === 0 ? [] : [rows.map(([name, text]) => `- ${name}: ${text}`).join('\n')]),
        ...(examples.length === 0 ? [] : [['```sh', ...examples, '```'].join('\n')]),
      ]
    })
  }

  private describers(option: Option): Command[] {
    return this.described.get(optionRow(option).join()) ?? []
  }

  /** Groups the options that need no description by the earlier command that has it. */
  private borrow(options: readonly Option[], family: readonly Command[]): Map<Command, Option[]> {
    const bySource = new Map<Command, Option[]>()
    for (const option of options) {
      const sources = this.describers(option)
      const source = sources.find((command) => family.includes(command)) ?? sources[0]
      if (source) bySource.set(source, [...(bySource.get(source) ?? []), option])
    }
    return new Map(
      [...bySource].filter(([source, same]) => family.includes(source) || same.length >= BORROWED_OPTIONS_MIN),
    )
  }
}

function reference(): string {
  const grouped = [...groups()].map(([heading, commands]) => ({ title: heading.replace(/:$/, ''), commands }))
  const sections = new Sections()
  const index = grouped.map(({ title, commands }) => [title, commands.map(link).join(', ')])
  return [
    '## Commands',
    markdownTable(['group', 'commands'], index),
    '## Common options',
    `Every command takes these *usual options*, unless its section says otherwise. The first ${nodeOptions.length} [select a node](#selecting-a-node).`,
    markdownTable(['option', 'description'], usualOptions.map(optionRow)),
    'A command takes the following options if its section names them. An argument that several subcommands share is described at the first.',
    markdownTable(['option', 'description'], sharedOptions.map(optionRow)),
    ...grouped.flatMap(({ title, commands }) => [
      `## ${title}`,
      ...commands.flatMap((command) => sections.of(command)),
    ]),
  ].join('\n\n')
}

test('docs/cli.md is current', async () => {
  const page = readFileSync('docs/cli.md', 'utf8')
  expect(page).toContain(MARKER)
  const introduction = page.slice(0, page.indexOf('\n', page.indexOf(MARKER)))
  await expect(`${introduction}\n\n${reference()}\n`).toMatchFileSnapshot('../../docs/cli.md')
})

test("a command's section names each of its options, except the usual ones", () => {
  const sections = reference().split('\n### ')
  const missing = program.commands.flatMap(withSubcommands).flatMap((command) => {
    const section = sections.find((text) => text.startsWith(`${pathOf(command)}\n`))!
    return command.options
      .filter((option) => !isAmong(usualOptions, option))
      .filter(({ flags, long }) => !section.includes(`\`${flags}\``) && !section.includes(`\`${long}\``))
      .map(({ long }) => `${pathOf(command)} ${long}`)
  })
  expect(missing).toEqual([])
})

test('--help lists every command under a heading', () => {
  const headings = helpText(program).match(/^\S.*:$/gm)
  expect(headings).toEqual([
    'Options:',
    'Node:',
    'Messages:',
    'Clients:',
    'Tenants and users:',
    'Cluster:',
    'Backup:',
    'Offline repair:',
    'Configuration and help:',
    'Exit codes:',
    'Examples:',
  ])
})
