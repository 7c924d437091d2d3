/** Follows the upgrade guide with one node. `test/compat/upgrade` upgrades clusters under load. */

import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { isInHistory, obtainRelease, RELEASES } from '../compat/release.ts'
import { Terminal } from './run-page.ts'

const page = readFileSync('docs/operations/upgrading.md', 'utf8')
const PREVIOUS = RELEASES.at(-1)!

test.runIf(isInHistory(PREVIOUS))(
  'the steps of the upgrade guide print what it shows (skipped without the git history)',
  { tags: 'long', timeout: 300_000 },
  async () => {
    const between = (from: string, to: string): string => page.slice(page.indexOf(from), page.indexOf(to))
    const terminal = await Terminal.open()
    const old = `node '${obtainRelease(PREVIOUS, process.env.RELEASE_DIR, terminal.home).program}'`

    await terminal.run(`${old} start --daemon\n${old} pub -t lamp -m on -q 1 --retain`)
    expect(await terminal.runPage(between('**1. ', '**3. '))).toContain('Gates are held')
    await terminal.run('flockmq stop\nflockmq start --daemon')
    await terminal.runPage(between('**4. ', '## Going back'))

    await terminal.run('while flockmq gates | grep -qE " (shut|opening) "; do sleep 1; done')
    expect((await terminal.run('flockmq sub -t lamp --count 1')).stdout).toBe('on\n')
  },
)
