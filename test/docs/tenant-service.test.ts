/** Follows docs/operations/tenant-service.md on three nodes. They run in a network namespace, where the page's ports are free. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { expect, onTestFinished, test } from 'vitest'
import { findHolder } from '../../src/data-dir/lock.ts'
import { DAY_MS } from '../../src/features/usage/days.ts'
import { Network } from '../support/network.ts'
import { Terminal } from './run-page.ts'

const RUN_MS_MAX = 600_000

/** Returns the page, with each section followed by the section of the same heading in the file of further checks. */
function pageWithChecks(): string {
  const sectionsOf = (path: string) => readFileSync(path, 'utf8').split(/^(?=## )/m)
  const page = sectionsOf('docs/operations/tenant-service.md')
  for (const checks of sectionsOf('test/docs/tenant-service-checks.md').slice(1)) {
    const heading = checks.slice(0, checks.indexOf('\n') + 1)
    const index = page.findIndex((section) => section.startsWith(heading))
    expect(index, heading).not.toBe(-1)
    page[index] += checks
  }
  return page.join('')
}

test.skipIf(Network.unavailableReason() !== null).each(['bash', 'zsh'])(
  'a customer goes from sign-up to deletion, and leaves nothing to the next (%s)',
  async (shell) => {
    // The page shows the usage of one UTC day, so a run must not span midnight.
    const leftMs = DAY_MS - (Date.now() % DAY_MS)
    if (leftMs < RUN_MS_MAX) await delay(leftMs)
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
    const output = await terminal.runPage(pageWithChecks())
    expect(output).not.toMatch(/^(flockmq: warning|curl:|jq:)/m)
  },
  2 * RUN_MS_MAX,
)
