import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { Installation } from './installation.ts'

/** The released commits, oldest first. */
export const RELEASES = ['a8d99db', '50485092', 'fa4c17ad', '68417114', 'd8d05977'] as const
export type Release = (typeof RELEASES)[number]

/** The first release has no stored users, tokens or bans, no connectors, no backups and no library entry. */
export const isFirst = (release: Release): boolean => release === RELEASES[0]

/** Streams and delayed messages came with the third release. */
export const hasStreams = (release: Release): boolean => RELEASES.indexOf(release) >= 2

/** Rules and the subscription settings came with the fourth release. */
export const hasRules = (release: Release): boolean => RELEASES.indexOf(release) >= 3

/** The owners of sessions and the limits of users came with the fifth release. */
export const hasOwners = (release: Release): boolean => RELEASES.indexOf(release) >= 4

/** The path of a file that was recorded from a release. */
export const fixtureOf = (release: Release, name: string): string => `test/compat/released/${release}/${name}`

/** Returns the built release in `from`. Without `from`, builds the release from git history below `scratch`. */
export function obtainRelease(release: Release, from: string | undefined, scratch: string): Installation {
  if (from !== undefined) {
    if (!existsSync(join(from, 'build/main.js'))) throw new Error(`"${from}" has no build/main.js: run npm ci there`)
    return new Installation(from)
  }
  const root = join(scratch, release)
  const archive = `${root}.tar`
  try {
    execFileSync('git', ['archive', '--output', archive, release], { stdio: 'pipe' })
  } catch (cause) {
    throw new Error(`Cannot read commit ${release} from git: fetch the full history, or pass --from DIR`, { cause })
  }
  console.log(`Building ${release}`)
  mkdirSync(root)
  execFileSync('tar', ['-xf', archive, '-C', root])
  const npm = (...args: string[]) => execFileSync('npm', args, { cwd: root, stdio: ['ignore', 'ignore', 'inherit'] })
  npm('ci', '--ignore-scripts', '--include=dev', '--no-audit', '--no-fund')
  npm('run', 'build')
  return new Installation(root)
}
