/** Checks that every command, subcommand and flag that a page, a deployment file or a message names exists. */
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { createProgram } from '../../src/cli/program.ts'
import type { AnyCommand } from '../../src/command/commander.ts'
import { commandLinesIn, findUnknown, shortCommandLinesIn } from './named-commands.ts'

const program = createProgram(() => {})

function filesIn(...directories: string[]): string[] {
  return directories
    .flatMap((directory) => readdirSync(directory, { recursive: true, withFileTypes: true }))
    .filter((entry) => entry.isFile() && !entry.name.endsWith('.png'))
    .map((entry) => join(entry.parentPath, entry.name))
}

function unknownIn(text: string, path = ''): string[] {
  // On the pages about benchmarks, a command without `flockmq` is one of `npm run bench`.
  const lines = [...commandLinesIn(text), ...(/bench.*\.md$/.test(path) ? [] : shortCommandLinesIn(text, program))]
  return lines.flatMap((words) => findUnknown(program, words) ?? [])
}

/** The help of a command and of its subcommands. Some of its examples are assembled at run time. */
function helpOf(command: AnyCommand): string {
  let text = ''
  command.configureOutput({ writeOut: (chunk) => (text += chunk), getOutHelpWidth: () => Infinity }).outputHelp()
  return [text, ...command.commands.map(helpOf)].join('\n')
}

test.each([
  ['the manual', 500, filesIn('docs')],
  ['the READMEs', 10, ['README.md', ...filesIn('bench', 'test').filter((path) => path.endsWith('README.md'))]],
  ['the changelog', 10, ['CHANGELOG.md']],
  ['the deployment files', 10, filesIn('conf', 'deploy')],
  ['the source', 300, filesIn('proto', 'src')],
])('the commands in %s exist', (_, countMin, paths) => {
  const texts = paths.map((path) => readFileSync(path, 'utf8'))
  expect(texts.flatMap(commandLinesIn).length).toBeGreaterThan(countMin)
  expect(texts.flatMap((text, i) => unknownIn(text, paths[i]).map((name) => `${paths[i]}: ${name}`))).toEqual([])
})

test('the commands in the help exist', () => {
  const help = helpOf(program)
  expect(commandLinesIn(help).length).toBeGreaterThan(300)
  expect(unknownIn(help)).toEqual([])
})

test.each([
  ['They are not in `flockmq clients`.', 'flockmq clients'],
  ['Run `flockmq users purge anna`.', 'flockmq users purge'],
  ['Run `flockmq help clients`.', 'flockmq clients'],
  ['Pass `restore --tenants`.', 'flockmq restore --tenants'],
  ["flockmq sub -t 'a/#' -m x", 'flockmq sub -m'],
  ["flockmq pub -t 'a b' \\\n  --retained", 'flockmq pub --retained'],
  ['until flockmq status --jsn | grep ready; do sleep 1; done', 'flockmq status --jsn'],
  ['docker exec flockmq flockmq config check --files=no', 'flockmq config check --files'],
  ['ExecStart=/opt/flockmq/build/main.js run', 'flockmq run'],
  ["examples('flockmq members', 'flockmq members --data d shw n2')", 'flockmq members shw'],
  // biome-ignore lint/suspicious/noTemplateCurlyInString: the source text of a message
  ['`Run \\`flockmq groups update ${quote(name)} --acks\\``', 'flockmq groups update --acks'],
  ["flockmq sub '#'", "flockmq sub '#'"],
  ['Run <code>flockmq config load</code>.', 'flockmq config load'],
])('a planted mistake is found: %s', (text, mistake) => {
  expect(unknownIn(text)).toEqual([mistake])
})

test('placeholders, values and the flags of other programs are no mistakes', () => {
  const text = "`flockmq users VERB --role`, flockmq pub -t a -m '--b' | grep -E c, helm upgrade flockmq --reuse-values"
  expect(commandLinesIn(text)).toHaveLength(2)
  expect(unknownIn(text)).toEqual([])
})
