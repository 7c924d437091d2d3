/** Known faults and a few seeds of the sweep. The tests of one engine share a cluster. */
import { readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { Client } from '../../compat/client.ts'
import { fewerInCi } from '../../suite/long.ts'
import { Cluster } from './cluster.ts'
import { filesOf, flip, type Inject, offsetsOf, overwrite, PAGE_BYTES } from './faults.ts'
import { LEADER_WINS } from './leader-wins.ts'
import { describePlan, ENGINES, type EngineName, type Plan, planOf } from './plan.ts'
import type { Patches } from './program.ts'
import { retry } from './retry.ts'
import { REPUBLISHED_SENSOR, Trial } from './trial.ts'
import { BANNED, PAYLOAD_PREFIX, sensorName } from './workload.ts'

const TIMEOUT = { timeout: 600_000 }
const BASE = { seed: 1, fault: 'flip', role: 'leader', state: 'stopped', readsFirst: false } as const
const SILENT_LOSS = { kind: 'record', fault: 'delete', state: 'outage' } as const

/** Damages every copy of a text, because LMDB also keeps outdated pages. */
function atEvery(text: string, damage: (path: string, offset: number) => void): Inject {
  return (data, _earlier, { kind }) => {
    const paths = filesOf(data, kind).map((file) => join(data, file))
    const places = paths.flatMap((path) => offsetsOf(readFileSync(path), text).map((offset) => ({ path, offset })))
    for (const { path, offset } of places) damage(path, offset)
    return places.length === 0 ? null : text
  }
}

const flipFirstByte = (path: string, offset: number) => flip(path, offset, 4)
const zeroPage = (path: string, offset: number) =>
  overwrite(path, offset - (offset % PAGE_BYTES), Buffer.alloc(PAGE_BYTES))
const flipRetainedKey = atEvery(`default\x01data\x01${sensorName(REPUBLISHED_SENSOR)}`, flipFirstByte)

type Case = [name: string, plan: Partial<Plan> & Pick<Plan, 'kind'>, inject?: Inject]

const CASES: Record<EngineName, Case[]> = {
  rocksdb: [
    ['a flipped bit in a table file', { kind: 'table' }, atEvery(`${PAYLOAD_PREFIX}0-`, flipFirstByte)],
    ['a cut table file', { kind: 'table', fault: 'cut' }],
    ['a deleted table file', { kind: 'table', fault: 'delete', role: 'follower' }],
    ['a deleted CURRENT', { kind: 'CURRENT', fault: 'delete' }],
    ['a silently lost record on the only possible leader', SILENT_LOSS],
  ],
  lmdb: [
    ['a flipped retained key that is read', { kind: 'data.mdb', state: 'running', readsFirst: true }, flipRetainedKey],
    ['a flipped retained key that is written', { kind: 'data.mdb', state: 'running' }, flipRetainedKey],
    [
      'a flipped payload on a follower',
      { kind: 'data.mdb', role: 'follower', state: 'running' },
      atEvery(`${PAYLOAD_PREFIX}7-`, flipFirstByte),
    ],
    ['a zeroed page with a ban', { kind: 'data.mdb', readsFirst: true }, atEvery(BANNED, zeroPage)],
    ['a cut data.mdb', { kind: 'data.mdb', fault: 'cut' }],
  ],
}
const SEEDS = [10, 13, 14]

/** Starts a cluster for the tests of the current suite. */
function suiteCluster(engine: EngineName, patches?: Patches): () => Cluster {
  let cluster: Cluster
  beforeAll(async () => {
    cluster = new Cluster(engine)
    await cluster.start(patches)
  }, TIMEOUT.timeout)
  afterAll(() => cluster.end())
  return () => cluster
}

describe.each(fewerInCi(ENGINES))('%s', (engine) => {
  const cluster = suiteCluster(engine)

  for (const [i, [name, plan, inject]] of fewerInCi(CASES[engine]).entries()) {
    test(`a node is rebuilt after ${name}`, TIMEOUT, async () => {
      const trial = new Trial(cluster(), { ...BASE, engine, victim: i % 3, ...plan }, inject)
      expect(await trial.run()).toBe('rebuilt')
      expect(trial.victim.exits).toEqual([])
    })
  }

  for (const plan of SEEDS.map(planOf).filter((each) => each.engine === engine)) {
    test(describePlan(plan), { ...TIMEOUT, tags: 'long' }, async () => {
      expect(await new Trial(cluster(), plan).run()).not.toBe('unchanged')
    })
  }

  test('a node without its store and its peers admits no banned client', TIMEOUT, async () => {
    const node = cluster().nodes[0]!
    await cluster().kill()
    rmSync(join(node.data, 'store'), { recursive: true })
    await node.spawn()
    const connect = () => new Client(node.mqttPort, BANNED, { clean: true }).next('connack')
    expect((await retry('the node responds', connect)).reasonCode).toBeGreaterThanOrEqual(0x80)
  })
})

describe('the planted rule "the leader wins"', { tags: 'long' }, () => {
  const cluster = suiteCluster('rocksdb', LEADER_WINS)

  test('is caught', TIMEOUT, async () => {
    const trial = new Trial(cluster(), { ...BASE, ...SILENT_LOSS, engine: 'rocksdb', victim: 0 })
    await expect(trial.run()).rejects.toThrow(/^A good copy was discarded|^Lost \d+/)
  })
})
