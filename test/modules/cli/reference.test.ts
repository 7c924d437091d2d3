/** Generates the command reference in docs/reference/cli.md. Run this file with `-u` to update the page. */
import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { createProgram } from '../../../src/cli/program.ts'
import { type AnyCommand, Command, Option } from '../../../src/command/commander.ts'
import { withNode } from '../../../src/command/common-options.ts'
import { markdownNames, markdownTable, markdownText } from '../config/markdown.ts'

const MARKER = '<!-- The rest of this page is generated'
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
/** The arguments that are described once. */
const COMMON_ARGUMENTS: Record<string, string> = { client: 'client id', node: 'node name or id' }
/** A section refers to an unrelated command only if that saves this many descriptions. */
const BORROWED_OPTIONS_MIN = 4

function groups(): Map<string, AnyCommand[]> {
  const byHeading = new Map<string, AnyCommand[]>()
  for (const command of program.commands) {
    byHeading.set(command.helpGroup(), [...(byHeading.get(command.helpGroup()) ?? []), command])
  }
  return byHeading
}

function helpText(command: AnyCommand): string {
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

function pathOf(command: AnyCommand): string {
  return command.parent ? `${pathOf(command.parent)} ${command.name()}` : 'flockmq'
}

function topOf(command: AnyCommand): AnyCommand {
  return command.parent === program ? command : topOf(command.parent!)
}

function link(command: AnyCommand): string {
  return `[\`${pathOf(command).replace('flockmq ', '')}\`](#flockmq-${topOf(command).name()})`
}

function withSubcommands(command: AnyCommand): AnyCommand[] {
  return [command, ...command.commands.flatMap(withSubcommands)]
}

/** Says how a command differs from the usual options. Returns no sentence if it does not. */
function usualOptionsNote(command: AnyCommand): string[] {
  if (isOnlyParent(command)) return []
  // A subcommand also accepts the options of its parent.
  const accepted = [...command.options, ...command.parent!.options]
  const present = usualOptions.filter((option) => isAmong(accepted, option))
  const missing = usualOptions.filter(({ long }) => !accepted.some((option) => option.long === long))
  if (missing.length === 0) return []
  if (present.length === 0) return ['Takes no usual options.']
  if (missing.length < present.length) return [`Takes the usual options except ${names(missing)}.`]
  return [`Of the usual options, takes only ${names(present)}.`]
}

function isOnlyParent(command: AnyCommand): boolean {
  return command.commands.length > 0 && command.options.length === 0
}

function examplesOf(command: AnyCommand): string[] {
  return [...helpText(command).matchAll(/^ {2}\$ (.*)$/gm)].map(([, line]) => line!)
}

/** The options that are neither usual nor shared. */
function specificOptions(command: AnyCommand): Option[] {
  return command.options.filter((option) => !isAmong([...usualOptions, ...sharedOptions], option))
}

/** Selects the examples that show more than the usage does: options that work together, a pipe or a special syntax. */
function usefulExamples(command: AnyCommand): string[] {
  const flags = specificOptions(command).flatMap(({ short, long }) => [short, long])
  const shown = new Set<string>()
  return examplesOf(command).filter((line) => {
    if (command.commands.some((subcommand) => line.startsWith(pathOf(subcommand)))) return false
    const used = line.split(' ').filter((word) => flags.includes(word))
    const isUseful = /[=|&$%(]/.test(line) || used.filter((flag) => !shown.has(flag)).length > 1
    if (isUseful) for (const flag of used) shown.add(flag)
    return isUseful
  })
}

/** The shared options that a top-level command and all its subcommands take. */
function familyOptions(top: AnyCommand): Option[] {
  if (top.commands.length === 0) return []
  const runnable = withSubcommands(top).filter((command) => !isOnlyParent(command))
  return sharedOptions.filter((option) => runnable.every(({ options }) => isAmong(options, option)))
}

/** Whether an option of an `update` command differs from that of `create` only by having no default. */
function isAsInCreate(command: AnyCommand, option: Option): boolean {
  const create = command.parent!.commands.find((sibling) => sibling.name() === 'create')
  if (command.name() !== 'update' || !create) return false
  const described = create.options.map((other) => optionRow(other).join())
  return described.some((text) => text.replace(/ \(default: [^)]+\)/, '') === optionRow(option).join())
}

function usageOf(command: AnyCommand): string {
  return help.commandUsage(command).replace(/ \[(options|command)\]/g, '')
}

/** Names the shared options of a command, and its differences from the usual ones. */
function commonOptionsNotes(command: AnyCommand): string[] {
  const top = topOf(command)
  const ofFamily = familyOptions(top)
  const shared = command.options.filter((option) => isAmong(sharedOptions, option) && !isAmong(ofFamily, option))
  return [
    ...(shared.length === 0 ? [] : [`Takes ${names(shared)}.`]),
    ...(command === top && ofFamily.length > 0 ? [`All \`${top.name()}\` commands take ${names(ofFamily)}.`] : []),
    ...usualOptionsNote(command),
  ]
}

/** Writes the sections of the commands in page order, and remembers what they have described. */
class Sections {
  /** The commands whose sections describe an option, by its flags and description. */
  private readonly described = new Map<string, AnyCommand[]>()
  /** The latest description of each argument of the current top-level command, by name. */
  private readonly argumentTexts = new Map<string, string>()

  /** Returns the section of a top-level command, which has an entry for itself and for each subcommand. */
  of(top: AnyCommand): string[] {
    this.argumentTexts.clear()
    return [`### ${pathOf(top)}`, ...withSubcommands(top).map((command) => this.entry(command))]
  }

  private entry(command: AnyCommand): string {
    const specific = specificOptions(command)
    const borrowed = this.borrow(specific, withSubcommands(topOf(command)))
    const rest = specific.filter((option) => ![...borrowed.values()].flat().includes(option))
    const ofCreate = rest.filter((option) => isAsInCreate(command, option))
    const own = rest.filter((option) => !ofCreate.includes(option))
    for (const option of own) this.described.set(optionRow(option).join(), [...this.describers(option), command])

    const summary = [
      ...(usageOf(command) === pathOf(topOf(command)) ? [] : [`**\`${usageOf(command)}\`**:`]),
      markdownText(command.description()),
      ...commonOptionsNotes(command),
      ...[...borrowed].map(([source, options]) => `It also takes these options of ${link(source)}: ${names(options)}.`),
      ...(ofCreate.length === 0
        ? []
        : [`It takes these options of \`create\`, without their defaults: ${names(ofCreate)}.`]),
    ]
    const rows = [...this.newArguments(command), ...own.map((option) => `- ${optionRow(option).join(': ')}`)]
    const examples = usefulExamples(command)
    return [
      summary.join(' '),
      ...(rows.length === 0 ? [] : [rows.join('\n')]),
      ...(examples.length === 0 ? [] : [['```sh', ...examples, '```'].join('\n')]),
    ].join('\n\n')
  }

  private newArguments(command: AnyCommand): string[] {
    return command.registeredArguments.flatMap((argument) => {
      const text = markdownText(help.argumentDescription(argument))
      const obvious = ['', `${topOf(command).name().replace(/s$/, '')} name`]
      if (obvious.includes(text) || COMMON_ARGUMENTS[argument.name()] === text) return []
      if (this.argumentTexts.get(argument.name()) === text) return []
      this.argumentTexts.set(argument.name(), text)
      return [`- \`${argument.name()}\`: ${text}`]
    })
  }

  private describers(option: Option): AnyCommand[] {
    return this.described.get(optionRow(option).join()) ?? []
  }

  /** Groups the options that need no description by the earlier command that has it. */
  private borrow(options: readonly Option[], family: readonly AnyCommand[]): Map<AnyCommand, Option[]> {
    const bySource = new Map<AnyCommand, Option[]>()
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
    `Every command takes these *usual options*, unless its entry says otherwise. The first ${nodeOptions.length} [select a node](#selecting-a-node).`,
    markdownTable(['option', 'description'], usualOptions.map(optionRow)),
    'The following options apply where they are named.',
    markdownTable(['option', 'description'], sharedOptions.map(optionRow)),
    `The argument \`client\` is a ${COMMON_ARGUMENTS.client}, and \`node\` a ${COMMON_ARGUMENTS.node}. Any other argument that several subcommands share is described only at the first of them.`,
    ...grouped.flatMap(({ title, commands }) => [
      `## ${title}`,
      ...commands.flatMap((command) => sections.of(command)),
    ]),
  ].join('\n\n')
}

test('docs/reference/cli.md is current', async () => {
  const page = readFileSync('docs/reference/cli.md', 'utf8')
  expect(page).toContain(MARKER)
  const introduction = page.slice(0, page.indexOf('\n', page.indexOf(MARKER)))
  await expect(`${introduction}\n\n${reference()}\n`).toMatchFileSnapshot('../../../docs/reference/cli.md')
})

test("a command's entry names each of its options, except the usual ones and those of its family", () => {
  const entries = reference().split(/\n(?:### |\*\*`)(?=flockmq )/)
  const entryOf = (command: AnyCommand) =>
    entries.findLast((text) => text.startsWith(`${pathOf(command)}\n`) || text.startsWith(`${usageOf(command)}\``))!
  const missing = program.commands.flatMap(withSubcommands).flatMap((command) => {
    const section = entryOf(command).concat(/All `\S+` commands take [^.]+/.exec(entryOf(topOf(command)))?.[0] ?? '')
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
