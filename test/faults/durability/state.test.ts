import { describe, expect, test } from 'vitest'
import { seeds } from '../../simulation/simulator/seeds.ts'
import { expiryScenario } from './expiry-scenario.ts'
import { NoFsyncDisk } from './no-fsync-disk.ts'
import { retainScenario } from './retain-scenario.ts'
import { damageOf } from './simulated-node.ts'
import { Simulation } from './simulation.ts'
import { WillScenario } from './will-scenario.ts'

test.each(seeds(10, 2))('every due will is published once despite crashes, seed %i', async (seed) => {
  const simulation = new Simulation(seed)
  simulation.node.start()
  const scenario = new WillScenario(simulation)
  expect(await scenario.run(5)).toEqual([])
  expect(scenario.due).toBeGreaterThan(5)
  simulation.node.crash()
  expect(damageOf(simulation.node.disk)).toEqual([])
})

test.each(seeds(5, 1))('sessions expire on time across a crash, seed %i', async (seed) => {
  const simulation = new Simulation(seed)
  simulation.node.start()
  expect(await expiryScenario(simulation)).toEqual([])
  simulation.node.crash()
  expect(damageOf(simulation.node.disk)).toEqual([])
})

test.each(seeds(10, 2))('acknowledged retained messages survive crashes, seed %i', async (seed) => {
  const simulation = new Simulation(seed)
  simulation.node.start()
  expect(await retainScenario(simulation, 5)).toEqual([])
  simulation.node.crash()
  expect(damageOf(simulation.node.disk)).toEqual([])
})

describe('negative control: an acknowledgement before the sync is detected', () => {
  async function firstWrong(
    writeMsMax: number,
    run: (simulation: Simulation) => Promise<readonly unknown[]>,
  ): Promise<number> {
    for (let seed = 1; seed <= 20; seed++) {
      const simulation = new Simulation(seed, { wrap: (disk) => new NoFsyncDisk(disk), writeMsMax, loss: {} })
      simulation.node.start()
      if ((await run(simulation)).length > 0) return seed
    }
    return 0
  }

  test('for wills', async () => {
    expect(await firstWrong(100, (simulation) => new WillScenario(simulation).run(5))).toBeGreaterThan(0)
  })

  test('for retained messages', async () => {
    expect(await firstWrong(50, (simulation) => retainScenario(simulation, 10))).toBeGreaterThan(0)
  })
})
