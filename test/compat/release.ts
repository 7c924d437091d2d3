import { execFileSync, spawnSync } from 'node:child_process'
import { existsSync, mkdirSync, readFileSync, symlinkSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { Installation } from './installation.ts'

/** The released commits, oldest first. */
export const RELEASES = [
  'a8d99db',
  '50485092',
  'fa4c17ad',
  '68417114',
  'd8d05977',
  'ed383d02',
  'b25156fe',
  '6a84a155',
  '5243c3a9',
] as const
export type Release = (typeof RELEASES)[number]

/** The first release has no stored users, tokens or bans, no connectors, no backups and no library entry. */
export const isFirst = (release: Release): boolean => release === RELEASES[0]

/** Streams and delayed messages came with the third release. */
export const hasStreams = (release: Release): boolean => RELEASES.indexOf(release) >= 2

/** Rules and the subscription settings came with the fourth release. */
export const hasRules = (release: Release): boolean => RELEASES.indexOf(release) >= 3

/** The owners of sessions and the limits of users came with the fifth release. */
export const hasOwners = (release: Release): boolean => RELEASES.indexOf(release) >= 4

/** Declared groups came with the sixth release. */
export const hasDeclaredGroups = (release: Release): boolean => RELEASES.indexOf(release) >= 5

/** The lifecycle and usage of tenants, revocations, stored settings and required acknowledgements came with the seventh release. */
export const hasHosting = (release: Release): boolean => RELEASES.indexOf(release) >= 6

/** The path of a file that was recorded from a release. */
export const fixtureOf = (release: Release, name: string): string => `test/compat/released/${release}/${name}`

/** False in a shallow clone and in a source archive. */
export const isInHistory = (release: Release): boolean =>
  spawnSync('git', ['cat-file', '-e', `${release}^{commit}`]).status === 0

/**
 * Returns the built release in `from`. Without `from`, builds the release from git history below `scratch`. Its type
 * declarations take most of that time, so a caller that only runs the program can leave them out.
 */
export function obtainRelease(
  release: Release,
  from: string | undefined,
  scratch: string,
  { types = true } = {},
): Installation {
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
  const run = (program: string, ...args: string[]) =>
    execFileSync(program, args, { cwd: root, stdio: ['ignore', 'ignore', 'inherit'] })
  if (hasPackagesOf(root)) symlinkSync(resolve('node_modules'), join(root, 'node_modules'))
  else run('npm', 'ci', '--ignore-scripts', '--include=dev', '--no-audit', '--no-fund')
  if (types) run('npm', 'run', 'build')
  else run(process.execPath, ['.build.js', 'deploy/package/build.ts'].find((path) => existsSync(join(root, path)))!)
  return new Installation(root)
}

/** True if this checkout's lock file has every package of the one in `root`, at the same place and version. */
function hasPackagesOf(root: string): boolean {
  const packagesIn = (folder: string): Record<string, { version: string }> =>
    JSON.parse(readFileSync(join(folder, 'package-lock.json'), 'utf8')).packages
  const ours = packagesIn('.')
  // The entry with the empty path is the project itself.
  return Object.entries(packagesIn(root)).every(([path, { version }]) => path === '' || ours[path]?.version === version)
}
