/** Bundles this checkout's consumers with the broker and simulator of any commit, and caches their outcomes. */
import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { existsSync, mkdirSync, mkdtempSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { basename, join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { build } from 'rolldown'
import type { Outcome } from './losses.ts'
import type { Scenario } from './scenario.ts'

/** It is inside the checkout, so that the bundles find its node_modules. */
const CACHE = resolve('build/dev/compare-consumers')
const ENTRY = 'test/compat/consumers/simulate.ts'
const SIMULATOR_IMPORT = /^(\.\.\/)+simulation\/world\/(world|settled-cluster)\.ts$/
/** The folder of the simulated cluster: in this checkout, and in commits up to release 0.7.0. */
const WORLD_FOLDERS = ['test/simulation/world', 'test/world']

/** The outcome is null if the build lacks a feature that the scenario needs. */
export type Simulator = (scenario: Scenario) => Promise<Outcome | null>

/** `source` is a commit, or the directory of a checkout. Outcomes are cached by the bundled code and the scenario. */
export async function simulatorOf(source: string, { cache }: { cache: boolean }): Promise<Simulator> {
  const code = await bundle(worldOf(source) ? source : extract(source))
  const folder = join(CACHE, hashOf(code))
  const module = join(folder, 'simulate.js')
  mkdirSync(folder, { recursive: true })
  writeAtomically(module, code)
  return async (scenario) => {
    const path = join(folder, `${hashOf(JSON.stringify(scenario))}.json`)
    if (cache && existsSync(path)) return JSON.parse(readFileSync(path, 'utf8'))
    const { simulate }: { simulate: Simulator } = await import(pathToFileURL(module).href)
    const outcome = await simulate(scenario)
    writeAtomically(path, JSON.stringify(outcome))
    return outcome
  }
}

async function bundle(root: string): Promise<string> {
  const { output } = await build({
    input: ENTRY,
    platform: 'node',
    external: /^(node:|@|[\w-]+(\/|$))(?!.*\.ts$)/,
    plugins: [
      {
        name: 'simulator-of-build',
        resolveId: { filter: { id: SIMULATOR_IMPORT }, handler: (id) => resolve(worldOf(root)!, basename(id)) },
      },
    ],
    write: false,
    output: { codeSplitting: false, comments: false },
  })
  return output[0].code
}

function worldOf(root: string): string | undefined {
  return WORLD_FOLDERS.map((folder) => join(root, folder)).find(existsSync)
}

/** Returns a directory with the sources of the commit. */
function extract(commit: string): string {
  const root = join(CACHE, fullIdOf(commit))
  if (existsSync(root)) return root
  mkdirSync(CACHE, { recursive: true })
  const partial = mkdtempSync(`${root}-`)
  const paths = ['src', 'test', 'package.json', 'tsconfig.json', ':!*.test.ts', ':!test/compat']
  const input = execFileSync('git', ['archive', commit, '--', ...paths], { maxBuffer: 1 << 28 })
  execFileSync('tar', ['-xf', '-', '-C', partial], { input })
  renameSync(partial, root)
  return root
}

function fullIdOf(commit: string): string {
  try {
    return execFileSync('git', ['rev-parse', '--verify', '--quiet', `${commit}^{commit}`], { encoding: 'utf8' }).trim()
  } catch {
    throw new Error(`"${commit}" is neither a checkout nor a commit. In a shallow clone, fetch the full history.`)
  }
}

/** Several comparisons may share the cache. */
function writeAtomically(path: string, text: string): void {
  writeFileSync(`${path}.${process.pid}`, text)
  renameSync(`${path}.${process.pid}`, path)
}

function hashOf(text: string): string {
  return createHash('sha256').update(text).digest('hex').slice(0, 16)
}
