import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { blocksOf, runPage } from './run-page.ts'

const read = (path: string): string => readFileSync(path, 'utf8')
const firstBlockOf = (path: string): string => blocksOf(read(path))[0]!.content

test('the tutorial installs the command as the installation page does', () => {
  expect(`${firstBlockOf('docs/start/tutorial.md')}flockmq --version\n`).toBe(
    firstBlockOf('docs/start/installation.md'),
  )
})

test('the README starts a broker without installing the command', () => {
  expect(firstBlockOf('README.md')).toBe('npm ci && npm start\n')
})

// An interactive zsh passes a comment to the command as arguments.
test.each(['README.md', 'docs/start/tutorial.md', 'docs/start/installation.md'])(
  'the commands of %s have no comments, so that they can be pasted into zsh',
  (path) => {
    const commands = blocksOf(read(path)).filter(({ language }) => language === 'sh')
    expect(commands).not.toEqual([])
    for (const { content } of commands) expect(content).not.toMatch(/(^|\s)#/)
  },
)

test('the check of an installation passes', async () => {
  const sections = read('docs/start/installation.md').split(/^## /m)
  await runPage(sections.find((section) => section.startsWith('Check that it works\n'))!)
})

test('the concepts page follows one message', async () => {
  await runPage(read('docs/start/concepts.md'))
})
