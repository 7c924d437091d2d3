/** Runs `npm run upgrade-test`, which builds the previous release from git history and upgrades three of its nodes under load. */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { fewerInCi } from '../../suite/long.ts'
import { isInHistory, RELEASES } from '../release.ts'

const PREVIOUS = RELEASES.at(-1)!
const UPGRADES = ['--engine rocksdb --direct', '--engine rocksdb', '--engine lmdb --kill --hold']

test.for(fewerInCi(UPGRADES))(
  'a rolling upgrade from the previous release loses no message (%s)',
  { timeout: 900_000 },
  async (flags, { signal, skip }) => {
    if (!process.env.CI && !isInHistory(PREVIOUS)) {
      console.warn(`The git history lacks commit ${PREVIOUS}: its upgrade is skipped. Run git fetch --unshallow.`)
      skip()
    }
    const args = ['run', '--silent', 'upgrade-test', '--', ...flags.split(' ')]
    const { stdout } = await promisify(execFile)('npm', args, { signal }).catch((error) => {
      throw new Error(`${error.message}\n${error.stdout}`)
    })
    expect(stdout).toMatch(/^PASSED/m)
  },
)
