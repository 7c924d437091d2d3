/** Archives of data directories, and the conditions under which a release writes one. */
import { execFileSync } from 'node:child_process'
import { readdirSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'

/** The pid file holds the boot id of the machine, and LMDB's lock file is shared memory. */
const LOCAL_FILES = ['flockmq.pid', 'lock.mdb']

/** Returns the environment of a process whose clock shows `timeMs` now. */
export function clockSetTo(timeMs: number): { NODE_OPTIONS: string } {
  const script = `const now = Date.now; Date.now = () => now() - ${Date.now() - timeMs}`
  return { NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(script)}` }
}

/**
 * How a release runs while it is recorded. RocksDB writes the host name into its table files, so the name is made up.
 * The clock is set back to 2020, so the data is in the past on every machine, and anything in it that could expire fails
 * the test from the first day.
 */
export const ANONYMOUS = {
  prefix: ['unshare', '--user', '--map-root-user', '--uts', 'sh', '-c', 'hostname fixture && exec "$@"', 'sh'],
  env: clockSetTo(Date.UTC(2020, 0)),
}

/** Archives the content of `directory`. Throws if a file contains that path, or one of `localPaths`. */
export function writeArchive(archive: string, directory: string, localPaths: readonly string[]): void {
  for (const entry of readdirSync(directory, { recursive: true, withFileTypes: true })) {
    if (!entry.isFile()) continue
    const file = join(entry.parentPath, entry.name)
    if (LOCAL_FILES.includes(entry.name)) {
      rmSync(file)
      continue
    }
    const content = readFileSync(file)
    const path = [directory, ...localPaths].find((each) => content.includes(each))
    if (path !== undefined) throw new Error(`${entry.name} contains the local path ${path}`)
  }
  const neutral = ['--owner=0', '--group=0', '--numeric-owner', '--sort=name', '--mtime=2020-01-01']
  execFileSync('tar', [...neutral, '-czf', archive, '-C', directory, '.'])
}

export function extractArchive(archive: string, directory: string): void {
  execFileSync('tar', ['-xzf', archive, '--no-same-owner', '-C', directory])
}
