/** Follows docs/tenant-service.md on three nodes. They run in a network namespace, where the page's ports are free. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { findHolder } from '../../src/node/data-dir/lock.ts'
import { Network } from '../support/network.ts'
import { Terminal } from './run-page.ts'

test.skipIf(Network.unavailableReason() !== null).each(['bash', 'zsh'])(
  'a customer goes from sign-up to deletion, and leaves nothing to the next (%s)',
  async (shell) => {
    const network = Network.open(1)
    onTestFinished(() => network.end())
    network.nameHosts(['alpha'])
    const terminal = await Terminal.open({ shell, prefix: network.prefix(0) })
    onTestFinished(() => {
      for (const node of ['.', 'flockmq-beta', 'flockmq-gamma']) {
        const holder = findHolder(join(terminal.home, 'flockmq-service', node, 'data'))
        if (holder !== null) process.kill(holder.pid, 'SIGKILL')
      }
    })
    const output = await terminal.runPage(readFileSync('docs/tenant-service.md', 'utf8'))
    expect(output).not.toMatch(/^(flockmq: warning|curl:|jq:)/m)
  },
  600_000,
)
