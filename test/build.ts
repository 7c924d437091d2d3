import { execFileSync } from 'node:child_process'
import { mkdirSync, readdirSync, rmSync, statSync } from 'node:fs'
import { resolve } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'

const MAIN = resolve('build/main.js')
const TYPES = resolve('build/types/plugin/contract.d.ts')
const FLEET = resolve('build/dev/bench/kv/process.js')
const MODULES = resolve('build/dev/src')
const CLUSTER = resolve('build/dev/deploy/local/main.js')
const LOCK = resolve('node_modules/.flockmq-build')
const LOCK_MS_MAX = 60_000

/**
 * The path of the built command line, built again where a source is newer. Tests that start real processes begin
 * with `await builtMain()`; of several test files only one builds.
 */
export function builtMain(): Promise<string> {
  return built(MAIN, ['.build.js'], ['src'])
}

/** Builds the type declarations that the package exports, if a source is newer. */
export async function builtTypes(): Promise<void> {
  await built(TYPES, [...compiler('tsconfig.json'), '--declaration', '--emitDeclarationOnly'], ['src'])
}

/** The path of a process of the fleet in `bench/kv`, with all that it needs. */
export function builtFleet(): Promise<string> {
  return built(FLEET, compiler('bench/tsconfig.json'), ['src', 'bench'])
}

/** The folder of all modules of `src`, each a file of its own: for processes that need some of them. */
export async function builtModules(): Promise<string> {
  await builtFleet()
  return MODULES
}

/** The path of `npm run cluster`, with the command line that it starts. */
export async function builtCluster(): Promise<string> {
  await builtMain()
  return built(CLUSTER, compiler('deploy/local/tsconfig.json'), ['deploy/local'])
}

/** Errors of types are the check's business: the compiler writes its output in spite of them. */
function compiler(project: string): string[] {
  return ['node_modules/typescript/bin/tsc', '-p', project, '--noCheck']
}

/** @param builder arguments of node that write the program */
async function built(program: string, builder: readonly string[], sources: readonly string[]): Promise<string> {
  while (!takeLock()) await delay(50)
  try {
    if (sources.some((folder) => isStale(program, folder)))
      execFileSync(process.execPath, builder, { stdio: 'inherit' })
  } finally {
    dropLock()
  }
  return program
}

function dropLock(): void {
  rmSync(LOCK, { recursive: true, force: true })
}

function takeLock(): boolean {
  try {
    mkdirSync(LOCK)
    return true
  } catch {
    // An old one was left by a run that was killed. One that is gone was given back just now, and may be another's already.
    const takenMs = statSync(LOCK, { throwIfNoEntry: false })?.mtimeMs
    if (takenMs !== undefined && Date.now() - takenMs > LOCK_MS_MAX) dropLock()
    return false
  }
}

function isStale(program: string, folder: string): boolean {
  const builtMs = modifiedMs(program)
  return readdirSync(folder, { recursive: true, withFileTypes: true }).some(
    (entry) => /\.[jt]s$/.test(entry.name) && modifiedMs(`${entry.parentPath}/${entry.name}`) > builtMs,
  )
}

function modifiedMs(path: string): number {
  return statSync(path, { throwIfNoEntry: false })?.mtimeMs ?? 0
}
