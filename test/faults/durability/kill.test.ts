import { mkdtempSync, rmSync } from 'node:fs'
import { setTimeout as delay } from 'node:timers/promises'
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest'
import { seededRandom } from '../../../src/base/time/clock.ts'
import { endAll, runCli } from '../../modules/cli/run-cli.ts'
import { RUNS_LONG_TESTS } from '../../suite/long.ts'
import { builtMain } from '../../support/build.ts'
import { check } from './checker.ts'
import { expiryScenario } from './expiry-scenario.ts'
import { Fleet, skewed } from './fleet.ts'
import { ProcessStage } from './process-node.ts'
import { retainScenario } from './retain-scenario.ts'
import { WillScenario } from './will-scenario.ts'

/** The number of kills. Set ROUNDS=50 for a long run, SEED=n for another seed, and ENGINE=lmdb for that engine. */
const ROUNDS = Number(process.env.ROUNDS ?? (RUNS_LONG_TESTS ? 4 : 2))
const SEED = Number(process.env.SEED ?? 1)
/** The storage engine. */
const ENGINE = process.env.ENGINE ?? 'auto'
/** Maximum acknowledged publishes between two kills. */
const PUBLISHES_MAX = 600
/** The time limit of one round, allowing for a busy machine. */
const ROUND_MS_MAX = 40_000

const directory = mkdtempSync('/tmp/flockmq-kill-')
let count = 0

function newPath(): string {
  return `${directory}/${++count}`
}

beforeAll(async () => {
  await builtMain()
})

afterEach(endAll)
afterAll(() => rmSync(directory, { recursive: true, force: true }))

test(
  `${ROUNDS} rounds of kill -9 lose no acknowledged message, duplicate no QoS 2 message and keep the order, seed ${SEED}`,
  async () => {
    const { node, surroundings } = new ProcessStage(newPath(), SEED, [`store.engine=${ENGINE}`])
    const { random, history } = surroundings
    const fleet = new Fleet(surroundings, node.until)
    await node.start()
    await fleet.start()
    for (let round = 0; round < ROUNDS; round++) {
      await fleet.publish(skewed(random, PUBLISHES_MAX))
      fleet.disturb()
      await delay(random.float() * 5)
      await node.crash()
      await node.spawn()
      // Sometimes kill the node again during startup.
      if (random.below(4) === 0) {
        await delay(random.float() * 400)
        await node.crash()
        await node.spawn()
      }
      await node.listening()
    }
    await fleet.drain()
    await node.crash()
    expect(check(history)).toEqual([])
    expect(node.errors).toBe('')
    expect(await runCli(['check', node.data])).toMatchObject({ code: 0, stderr: '' })
    const repeated = history.deliveries.filter(({ dup }) => dup).length
    const retried = history.publishes.filter(({ sends }) => sends > 1).length
    process.stdout.write(
      `${node.kills} kills, ${fleet.acknowledged} publishes acknowledged, ${retried} of them sent again; ` +
        `${history.deliveries.length} deliveries, ${repeated} with DUP\n`,
    )
  },
  ROUNDS * ROUND_MS_MAX + 600_000,
)

test('due wills are published once across kill -9', { tags: 'long' }, async () => {
  const stage = new ProcessStage(newPath(), SEED, [`store.engine=${ENGINE}`])
  await stage.start()
  // The stage's generator also serves reconnects and acknowledgements, whose number depends on real time.
  const scenario = new WillScenario(stage, seededRandom(SEED))
  expect(await scenario.run(2)).toEqual([])
  expect(scenario.due).toBeGreaterThan(3)
  expect(stage.node.errors).toBe('')
})

test('sessions expire on time across kill -9', { tags: 'long' }, async () => {
  const stage = new ProcessStage(newPath(), SEED, [`store.engine=${ENGINE}`])
  await stage.start()
  expect(await expiryScenario(stage)).toEqual([])
  expect(stage.node.errors).toBe('')
})

test('acknowledged retained messages survive kill -9', { tags: 'long' }, async () => {
  const stage = new ProcessStage(newPath(), SEED, [`store.engine=${ENGINE}`])
  await stage.start()
  expect(await retainScenario(stage, 2)).toEqual([])
  expect(stage.node.errors).toBe('')
})
