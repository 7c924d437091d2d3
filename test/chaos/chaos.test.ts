import { beforeAll, expect, test } from 'vitest'
import { builtMain } from '../build.ts'
import { hasMosquittoBroker } from '../clients/programs.ts'
import type { TargetType } from './connectors/target.ts'
import type { Round } from './plan.ts'
import { type ChaosReport, chaos } from './run.ts'

const SEED = Number(process.env.SEED ?? 1)
const RUN_MS_MAX = 240_000

/**
 * For each node: pause the other two, then kill the node as they resume, so that they never receive what it
 * acknowledged meanwhile.
 */
const ALONE: Round = [0, 1, 2].flatMap((node): Round => {
  const atMs = 1_000 + node * 5_500
  const others = [0, 1, 2].filter((other) => other !== node)
  return [
    { atMs, forMs: 1_500, deed: { kind: 'stop', nodes: others } },
    { atMs: atMs + 1_400, forMs: 3_000, deed: { kind: 'kill', nodes: [node] } },
  ]
})

beforeAll(async () => {
  await builtMain()
}, 60_000)

function run(set: readonly string[], connectors: readonly TargetType[] = []): Promise<ChaosReport> {
  const options = { seed: SEED, ms: 1, roundMs: 5_000, rate: 100, nodes: 3, network: false, set, silenceMs: 12_000 }
  return chaos({ ...options, without: [], connectors, plan: [ALONE] }, () => {})
}

test(`a node that is isolated and then killed loses no acknowledged message, seed ${SEED}`, {
  timeout: RUN_MS_MAX,
}, async () => {
  // Kafka takes too long to start and restart for this test, and is left to `npm run chaos`.
  const connectors: TargetType[] = hasMosquittoBroker ? ['http', 'mqtt'] : ['http']
  const { findings, counts, rounds, faults } = await run([], connectors)
  expect(findings).toEqual([])
  expect(rounds).toHaveLength(1)
  expect(counts.acknowledged).toBeGreaterThan(20)
  expect(faults).toMatchObject({ 'stop targets': 1, 'restart targets': 1, 'hang targets': 1 })
  for (const type of connectors) expect(counts[`${type}Delivered`]).toBeGreaterThanOrEqual(counts.acknowledged!)
})

test('a broker that acknowledges before a majority has the message is caught', { timeout: RUN_MS_MAX }, async () => {
  const { findings } = await run(['tenants.default.durability=none'])
  expect(findings.map(({ kind }) => kind)).toContain('lost')
})
