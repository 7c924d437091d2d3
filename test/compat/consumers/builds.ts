/** Bundles this checkout's consumers with the broker and simulator of any commit, and caches their outcomes. */
import { existsSync, readFileSync } from 'node:fs'
import { basename, dirname, join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { bundle, hashOf, sourcesOf, writeAtomically } from '../sources.ts'
import type { Outcome } from './losses.ts'
import type { Scenario } from './scenario.ts'

const ENTRY = 'test/compat/consumers/simulate.ts'
const SIMULATOR_IMPORT = /^(\.\.\/)+simulation\/world\/(world|settled-cluster)\.ts$/
/** The folder of the simulated cluster: in this checkout, and in commits up to release 0.7.0. */
const WORLD_FOLDERS = ['test/simulation/world', 'test/world']

/** The outcome is null if the build lacks a feature that the scenario needs. */
export type Simulator = (scenario: Scenario) => Promise<Outcome | null>

/** `source` is a commit, or the directory of a checkout. Outcomes are cached by the bundled code and the scenario. */
export async function simulatorOf(source: string, { cache }: { cache: boolean }): Promise<Simulator> {
  const world = worldOf(sourcesOf(source))!
  const resolveId = { filter: { id: SIMULATOR_IMPORT }, handler: (id: string) => resolve(world, basename(id)) }
  const module = await bundle(ENTRY, [{ name: 'simulator-of-build', resolveId }])
  const folder = dirname(module)
  return async (scenario) => {
    const path = join(folder, `${hashOf(JSON.stringify(scenario))}.json`)
    if (cache && existsSync(path)) return JSON.parse(readFileSync(path, 'utf8'))
    const { simulate }: { simulate: Simulator } = await import(pathToFileURL(module).href)
    const outcome = await simulate(scenario)
    writeAtomically(path, JSON.stringify(outcome))
    return outcome
  }
}

function worldOf(root: string): string | undefined {
  return WORLD_FOLDERS.map((folder) => join(root, folder)).find(existsSync)
}
