import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { PreferredClients } from '../../../src/mqtt/admission/preferred-clients.ts'
import { fewerInCi } from '../../suite/long.ts'
import { seeds } from '../simulator/seeds.ts'
import { withoutAdmissionControl } from './bugs.ts'
import { OVERLOAD_DEFAULTS, pacedArrivalMs, play, SCENARIOS, type ScenarioName } from './overload.ts'

describe.each(seeds(1))('a fleet that overloads three nodes, seed %i', (seed) => {
  const options = { ...OVERLOAD_DEFAULTS, seed }
  let persistentMs: number | undefined

  async function run(name: ScenarioName) {
    const pacedMs =
      name === 'clean' ? await pacedArrivalMs(options, true) : (persistentMs ??= await pacedArrivalMs(options))
    const timeline: string[] = []
    const trial = await play(name, options, pacedMs, (line) => timeline.push(line))
    return { trial, replay: `npm run sim -- overload --scenario ${name} --seed ${seed}\n${timeline.join('\n')}\n` }
  }

  test.each(fewerInCi(Object.keys(SCENARIOS) as ScenarioName[]))(
    '%s: the cluster slows down, and recovers',
    async (name) => {
      const { trial, replay } = await run(name)
      expect(trial.missed(), replay).toEqual([])
      // Guard against a run that passes because the nodes were never busy.
      expect(trial.cpuPercentMax, replay).toBeGreaterThan(70)
    },
  )

  test('back-ends: unless they are preferred, they wait among the devices', { tags: 'long' }, async () => {
    const takePass = vi.spyOn(PreferredClients.prototype, 'takePass').mockReturnValue(false)
    onTestFinished(() => takePass.mockRestore())
    // A paced time of 0 ends the run before the devices are online.
    const trial = await play('back-ends', options, 0, () => {})
    expect(trial.missed().join('\n')).toMatch(/back ends admitted: not reached/)
  })

  test('impatient: without admission control, the cluster collapses', { tags: 'long' }, async () => {
    const { trial, replay } = await withoutAdmissionControl(() => run('impatient'))
    expect(trial.fleet.online, replay).toBeLessThan(options.devices / 4)
    expect(trial.missed().join('\n'), replay).toMatch(/connected clients/)
  })
})
