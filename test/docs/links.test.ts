/** Checks that every relative link in the project's Markdown files leads to an existing file and heading. */
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { brokenLinks } from './links.ts'

const DIRECTORIES = ['bench', 'conf', 'deploy', 'docs', 'proto', 'src', 'test']
const FILES = [
  'README.md',
  'CHANGELOG.md',
  ...DIRECTORIES.flatMap((directory) =>
    readdirSync(directory, { recursive: true, encoding: 'utf8' })
      .filter((path) => path.endsWith('.md'))
      .map((path) => join(directory, path)),
  ),
]

test('every relative link and anchor resolves', () => {
  expect(FILES).toContain(join('docs', 'start', 'tutorial.md'))
  const broken = FILES.flatMap((file) => {
    return brokenLinks(file, readFileSync(file, 'utf8')).map((link) => `${file}: ${link}`)
  })
  expect(broken).toEqual([])
})

test('the pages of the package link to no folder that it lacks', () => {
  const packaged = FILES.filter((file) => !/^(bench|src|test)\b/.test(file))
  const outside = (file: string) => readFileSync(file, 'utf8').match(/\]\((\.\.\/)*(bench|src|test)\/[^)]*/g) ?? []
  expect(packaged.flatMap(outside)).toEqual([])
})

test('missing files and missing or ambiguous anchors are reported, and code and external links are ignored', () => {
  const markdown = [
    '# The `first` heading, twice',
    '## The first heading, twice',
    '## A `unique` heading, once',
    '[a](#the-first-heading-twice) [b](#the-first-heading-twice-1) [m](#a-unique-heading-once)',
    '<a id="moved"></a> <a id="again"></a> <a id="again"></a> [n](#moved) [o](#again)',
    '[c](start/concepts.md#glossary) [d](../deploy)',
    '[`e`](missing.md) [f](start/concepts.md#missing) [g](#comment) [h](untitled.md "title")',
    '`[i](code.md)` [j](https://example.org/missing)',
    '```sh',
    '# comment',
    '[k](fenced.md)',
    '```',
    '[l]: reference.md',
  ].join('\n')
  expect(brokenLinks('docs/example.md', markdown)).toEqual([
    '#the-first-heading-twice',
    '#the-first-heading-twice-1',
    '#again',
    'missing.md',
    'start/concepts.md#missing',
    '#comment',
    'untitled.md',
    'reference.md',
  ])
})
