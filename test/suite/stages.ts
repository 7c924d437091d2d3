/**
 * Assigns each test file to a stage. The stages run one after the other, and the last one runs one file at a time.
 * A file's imports decide, unless `files.ts` lists it.
 */
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { posix } from 'node:path'
import { LONG, PROCESSES, QUICK, SIMULATIONS, SOCKETS } from './files.ts'

export const STAGES = ['quick', 'simulations', 'sockets', 'processes'] as const
export type Stage = (typeof STAGES)[number]

export const LISTED: Record<Stage, readonly string[]> = {
  quick: QUICK,
  simulations: SIMULATIONS,
  sockets: SOCKETS,
  processes: PROCESSES,
}

/** The modules with which a test can start a process, or a cluster in real time. */
const REAL =
  /^node:(child_process|cluster|dgram|http2?|https|net|tls)$|^src\/((node|cluster\/underlay)\/)?index\.ts$|^src\/(node\/embedded|cluster\/underlay\/shell)\//
const WORLD = 'test/simulation/world/world.ts'
const IMPORT = /(?:^(?:import|export) (?!type )(?:[^'=(]* from )?|\bimport\()'([^']+)'/gm

export const pathOf = (name: string): string => `test/${name}.test.ts`
const nameOf = (path: string): string => path.slice('test/'.length, -'.test.ts'.length)
export const isLong = (path: string): boolean => LONG.includes(nameOf(path))

/** Returns the paths of all test files, relative to the repository. */
export function testFiles(): string[] {
  return readdirSync('test', { recursive: true, encoding: 'utf8' })
    .map((name) => `test/${name.replaceAll('\\', '/')}`)
    .filter((path) => path.endsWith('.test.ts'))
}

export function stageOf(path: string): Stage {
  const name = nameOf(path)
  const stage = STAGES.find((each) => LISTED[each].includes(name)) ?? stageByImports(path)
  return stage === 'quick' && isLong(path) ? 'simulations' : stage
}

/** Follows imports through test helpers, but not into the product. */
export function stageByImports(path: string): Stage {
  // Iterating over a set also visits the entries that are added meanwhile.
  const modules = new Set([path])
  for (const name of modules) {
    if (REAL.test(name)) return 'processes'
    for (const imported of importsOf(name)) modules.add(imported)
  }
  return modules.has(WORLD) ? 'simulations' : 'quick'
}

const imports = new Map<string, string[]>()

function importsOf(path: string): string[] {
  if (!imports.has(path)) {
    const text = /^(test|bench)\//.test(path) && existsSync(path) ? readFileSync(path, 'utf8') : ''
    const resolve = (name: string) => (name.startsWith('.') ? posix.join(posix.dirname(path), name) : name)
    imports.set(
      path,
      [...text.matchAll(IMPORT)].map(([, name]) => resolve(name!)),
    )
  }
  return imports.get(path)!
}
