import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { onTestFinished, test } from 'vitest'
import { blocksOf, Terminal } from './run-page.ts'

const SECTION = readFileSync('docs/operations/availability.md', 'utf8')
  .split(/^## /m)
  .find((text) => text.startsWith('Stage a partition\n'))!
const [UNSHARE, ...FLAGS] = blocksOf(SECTION)[0]!.content.trim().split(' ') as [string, ...string[]]

test.skipIf(spawnSync(UNSHARE, [...FLAGS, 'ip', 'link']).status !== 0)(
  'the availability page stages a partition, and the node that was cut off catches up',
  { tags: ['long'] },
  async () => {
    // This process keeps the namespaces of the reader's shell, which each block then enters.
    const shell = spawn(UNSHARE, [...FLAGS, 'sh', '-c', 'echo; exec cat'])
    onTestFinished(() => void shell.kill())
    await once(shell.stdout, 'data')
    const prefix = [
      'nsenter',
      `--target=${shell.pid}`,
      '--user',
      '--net',
      '--mount',
      '--preserve-credentials',
      '--wd=.',
    ]
    const terminal = await Terminal.open({ prefix })
    onTestFinished(async () => {
      await terminal.run('for node in n?; do kill -9 $(head -n 1 $node/flockmq.pid) || true; done')
    })
    await terminal.runPage(SECTION)
  },
)
