/** Checks that every relative link in the project's Markdown files leads to an existing file and heading. */
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { expect, test } from 'vitest'

const DIRECTORIES = ['bench', 'conf', 'deploy', 'docs', 'proto', 'src', 'test']
const FILES = [
  'README.md',
  ...DIRECTORIES.flatMap((directory) =>
    readdirSync(directory, { recursive: true, encoding: 'utf8' })
      .filter((path) => path.endsWith('.md'))
      .map((path) => join(directory, path)),
  ),
]

test('every relative link and anchor resolves', () => {
  expect(FILES).toContain(join('docs', 'getting-started.md'))
  const broken = FILES.flatMap((file) => {
    return brokenLinks(file, readFileSync(file, 'utf8')).map((link) => `${file}: ${link}`)
  })
  expect(broken).toEqual([])
})

test('missing files and anchors are reported, and code and external links are ignored', () => {
  const markdown = [
    '# The `first` heading, twice',
    '## The first heading, twice',
    '[a](#the-first-heading-twice) [b](#the-first-heading-twice-1) [c](concepts.md#glossary) [d](../deploy)',
    '[`e`](missing.md) [f](concepts.md#missing) [g](#comment) [h](untitled.md "title")',
    '`[i](code.md)` [j](https://example.org/missing)',
    '```sh',
    '# comment',
    '[k](fenced.md)',
    '```',
    '[l]: reference.md',
  ].join('\n')
  expect(brokenLinks('docs/example.md', markdown)).toEqual([
    'missing.md',
    'concepts.md#missing',
    '#comment',
    'untitled.md',
    'reference.md',
  ])
})

function brokenLinks(file: string, markdown: string): string[] {
  return relativeLinks(markdown).filter((link) => {
    const [path = '', anchor] = link.split('#').map(decodeURIComponent)
    if (path === '') return !anchors(markdown).has(anchor ?? '')
    const target = join(dirname(file), path)
    if (!existsSync(target)) return true
    return anchor !== undefined && !(target.endsWith('.md') && anchors(readFileSync(target, 'utf8')).has(anchor))
  })
}

/** The targets of inline links and link definitions, without those that have a URL scheme. */
function relativeLinks(markdown: string): string[] {
  const prose = withoutCodeBlocks(markdown).replaceAll(/`[^`\n]*`/g, '')
  return [...prose.matchAll(/\]\(([^\s)]+)[^)]*\)|^\[[^\]]+\]: +(\S+)/gm)]
    .map(([, inline, definition]) => (inline ?? definition)!)
    .filter((link) => !/^[a-z][a-z\d+.-]*:/i.test(link))
}

/** The anchors that GitHub generates for the headings. A repeated heading gets the suffix `-1`, `-2` and so on. */
function anchors(markdown: string): Set<string> {
  const found = new Set<string>()
  for (const [, heading] of withoutCodeBlocks(markdown).matchAll(/^#{1,6} +(.+?) *$/gm)) {
    const slug = heading!
      .replaceAll(/\]\([^)]*\)/g, '')
      .replaceAll(/[^\p{L}\p{N} _-]/gu, '')
      .replaceAll(' ', '-')
      .toLowerCase()
    let anchor = slug
    for (let repeat = 1; found.has(anchor); repeat++) anchor = `${slug}-${repeat}`
    found.add(anchor)
  }
  return found
}

function withoutCodeBlocks(markdown: string): string {
  return markdown.replaceAll(/^ *```.*\n[\s\S]*?^ *```$/gm, '')
}
