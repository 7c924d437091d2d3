import type { IConnectPacket } from 'mqtt-packet'
import { describe, expect, test } from 'vitest'
import { fewerInCi } from '../../suite/long.ts'
import type { Machine } from './node.ts'
import { connected, PERSISTENT_SESSION, ScriptedClient } from './scripted-client.ts'
import { setRule, spreadCluster, THIRDS } from './spread-cluster.ts'

// A client whose node has failed connects to another one. Each node leads one range of each service, and there is a client in
// every range, so the failed node led the range of one of them.

type Kind = 'clean with a will' | 'persistent' | 'persistent with a will'
const KINDS: readonly Kind[] = ['clean with a will', 'persistent', 'persistent with a will']
const LEASE_MS = 10_000

function fieldsOf(id: string, kind: Kind): Partial<IConnectPacket> {
  const will = { topic: `${id}/status`, payload: Buffer.from(`${id} offline`), qos: 1, retain: true } as const
  return { ...(kind === 'clean with a will' ? {} : PERSISTENT_SESSION), ...(kind === 'persistent' ? {} : { will }) }
}

/** Connects a client of each kind in each range to the node that will fail, and a subscriber of their wills to another one. */
async function setUp(seed: number, idleMs = 0) {
  const it = await spreadCluster(seed)
  // With the short cool-down of the setup, the balancer could replace a new leader, whose wait would then begin again.
  await setRule(it, 'coolDownMs', '30000')
  const [failing, next, third] = [0, 1, 2].map((i) => it.machines[(seed + i) % 3]) as [Machine, Machine, Machine]
  const watcher = await connected(it, third, { id: 'watcher', filters: ['+/status'] })
  const clients: { id: string; kind: Kind; old: ScriptedClient }[] = []
  for (const prefix of THIRDS) {
    for (const [i, kind] of KINDS.entries()) {
      const id = `${prefix}${i}`
      clients.push({
        id,
        kind,
        old: await connected(it, failing, { id, filters: [`${id}/in`], ...fieldsOf(id, kind) }),
      })
    }
  }
  await it.world.run(idleMs + it.world.random.below(1_000))
  return { it, failing, next, watcher, clients }
}

type Scene = Awaited<ReturnType<typeof setUp>>

/** Reconnects every client until it is accepted, and has it retain "online". Returns the longest wait for each kind. */
async function reconnectAll({ it, next, clients }: Scene): Promise<Record<Kind, number>> {
  const { world } = it
  const startMs = world.elapsedMs
  const waitedMs = { 'clean with a will': 0, persistent: 0, 'persistent with a will': 0 }
  const reconnect = async ({ id, kind }: Scene['clients'][number]): Promise<void> => {
    const caller = new ScriptedClient(it, next)
    const { code, present } = await caller.connect(id, fieldsOf(id, kind))
    if (code === 0x88) return reconnect({ id, kind, old: caller })
    expect([code, present]).toEqual([0, kind !== 'clean with a will'])
    waitedMs[kind] = Math.max(waitedMs[kind], world.elapsedMs - startMs)
    expect((await caller.publish(`${id}/status`, `${id} online`, { retain: true })).code).toBe(0)
  }
  await world.resolve(Promise.all(clients.map(reconnect)))
  return waitedMs
}

/** Each will was published once, before the "online" of the new connection, and "online" is what is retained. */
async function expectWillsOnce({ it, next, watcher, clients }: Scene): Promise<void> {
  await it.world.run(LEASE_MS + 2_000)
  for (const { id, kind } of clients) {
    const expected = kind === 'persistent' ? [`${id} online`] : [`${id} offline`, `${id} online`]
    expect(watcher.got.filter((payload) => payload.startsWith(`${id} `))).toEqual(expected)
  }
  const late = await connected(it, next, { id: 'late', filters: ['+/status'] })
  await it.world.run(1_000)
  expect(late.got.toSorted()).toEqual(clients.map(({ id }) => `${id} online`))
}

test.each(fewerInCi([1, 2]))(
  'after kill -9 clean sessions wait under 2 s and persistent ones under 5 s, seed %i',
  async (seed) => {
    const scene = await setUp(seed)
    scene.it.kill(scene.failing)
    const waitedMs = await reconnectAll(scene)
    expect(waitedMs['clean with a will']).toBeLessThan(2_000)
    expect(Math.max(...Object.values(waitedMs))).toBeLessThan(5_000)
    await expectWillsOnce(scene)
  },
)

const SILENT_FAILURES: Record<string, [fail: (scene: Scene) => void, heal: (scene: Scene) => void]> = {
  'is cut off': [({ it, failing }) => it.isolate(failing), ({ it }) => it.heal()],
  'is paused': [({ failing }) => failing.process.pause(), ({ failing }) => failing.process.resume()],
}

/** After 15 s without writes, the ranges are quiesced and their leases are renewed in bulk. */
const CASES = Object.entries(SILENT_FAILURES).flatMap(([name, steps]) =>
  [0, 15_000].map((ms) => [name, ms, steps] as const),
)

describe.each(fewerInCi(CASES))('a node that %s after %i ms without writes', (_name, idleMs, [fail, heal]) => {
  test('gives up its sessions before its lease ends, and never acts on them again', async () => {
    const scene = await setUp(4, idleMs)
    const { it, next, failing, clients } = scene
    const local = await connected(it, failing, { id: 'local' })
    fail(scene)
    // One election by timeout, then the silence that the new leader must wait for.
    expect(Math.max(...Object.values(await reconnectAll(scene)))).toBeLessThan(8_000)
    for (const { id, old } of clients) {
      local.send({ cmd: 'publish', topic: `${id}/in`, payload: 'stale', qos: 0, retain: false, dup: false })
      old.send({ cmd: 'publish', topic: `${id}/status`, payload: `${id} stale`, qos: 0, retain: true, dup: false })
    }
    await it.world.run(200)
    heal(scene)
    await expectWillsOnce({ ...scene, next })
    expect(clients.map(({ old }) => [old.closed, old.got])).toEqual(clients.map(() => [true, []]))
  })

  test('for 4 s keeps its connections if no client moves, and delivers what was buffered', async () => {
    const scene = await setUp(5, idleMs)
    const { it, failing, watcher, clients } = scene
    const local = await connected(it, failing, { id: 'local' })
    fail(scene)
    await it.world.run(3_500)
    const clean = clients.filter(({ kind }) => kind === 'clean with a will')
    for (const { id } of clean) {
      local.send({ cmd: 'publish', topic: `${id}/in`, payload: 'buffered', qos: 0, retain: false, dup: false })
    }
    await it.world.run(500)
    heal(scene)
    await it.world.run(LEASE_MS + 2_000)
    expect(clients.filter(({ old }) => old.closed)).toEqual([])
    expect(clean.map(({ old }) => old.got)).toEqual(clean.map(() => ['buffered']))
    expect(watcher.got).toEqual([])
  })

  test('for 1.5 s keeps its other connections although a client moves', async () => {
    const scene = await setUp(6, idleMs)
    const { it, watcher, clients } = scene
    fail(scene)
    const moving = clients.filter(({ kind }) => kind === 'persistent')
    it.world.clock.after(1_500, () => heal(scene))
    await reconnectAll({ ...scene, clients: moving })
    await it.world.run(LEASE_MS + 2_000)
    expect(clients.filter(({ old }) => old.closed)).toEqual(moving)
    expect(watcher.got.filter((payload) => payload.endsWith('offline'))).toEqual([])
  })
})
