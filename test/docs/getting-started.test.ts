import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { runPage } from './run-page.ts'

/** The only block that is not run. The test links the built command into a temporary directory instead. */
const INSTALL = 'npm ci\nsudo ln -s "$PWD/build/main.js" /usr/local/bin/flockmq\n'

test('the README installs the command in the same way', () => {
  expect(/^```sh\n([\s\S]*?)^```$/m.exec(readFileSync('README.md', 'utf8'))![1]).toBe(INSTALL)
})

test('the commands of the getting-started page succeed and print what it shows', { timeout: 180_000 }, async () => {
  const page = readFileSync('docs/getting-started.md', 'utf8')
  const install = /^```\w*\n([\s\S]*?)^```$/m.exec(page)!
  expect(install[1]).toBe(INSTALL)
  await runPage(page.slice(install.index + install[0].length))
})
