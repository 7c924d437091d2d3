import { beforeAll, expect, test } from 'vitest'
import { hasMosquittoBroker } from '../../clients/libraries/programs.ts'
import { builtMain } from '../../support/build.ts'
import { skipsPostgres } from '../../support/postgres.ts'
import type { History } from '../durability/checker.ts'
import { untilReal } from '../durability/process-node.ts'
import type { Cluster } from './cluster.ts'
import type { TargetType } from './connectors/target.ts'
import type { Round } from './plan.ts'
import { type ChaosOptions, type ChaosReport, chaos } from './run.ts'

const SEED = Number(process.env.SEED ?? 1)
const RUN_MS_MAX = 400_000
/** A node acknowledges alone only until its match lease ends, so a longer pause of the others would not help. */
const PAUSE_MS_MAX = 1_500
const PAUSES_MAX = 10
const ACK_MS_MAX = 60_000

/** For each node: pause the other two, then kill the node as they resume. */
const ALONE: Round = [0, 1, 2].flatMap((node): Round => {
  const atMs = 1_000 + node * 5_500
  const others = [0, 1, 2].filter((other) => other !== node)
  return [
    { atMs, forMs: 1_500, deed: { kind: 'stop', nodes: others } },
    { atMs: atMs + 1_400, forMs: 3_000, deed: { kind: 'kill', nodes: [node] } },
  ]
})

/**
 * Pauses two nodes until the third has acknowledged a publish, and then destroys every copy of that message. The paused
 * nodes are killed too, because they would read it from their sockets when they resume. They restart first, so that the
 * third node's log cannot win an election.
 */
async function loseMinorityWrite(cluster: Cluster, history: History): Promise<void> {
  for (let pauses = 0; pauses < PAUSES_MAX; pauses++) {
    const node = await nextAcknowledger(cluster, history, ACK_MS_MAX)
    if (node === null) break
    const others = [0, 1, 2].filter((other) => other !== node)
    const resume = cluster.inject({ kind: 'stop', nodes: others })
    // A signal takes effect asynchronously, so the first of the messages may still have reached the others.
    const acknowledgesAlone = async () => (await nextAcknowledger(cluster, history, PAUSE_MS_MAX)) === node
    if ((await acknowledgesAlone()) && (await acknowledgesAlone())) {
      const restartNode = cluster.inject({ kind: 'kill', nodes: [node] })
      const restartOthers = cluster.inject({ kind: 'kill', nodes: others })
      await resume()
      await restartOthers()
      await cluster.ready(others)
      return await restartNode()
    }
    await resume()
  }
  throw new Error('No node acknowledged a publish while the other two were paused')
}

/** Waits until a publish that starts after this call is acknowledged. Returns the node that did so, or null. */
async function nextAcknowledger(cluster: Cluster, { publishes }: History, msMax: number): Promise<number | null> {
  const from = publishes.length
  // A will has no `ways`.
  const first = () => publishes.slice(from).find(({ outcome, ways }) => outcome === 'ok' && ways)
  if (!(await untilReal(() => first() !== undefined, msMax))) return null
  const { node } = first()!.ways!.at(-1)!
  return cluster.nodes.findIndex(({ name }) => name === node)
}

beforeAll(async () => {
  await builtMain()
})

type ScenarioKey = 'set' | 'connectors' | 'delayed' | 'streams' | 'rules' | 'plan' | 'script' | 'silenceMs'

function run(scenario: Pick<ChaosOptions, ScenarioKey>): Promise<ChaosReport> {
  const options = { seed: SEED, ms: 1, roundMs: 5_000, rate: 100, nodes: 3, network: false }
  return chaos({ ...options, without: [], ...scenario }, () => {})
}

test(`a node that is isolated and then killed loses no acknowledged message, seed ${SEED}`, {
  timeout: RUN_MS_MAX,
}, async () => {
  // Kafka takes too long to start and restart for this test, and is left to `npm run chaos`.
  const connectors: TargetType[] = hasMosquittoBroker ? ['http', 'mqtt'] : ['http']
  if (!skipsPostgres()) connectors.push('postgres')
  const { findings, counts, rounds, faults } = await run({
    set: [],
    connectors,
    delayed: true,
    streams: true,
    rules: true,
    plan: [ALONE],
  })
  expect(findings).toEqual([])
  expect(rounds).toHaveLength(1)
  expect(counts.acknowledged).toBeGreaterThan(20)
  expect(counts.delayedAcknowledged).toBeGreaterThan(0)
  expect(counts.streamDeliveries).toBeGreaterThan(0)
  expect(counts.rulesDeliveries).toBeGreaterThan(0)
  expect(faults).toMatchObject({ 'stop targets': 1, 'restart targets': 1, 'hang targets': 1 })
  for (const type of connectors) expect(counts[`${type}Delivered`]).toBeGreaterThanOrEqual(counts.acknowledged!)
})

test('a broker that acknowledges before a majority has the message is caught', {
  tags: 'long',
  timeout: RUN_MS_MAX,
}, async () => {
  // This run waits out the silence, because messages are really lost.
  const set = ['tenants.default.durability=none']
  const { findings } = await run({ set, plan: [[]], script: loseMinorityWrite, silenceMs: 12_000 })
  expect(findings.map(({ kind }) => kind)).toContain('lost')
})
