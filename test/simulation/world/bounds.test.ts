import { describe, expect, test } from 'vitest'
import { fewerInCi } from '../../suite/long.ts'
import { seeds } from '../simulator/seeds.ts'
import type { Machine } from './node.ts'
import { type Answer, connected, PERSISTENT_SESSION, ScriptedClient } from './scripted-client.ts'
import { spreadCluster, THIRDS, until } from './spread-cluster.ts'
import { Traffic } from './traffic.ts'
import type { BrokerWorld } from './world.ts'

const AFTER_KILL_MS = 1_500
const AFTER_CUT_MS = 5_000
/** Reason code "Implementation specific error", which invites a retry. */
const NOT_NOW = 0x83
const SERVER_UNAVAILABLE = 0x88
/** Reason code "Server busy", sent in a DISCONNECT. */
const SERVER_BUSY = 0x89

/** Rotates the machines by seed, so that each takes the last role in turn. */
function inTurn({ machines }: BrokerWorld, seed: number) {
  return [0, 1, 2].map((i) => machines[(seed + i) % 3]) as [Machine, Machine, Machine]
}

/**
 * Checks that publishers on one node and sessions on another recover in time when the third node fails. That node leads
 * a range of each service.
 */
async function expectToGoOn(seed: number, fail: 'kill' | 'isolate', withinMs: number): Promise<void> {
  const it = await spreadCluster(seed)
  const [from, to, fails] = inTurn(it, seed)
  const traffic = await Traffic.start(it, from, to)
  await it.world.run(it.world.random.below(1_000))
  it[fail](fails)
  await it.world.run(withinMs + 1_000)
  const { refusals, waitMsMax, accepted, got } = await traffic.end()
  expect(refusals).toEqual([])
  expect(waitMsMax).toBeLessThan(withinMs)
  expect(got).toEqual(accepted)
}

test.each(seeds(4, 1))('the majority recovers within 1.5 s of a kill, seed %i', (seed) =>
  expectToGoOn(seed, 'kill', AFTER_KILL_MS),
)

test.each(seeds(3, 1))('the majority recovers within 5 s of a partition, seed %i', (seed) =>
  expectToGoOn(seed, 'isolate', AFTER_CUT_MS),
)

type Ask = () => Promise<Answer>

/**
 * Requests that an isolated node must refuse, with the expected reason code. `name` selects the range. Each kind has
 * its own run, because waiting requests share a queue.
 */
const ASKS: Record<string, [code: number, prepare: (it: BrokerWorld, at: Machine, name: string) => Promise<Ask[]>]> = {
  'QoS 1 and 2': [
    NOT_NOW,
    async (it, at, name) => {
      const [one, two] = [await connected(it, at, { id: `${name}1` }), await connected(it, at, { id: `${name}2` })]
      return [() => one.publish(name, 'x', { qos: 1 }), () => two.publish(name, 'x', { qos: 2 })]
    },
  ],
  SUBSCRIBE: [
    SERVER_BUSY,
    async (it, at, name) => {
      let caller = await connected(it, at, { id: name })
      const subscribe = async () => {
        if (caller.closed) {
          caller = new ScriptedClient(it, at)
          await caller.connect(name)
        }
        return caller.subscribe(`${name}/new`)
      }
      return [subscribe]
    },
  ],
  'a persistent CONNECT': [
    SERVER_UNAVAILABLE,
    async (it, at, name) => [() => new ScriptedClient(it, at).connect(`${name}-late`, PERSISTENT_SESSION)],
  ],
}

/**
 * Three moments: before the partition is detected, after match leases expire, and after node leases expire and gossip
 * declares the others dead.
 */
const AFTER = [0, 0, 2_000, 15_000].map((afterMs, i) => ({ afterMs, seed: 4 + i }))

describe.each(Object.entries(ASKS))('the minority refuses %s within 5 s', (_, [refusal, prepare]) => {
  test.each(fewerInCi(AFTER))(
    '$afterMs ms after a partition, and accepts them after it heals, seed $seed',
    async ({ afterMs, seed }) => {
      const it = await spreadCluster(seed)
      const { world } = it
      const [other, , alone] = inTurn(it, seed)
      const local = await connected(it, alone, { id: 'local', filters: ['here'] })
      const asks: Ask[] = []
      for (const name of THIRDS) {
        await connected(it, other, { id: `${name}-reads`, filters: [name], ...PERSISTENT_SESSION })
        asks.push(...(await prepare(it, alone, name)))
      }
      const askAll = () => world.resolve(Promise.all(asks.map((ask) => ask())))

      it.isolate(alone)
      await world.run(afterMs)
      const answers = await askAll()
      expect(answers.map(({ code }) => code)).toEqual(asks.map(() => refusal))
      expect(Math.max(...answers.map(({ tookMs }) => tookMs))).toBeLessThan(AFTER_CUT_MS)
      local.send({ cmd: 'publish', topic: 'here', payload: 'now', qos: 0, retain: false, dup: false })
      await world.run(100)
      expect(local.got).toEqual(['now'])

      it.heal()
      await until(it, () => alone.node!.ready)
      await world.run(AFTER_CUT_MS)
      expect((await askAll()).filter(({ code }) => code >= 0x80)).toEqual([])
    },
  )
})

test('the minority refuses within 5 s, however long gossip takes to suspect the others', async () => {
  const it = await spreadCluster(1)
  const [one, other, alone] = inTurn(it, 1)
  const caller = await connected(it, alone, { id: 'c' })
  for (const { rpcAddress } of [one, other]) {
    it.wires.silence(alone.rpcAddress, rpcAddress)
    it.wires.silence(rpcAddress, alone.rpcAddress)
  }
  const { code, tookMs } = await it.world.resolve(caller.subscribe('new'))
  expect(code).toBe(SERVER_BUSY)
  expect(tookMs).toBeLessThan(AFTER_CUT_MS)
})
