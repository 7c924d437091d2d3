/** Generates the command reference in docs/cli.md. Run this file with `-u` to update the page. */
import { readFileSync } from 'node:fs'
import { Command, Option } from 'commander'
import { expect, test } from 'vitest'
import { withNode } from '../../src/cli/common-options.ts'
import { createProgram } from '../../src/cli/program.ts'
import { markdownTable, markdownText } from '../config/markdown.ts'

const MARKER = '<!-- The rest of this page is generated.'
const program = createProgram(() => {})
const help = program.createHelp()
/** The options that select a node. Most commands have all of them. */
const nodeOptions = withNode(new Command()).options
const commonOptions = [
  ...nodeOptions,
  new Option('--json', 'print JSON'),
  new Option('--watch', 'refresh the output every second until Ctrl-C'),
]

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

function isCommon({ flags, description }: Option): boolean {
  return commonOptions.some((common) => common.flags === flags && common.description === description)
}

function optionRow(option: Option): string[] {
  return [`\`${option.flags}\``, markdownText(help.optionDescription(option)) + (option.mandatory ? ' (required)' : '')]
}

function commonOptionNames(command: Command): string[] {
  const names = command.options.filter(isCommon).map(({ long }) => long)
  const hasAll = nodeOptions.every(({ long }) => names.includes(long))
  const listed = hasAll ? names.filter((name) => !nodeOptions.some(({ long }) => long === name)) : names
  return [...listed.map((name) => `\`${name}\``), ...(hasAll ? ['node options'] : [])]
}

function commandSections(command: Command, path: string): string[] {
  const rows = [
    ...command.registeredArguments
      .filter((argument) => help.argumentDescription(argument) !== '')
      .map((argument) => [`\`${argument.name()}\``, markdownText(help.argumentDescription(argument))]),
    ...command.options.filter((option) => !isCommon(option)).map(optionRow),
  ]
  const common = commonOptionNames(command)
  const examples = [...helpText(command).matchAll(/^ {2}\$ (.*)$/gm)].map(([, line]) => line)
  return [
    `### ${path}`,
    markdownText(command.description()),
    `Usage: \`${help.commandUsage(command)}\``,
    ...(rows.length === 0 ? [] : [markdownTable(['argument or option', 'description'], rows)]),
    ...(common.length === 0 ? [] : [`[Common options](#common-options): ${common.join(', ')}.`]),
    ['```sh', ...examples, '```'].join('\n'),
    ...command.commands.flatMap((subcommand) => commandSections(subcommand, `${path} ${subcommand.name()}`)),
  ]
}

function reference(): string {
  const grouped = [...groups()].map(([heading, commands]) => ({ title: heading.replace(/:$/, ''), commands }))
  const link = (command: Command) => `[\`${command.name()}\`](#flockmq-${command.name()})`
  const index = grouped.map(({ title, commands }) => [title, commands.map(link).join(', ')])
  return [
    '## Commands',
    markdownTable(['group', 'commands'], index),
    '## Common options',
    `"Node options" stands for the first ${nodeOptions.length}, which [select a node](#selecting-a-node).`,
    markdownTable(['option', 'description'], commonOptions.map(optionRow)),
    ...grouped.flatMap(({ title, commands }) => [
      `## ${title}`,
      ...commands.flatMap((command) => commandSections(command, `flockmq ${command.name()}`)),
    ]),
  ].join('\n\n')
}

test('docs/cli.md is current', async () => {
  const page = readFileSync('docs/cli.md', 'utf8')
  expect(page).toContain(MARKER)
  const introduction = page.slice(0, page.indexOf('\n', page.indexOf(MARKER)))
  await expect(`${introduction}\n\n${reference()}\n`).toMatchFileSnapshot('../../docs/cli.md')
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
