/** Follows the pages on security, users, tenants and backups. Each runs in a network namespace, where its ports are free. */
import { readFileSync } from 'node:fs'
import { expect, onTestFinished, test } from 'vitest'
import { Network } from '../support/network.ts'
import { Terminal } from './run-page.ts'

/** Diagrams and fragments of configuration, which the reader does not paste. */
const ILLUSTRATIONS = /^```(mermaid|yaml)\n[\s\S]*?^```$/gm
/** This section needs several hosts, and has its own test. */
const REMOVING_A_MACHINE = /^## Removing a machine\n[\s\S]*/m

const read = (page: string): string =>
  readFileSync(`docs/${page}.md`, 'utf8').replaceAll(ILLUSTRATIONS, '').replace(REMOVING_A_MACHINE, '')

// The pages of one case use the same broker.
test
  .skipIf(Network.unavailableReason() !== null)
  .each([
    { pages: ['security/overview', 'security/operators', 'security/incidents'] },
    { pages: ['security/users'] },
    { pages: ['operations/tenants'] },
    { pages: ['operations/backup'] },
  ])('the commands of $pages.0 print what the page shows', { tags: 'long' }, async ({ pages }) => {
  const network = Network.open(1)
  onTestFinished(() => network.end())
  network.nameHosts(['alpha'])
  const terminal = await Terminal.open({ shell: 'bash', prefix: network.prefix(0) })
  const output = await terminal.runPage(pages.map(read).join('\n'))
  expect(output).not.toMatch(/^(flockmq: warning|curl:)/m)
})
