import { describe, expect, test } from 'vitest'
import { seeds } from '../sim/seeds.ts'
import { withoutAdmissionControl } from './bugs.ts'
import { OVERLOAD_DEFAULTS, pacedArrivalMs, play, SCENARIOS, type ScenarioName } from './overload.ts'

const TEST_MS_MAX = 300_000
/**
 * The goals that the broker is known to miss, by scenario and seed. The test also fails once such a goal is met, so that
 * its entry gets removed. Impatient devices take 1.33 times the paced arrival: their abandoned connections cost CPU, and
 * the last ones are still pausing before a retry when the nodes have capacity again.
 */
const KNOWN_MISSES: Record<string, RegExp[]> = { 'impatient 1': [/^all online: after 2[45]\.\d s/] }

describe.each(seeds(1))('a fleet that overloads three nodes, seed %i', { timeout: TEST_MS_MAX }, (seed) => {
  const options = { ...OVERLOAD_DEFAULTS, seed }
  let persistentMs: number | undefined

  async function run(name: ScenarioName) {
    const pacedMs =
      name === 'clean' ? await pacedArrivalMs(options, true) : (persistentMs ??= await pacedArrivalMs(options))
    const timeline: string[] = []
    const trial = await play(name, options, pacedMs, (line) => timeline.push(line))
    return { trial, replay: `npm run sim -- overload --scenario ${name} --seed ${seed}\n${timeline.join('\n')}\n` }
  }

  test.each(Object.keys(SCENARIOS) as ScenarioName[])('%s: the cluster slows down, and recovers', async (name) => {
    const { trial, replay } = await run(name)
    const known = KNOWN_MISSES[`${name} ${seed}`] ?? []
    expect(trial.missed(), replay).toEqual(known.map((goal) => expect.stringMatching(goal)))
    // Guard against a run that passes because the nodes were never busy.
    expect(trial.cpuPercentMax, replay).toBeGreaterThan(70)
  })

  test('impatient: without admission control, the cluster collapses', async () => {
    const { trial, replay } = await withoutAdmissionControl(() => run('impatient'))
    expect(trial.fleet.online, replay).toBeLessThan(options.devices / 4)
    expect(trial.missed().join('\n'), replay).toMatch(/connected clients/)
  })
})
