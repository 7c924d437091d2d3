/** Runs `npm run upgrade-test`, which builds a release from git history and upgrades three of its nodes under load. */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { fewerInCi } from '../../suite/long.ts'
import { isInHistory, RELEASES, type Release } from '../release.ts'

const LATEST = RELEASES.at(-1)!
const UPGRADES: readonly (readonly [Release, string])[] = [
  [LATEST, '--engine rocksdb --direct'],
  ...RELEASES.toReversed().map((release) => [release, '--engine rocksdb'] as const),
  [LATEST, '--engine lmdb --kill --hold'],
]

test.for(fewerInCi(UPGRADES))(
  'a rolling upgrade from %s loses no message (%s)',
  { timeout: 900_000 },
  async ([release, flags], { signal, skip }) => {
    if (!process.env.CI && !isInHistory(release)) {
      console.warn(`The git history lacks commit ${release}: its upgrade is skipped. Run git fetch --unshallow.`)
      skip()
    }
    const args = ['run', '--silent', 'upgrade-test', '--', '--release', release, ...flags.split(' ')]
    const { stdout } = await promisify(execFile)('npm', args, { signal }).catch((error) => {
      throw new Error(`${error.message}\n${error.stdout}`)
    })
    expect(stdout).toMatch(/^PASSED/m)
  },
)
