import { execFileSync } from 'node:child_process'
import { mkdirSync, readdirSync, rmSync, statSync } from 'node:fs'
import { resolve } from 'node:path'
import { until } from './wait.ts'

const BUILD = 'deploy/package/build.ts'
const MAIN = resolve('build/main.js')
const TYPES = resolve('build/types/plugin/contract.d.ts')
const LOCK = resolve('node_modules/.flockmq-build')
const LOCK_MS_MAX = 60_000

/** The programs that this worker has found up to date. Comparing the sources again would slow down every process start. */
const current = new Set<string>()

/**
 * Returns the path of the built program, rebuilding it if a source is newer. Tests that start real processes begin with
 * `await builtMain()`. A lock ensures that only one test file builds.
 */
export function builtMain(): Promise<string> {
  return built(MAIN, [BUILD])
}

/** Builds the type declarations that the package exports, if a source is newer. */
export async function builtTypes(): Promise<void> {
  await built(TYPES, [BUILD, '--types'])
}

/** @param builder the Node.js arguments that build the program */
async function built(program: string, builder: readonly string[]): Promise<string> {
  if (current.has(program)) return program
  await until('no other process is building', takeLock)
  try {
    if (isStale(program)) execFileSync(process.execPath, builder, { stdio: 'inherit' })
  } finally {
    dropLock()
  }
  current.add(program)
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
    // Only remove a stale lock from a killed run. A missing lock was just released, and another process may already
    // have taken it.
    const takenMs = statSync(LOCK, { throwIfNoEntry: false })?.mtimeMs
    if (takenMs !== undefined && Date.now() - takenMs > LOCK_MS_MAX) dropLock()
    return false
  }
}

function isStale(program: string): boolean {
  const builtMs = modifiedMs(program)
  return readdirSync('src', { recursive: true, withFileTypes: true }).some(
    (entry) =>
      /\.([jt]s|tsx|css|html|svg)$/.test(entry.name) && modifiedMs(`${entry.parentPath}/${entry.name}`) > builtMs,
  )
}

function modifiedMs(path: string): number {
  return statSync(path, { throwIfNoEntry: false })?.mtimeMs ?? 0
}
