import { describe, expect, test } from 'vitest'
import { fewerInCi } from '../../suite/long.ts'
import type { Machine } from './node.ts'
import { connected, PERSISTENT_SESSION, ScriptedClient } from './scripted-client.ts'
import { spreadCluster, THIRDS } from './spread-cluster.ts'
import type { BrokerWorld } from './world.ts'

type Three = [Machine, Machine, Machine]

const NO_SUBSCRIBERS = 0x10

describe.each([
  ['without sessions', {}],
  ['with sessions', PERSISTENT_SESSION],
])('an ordered group of members %s on three nodes', (_, kept) => {
  const PUBLISHERS = 12
  const EACH = 10

  /** Publishes from all publishers concurrently. Returns what each member received from each publisher. */
  async function round(
    it: BrokerWorld,
    publishers: ScriptedClient[],
    members: ScriptedClient[],
  ): Promise<string[][][]> {
    const sent = publishers.flatMap((publisher, p) =>
      Array.from({ length: EACH }, (_, n) => publisher.publish(`jobs/${n % 2}`, `${p} ${n}`)),
    )
    const answers = await it.world.resolve(Promise.all(sent))
    expect(answers.filter(({ code }) => code !== 0)).toEqual([])
    await it.world.run(1_000)
    return members.map(({ got }) => {
      const taken = got.splice(0).map((payload) => payload.split(' '))
      return publishers.map((_, p) => taken.filter(([of]) => of === String(p)).map(([, n]) => n!))
    })
  }

  /** Returns, for each publisher, the one member that received all its messages in order. */
  function ownersOf(got: string[][][]): number[] {
    const all = Array.from({ length: EACH }, (_, n) => String(n))
    return Array.from({ length: PUBLISHERS }, (_, p) => {
      expect(got.map((own) => own[p]!).filter(({ length }) => length > 0)).toEqual([all])
      return got.findIndex((own) => own[p]!.length > 0)
    })
  }

  test('sends all messages of a publisher to one member, from any node, and a leaving member moves only its own', async () => {
    const it = await spreadCluster(1)
    const members: ScriptedClient[] = []
    for (const [i, machine] of it.machines.entries()) {
      members.push(await connected(it, machine, { id: `${THIRDS[i]}-member`, filters: ['$oshare/g/jobs/+'], ...kept }))
    }
    const publishersFrom = async (first: number) => {
      const all: ScriptedClient[] = []
      for (let p = 0; p < PUBLISHERS; p++) all.push(await connected(it, it.machines[(first + p) % 3]!, { id: `p${p}` }))
      return all
    }
    const owners = ownersOf(await round(it, await publishersFrom(0), members))
    expect(new Set(owners)).toEqual(new Set([0, 1, 2]))
    const moved = await publishersFrom(1)
    expect(ownersOf(await round(it, moved, members))).toEqual(owners)

    members[0]!.send({ cmd: 'disconnect', reasonCode: 0 })
    await it.world.run(1_000)
    const after = ownersOf(await round(it, moved, members))
    expect(after).not.toContain(0)
    expect(after.filter((_, p) => owners[p] !== 0)).toEqual(owners.filter((owner) => owner !== 0))
  })
})

describe('a session expires by its interval', () => {
  const EXPIRY_MS = 8_000
  const BRIEF = { clean: false, properties: { sessionExpiryInterval: EXPIRY_MS / 1_000 } }
  /** A node is fenced when its lease has expired. A new leader waits for a full lease after its election. */
  const GONE_MS = { min: 9_000, max: 13_000 }

  /** Connects one session per range, so that one of them is on its range's leader. Each subscribes to its own name. */
  async function sessionsAt(it: BrokerWorld, machine: Machine): Promise<ScriptedClient[]> {
    const callers: ScriptedClient[] = []
    for (const id of THIRDS) callers.push(await connected(it, machine, { id, filters: [id], ...BRIEF }))
    return callers
  }

  async function expectThere(it: BrokerWorld, probe: ScriptedClient): Promise<void> {
    const answers = await it.world.resolve(Promise.all(THIRDS.map((topic) => probe.publish(topic, 'x'))))
    expect(answers.map(({ code }) => code)).toEqual([0, 0, 0])
    expect(stored(it)).toBe(3)
  }

  /** Checks that the sessions are gone, together with their queues and routes. */
  async function expectGone(it: BrokerWorld, probe: ScriptedClient): Promise<void> {
    expect(stored(it)).toBe(0)
    expect(it.up.map(({ node }) => node!.dataPlane.parts.dist.stats().routes)).toEqual(it.up.map(() => 0))
    for (const id of THIRDS) {
      expect(await it.world.resolve(probe.publish(id, 'x'))).toMatchObject({ code: NO_SUBSCRIBERS })
      const caller = new ScriptedClient(it, it.up[0]!)
      expect(await it.world.resolve(caller.connect(id, BRIEF))).toMatchObject({ code: 0, present: false })
      await it.world.run(100)
      expect(caller.got).toEqual([])
    }
  }

  const stored = ({ up }: BrokerWorld) => up.reduce((sum, { node }) => sum + node!.dataPlane.stored().inbox.sessions, 0)

  test('from the time that its dead node is fenced', async () => {
    const it = await spreadCluster(2)
    const [other, , dies] = it.machines as Three
    const probe = await connected(it, other, { id: 'probe' })
    await sessionsAt(it, dies)
    it.kill(dies)
    await it.world.run(GONE_MS.min + EXPIRY_MS - 500)
    await expectThere(it, probe)
    await it.world.run(GONE_MS.max - GONE_MS.min + 1_000)
    await expectGone(it, probe)
  })

  test('from the end of its last connection, although an earlier one was on a node that died', async () => {
    const it = await spreadCluster(3)
    const [before, after, other] = it.machines as Three
    const probe = await connected(it, other, { id: 'probe' })
    await sessionsAt(it, before)
    const moved = await sessionsAt(it, after)
    it.kill(before)
    await it.world.run(GONE_MS.max + EXPIRY_MS + 1_000)
    await expectThere(it, probe)
    for (const { line } of moved) line.cut()
    await it.world.run(EXPIRY_MS - 500)
    await expectThere(it, probe)
    await it.world.run(2_000)
    await expectGone(it, probe)
  })

  test('on time, although the leader of its range stops meanwhile', async () => {
    const it = await spreadCluster(4)
    const [stops, other] = it.machines as Three
    const probe = await connected(it, other, { id: 'probe' })
    for (const { line } of await sessionsAt(it, other)) line.cut()
    const endMs = it.world.elapsedMs + EXPIRY_MS
    await it.world.run(EXPIRY_MS / 2)
    await it.stop(stops)
    await it.world.run(endMs - 500 - it.world.elapsedMs)
    await expectThere(it, probe)
    await it.world.run(2_000)
    await expectGone(it, probe)
  })
})

test.each(fewerInCi([1, 2]))(
  'a node that was paused sends nothing to a client whose will was published, seed %i',
  async (seed) => {
    const it = await spreadCluster(seed)
    const [other, , still] = it.machines as Three
    const will = { topic: 'will', payload: Buffer.from('gone'), qos: 1 } as const
    const dead = await connected(it, still, { id: 'dead', filters: ['t'], will })
    const watcher = await connected(it, other, { id: 'watcher', filters: ['will'] })
    await it.world.resolve(watcher.publish('t', 'before'))
    await it.world.run(100)
    // This message is the first input that the node finds when it resumes.
    void watcher.publish('t', 'late')
    await it.world.run(0)
    still.process.pause()
    await it.world.runUntil(() => watcher.got.includes('gone'))
    still.process.resume()
    await it.world.run(1_000)
    expect(dead.got).toEqual(['before'])
    expect(dead.line.open).toBe(false)
  },
)
