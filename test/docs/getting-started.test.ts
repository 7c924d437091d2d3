import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { blocksOf, runPage } from './run-page.ts'

const read = (path: string): string => readFileSync(path, 'utf8')

test('the README and the tutorial install the command as the installation page does', () => {
  const [install, ...others] = ['docs/installation.md', 'README.md', 'docs/tutorial.md'].map(
    (path) => blocksOf(read(path))[0]!.content,
  )
  for (const other of others) expect(`${other}flockmq --version\n`).toBe(install)
})

// An interactive zsh passes a comment to the command as arguments.
test.each(['README.md', 'docs/tutorial.md', 'docs/getting-started.md', 'docs/installation.md'])(
  'the commands of %s have no comments, so that they can be pasted into zsh',
  (path) => {
    const commands = blocksOf(read(path)).filter(({ language }) => language === 'sh')
    expect(commands).not.toEqual([])
    for (const { content } of commands) expect(content).not.toMatch(/(^|\s)#/)
  },
)

test('the commands of the getting-started page succeed and print what it shows', async () => {
  await runPage(read('docs/getting-started.md'))
})
