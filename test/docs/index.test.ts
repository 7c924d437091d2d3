/** Checks that readers can reach every page: from the index, and by the paths that the product prints. */
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { brokenLinks } from './links.ts'

const read = (path: string): string => readFileSync(path, 'utf8')
const broken = (paths: string[]): string[] => brokenLinks('README.md', paths.map((path) => `[](${path})`).join())

test('the index lists every page', () => {
  const index = read('docs/README.md')
  const pages = readdirSync('docs', { recursive: true, encoding: 'utf8' })
    .map((name) => name.replaceAll('\\', '/'))
    .filter((name) => name.endsWith('.md') && name !== 'README.md')
  expect(pages).toContain('start/tutorial.md')
  expect(pages.filter((name) => !index.includes(`](${name})`))).toEqual([])
})

test('the source and the deployment files name existing pages and headings', () => {
  const named = ['conf', 'deploy', 'proto', 'src']
    .flatMap((directory) => readdirSync(directory, { recursive: true, withFileTypes: true }))
    .filter((entry) => entry.isFile())
    .flatMap((entry) => read(join(entry.parentPath, entry.name)).match(/\bdocs\/[\w/-]+\.md(#[\w-]+)?/g) ?? [])
  const paths = [...new Set(named)]
  expect(paths).toContain('docs/repair/disaster-recovery.md')
  expect(broken(paths)).toEqual([])
})
