/**
 * Divides the test files into the quick group, which `npm test` runs, and the slow group. A file's recorded duration
 * decides. A file without one is slow if it starts processes or simulates whole brokers.
 */
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { posix } from 'node:path'

export type Group = 'quick' | 'slow'

/** Seconds per test file, as written by `record-durations.ts`. */
export const DURATIONS_PATH = 'test/suite/durations.json'
export const DURATIONS: Readonly<Record<string, number>> = JSON.parse(readFileSync(DURATIONS_PATH, 'utf8'))

const SLOW_SECONDS = 4
const SLOW_IMPORTS = ['node:child_process', 'test/world/world.ts']

/** Slow files that `npm test` runs anyway, so that it covers Raft, real clients, a real cluster and a real disk. */
export const SMOKE_TESTS: readonly string[] = [
  'test/clients/mqtt-js.test.ts',
  'test/cluster/node/delivery.test.ts',
  'test/durability/check-cli.test.ts',
  'test/embedded/broker.test.ts',
  'test/kv/raft/simulation.test.ts',
  'test/mqtt/listener/tls.test.ts',
]

/** Returns the paths of a group's test files, relative to the repository. */
export function filesOf(group: Group): string[] {
  return readdirSync('test', { recursive: true, encoding: 'utf8' })
    .map((name) => `test/${name.replaceAll('\\', '/')}`)
    .filter((path) => path.endsWith('.test.ts') && groupOf(path) === group)
}

export function groupOf(path: string, durations = DURATIONS): Group {
  return SMOKE_TESTS.includes(path) || expectedSeconds(path, durations) < SLOW_SECONDS ? 'quick' : 'slow'
}

/** Returns a file's recorded duration. Without one, a file with a slow import is assumed to take a minute. */
export function expectedSeconds(path: string, durations = DURATIONS): number {
  return durations[path] ?? (hasSlowImport(path) ? 60 : 0)
}

/** True if the file imports one of `SLOW_IMPORTS`, directly or through test helpers. */
function hasSlowImport(path: string): boolean {
  // Iterating over a set also visits the entries that are added meanwhile.
  const modules = new Set([path])
  for (const name of modules) {
    if (SLOW_IMPORTS.includes(name)) return true
    if (!/^(test|bench)\//.test(name) || !existsSync(name)) continue
    for (const [, specifier] of readFileSync(name, 'utf8').matchAll(/^import (?!type )[^']*'([^']+)'/gm)) {
      modules.add(specifier!.startsWith('.') ? posix.join(posix.dirname(name), specifier!) : specifier!)
    }
  }
  return false
}
