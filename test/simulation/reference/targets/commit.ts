/** The simulated cluster of another commit, for the clients and the checker of this one. */
import { existsSync, globSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { THRESHOLD_DEFAULTS, type ThresholdName } from '../../../../src/domain/thresholds.ts'
import { bundle, sourcesOf } from '../../../compat/sources.ts'
import { drawShape } from '../generate.ts'
import type { Venue } from './venue.ts'

const ENTRY = 'test/simulation/reference/targets/simulated.ts'

/** Unlike `import`, this is not redirected to Vitest, which would transform the whole bundle. */
const load = createRequire(import.meta.url)

/** @param source a commit, or the directory of a checkout */
export async function commitVenue(source: string): Promise<Venue> {
  const root = sourcesOf(source)
  if (!existsSync(join(root, ENTRY)))
    throw new Error(`"${source}" has no ${ENTRY}. The first release with it is 0.8.0.`)
  const { SIMULATED } = load(await bundle(join(root, ENTRY))) as { SIMULATED: Venue }
  const [table] = globSync('src/*/thresholds.ts', { cwd: root })
  const known = (load(join(root, table!)) as { THRESHOLD_DEFAULTS: object }).THRESHOLD_DEFAULTS
  return {
    ...SIMULATED,
    // Each build keeps its own defaults, and a seed lowers only the thresholds that both have.
    shapeOf: (seed) => {
      const shape = drawShape(seed)
      const lowered = Object.entries(shape.thresholds).filter(
        ([name, value]) => name in known && value !== THRESHOLD_DEFAULTS[name as ThresholdName],
      )
      return { ...shape, thresholds: Object.fromEntries(lowered) }
    },
  }
}
