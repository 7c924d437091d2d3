/** The work that a clean session's subscriptions cost a cluster, and the guarantee that deferring their writes must keep. */
import { beforeAll, describe, expect, test } from 'vitest'
import type { TenantId } from '../../../src/domain/ids.ts'
import { THRESHOLD_DEFAULTS } from '../../../src/domain/thresholds.ts'
import { slowedBy } from './budget.ts'
import type { Machine } from './node.ts'
import { ScaleCounts } from './scale-counts.ts'
import { connected, PERSISTENT_SESSION, ScriptedClient, TENANT } from './scripted-client.ts'
import { settle } from './settled-cluster.ts'
import { BrokerWorld } from './world.ts'

describe('on three nodes', () => {
  let it: BrokerWorld
  let counts: ScaleCounts

  beforeAll(async () => {
    it = await settle(new BrokerWorld({ seed: 1, nodes: 3, costs: slowedBy(0) }))
    counts = new ScaleCounts(it)
  })

  /** Counts the work of all nodes during `act` and the following `thenMs`. */
  async function costOf(act: () => Promise<unknown>, thenMs: number) {
    const total = (work: 'batch' | 'key') => it.up.reduce((sum, { budget }) => sum + budget!.units[work], 0)
    const [work, batches, keys] = [counts.begin(), total('batch'), total('key')]
    await it.world.resolve(act())
    await it.world.run(thenMs)
    return { ...work(), batches: total('batch') - batches, keys: total('key') - keys }
  }

  test.each([0, 1, 2])('a SUBSCRIBE at node %i costs one entry, and each node one write', async (index) => {
    const machine = it.machines[index]!
    const client = await connected(it, machine, { id: `lone-${index}` })
    const costs: Awaited<ReturnType<typeof costOf>>[] = []
    for (let i = 0; i < 20; i++) costs.push(await costOf(() => client.subscribe(`lone/${i}/#`), 50))
    // The lowest count is the one without periodic work.
    const least = (name: keyof (typeof costs)[number]) => Math.min(...costs.map((cost) => cost[name]))
    const leads = (service: 'dist' | 'retain') => machine.node!.ranges.led(service).length > 0
    expect([least('entries'), least('syncs'), least('batches')]).toEqual([1, 3, 3])
    expect(least('frames')).toBeLessThanOrEqual((leads('dist') ? 8 : 10) + (leads('retain') ? 8 : 6))
  })

  test('a sole subscriber that repeats its filter writes nothing, and gets its new QoS', async () => {
    const client = await connected(it, it.machines[0]!, { id: 'repeater' })
    await costOf(() => client.subscribe('again', 0), 50)
    const entries: number[] = []
    for (let i = 0; i < 5; i++) entries.push((await costOf(() => client.subscribe('again', 1), 50)).entries)
    expect(Math.min(...entries)).toBe(0)
    const received = new Promise((resolve) => (client.onPublish = resolve))
    void (await connected(it, it.machines[1]!, { id: 'sender' })).publish('again', 'hello')
    expect(await it.world.resolve(received)).toMatchObject({ qos: 1 })
  })

  test('a client that subscribes for each call finds its route, which is removed after the last one', async () => {
    const caller = await connected(it, it.machines[0]!, { id: 'caller' })
    const server = await connected(it, it.machines[1]!, { id: 'server' })
    const { dist } = it.machines[1]!.node!.dataPlane.parts
    const entries: number[] = []
    for (let i = 0; i < 5; i++) {
      const call = async () => {
        await caller.subscribe('call/reply')
        await server.publish('call/reply', `${i}`)
        await caller.unsubscribe('call/reply')
        await server.publish('call/reply', 'late')
      }
      entries.push((await costOf(call, 50)).entries)
    }
    expect([Math.min(...entries), caller.got]).toEqual([0, ['0', '1', '2', '3', '4']])
    expect(dist.match(TENANT as TenantId, 'call/reply').nodes).toHaveLength(1)
    await it.world.run(2 * THRESHOLD_DEFAULTS.keptRouteMs + 500)
    expect(dist.match(TENANT as TenantId, 'call/reply').nodes).toEqual([])
  })

  test('apps that subscribe to five filters and leave share entries, and few of their routes are stored', async () => {
    const apps = 100
    let started = 0
    const visit = async () => {
      while (started < apps) {
        const app = started++
        const client = new ScriptedClient(it, it.machines[app % 3]!)
        await client.connect(`app-${app}`)
        for (let i = 0; i < 5; i++) expect((await client.subscribe(`app/${app}/${i}/#`)).code).toBe(1)
        client.leave('disconnect')
      }
    }
    const cost = await costOf(() => Promise.all(Array.from({ length: 20 }, visit)), 1_100)
    expect(cost.entries / apps).toBeLessThan(1.2)
    expect(cost.frames / apps).toBeLessThan(38)
    expect(cost.keys / apps).toBeLessThan(40)
  })

  const gateways = (['clean', 'persistent'] as const).flatMap((session) =>
    ([0, 1] as const).map((qos) => ({ session, qos })),
  )
  test.each(gateways)(
    'a $session gateway at QoS $qos may alternate SUBSCRIBE and PUBLISH for 400 entities at little cost',
    async ({ session, qos }) => {
      const announce = async (order: 'sorted' | 'alternating') => {
        const id = `gateway-${session}-${qos}-${order}`
        const gateway = await connected(it, it.machines[1]!, {
          id,
          ...(session === 'persistent' && PERSISTENT_SESSION),
        })
        const hub = await connected(it, it.machines[2]!, { id: `hub-${id}`, filters: [`${id}/+/config`] })
        const entities = Array.from({ length: 400 }, (_, i) => `${id}/${i}`)
        const subscribe = (entity: string) => () => gateway.subscribe(`${entity}/set`, qos)
        const publish = (entity: string) => () => {
          const packet = { topic: `${entity}/config`, payload: entity, retain: false, dup: false }
          if (qos === 0) return gateway.send({ cmd: 'publish', qos, ...packet })
          return gateway.publish(packet.topic, entity)
        }
        const steps =
          order === 'sorted'
            ? [...entities.map(subscribe), ...entities.map(publish)]
            : entities.flatMap((entity) => [subscribe(entity), publish(entity)])
        const announced = new Promise((resolve) => {
          hub.onPublish = ({ payload }) => String(payload) === entities.at(-1) && resolve(null)
        })
        const { entries } = await costOf(() => Promise.all([...steps.map((step) => step()), announced]), 200)
        expect(hub.got).toEqual(entities)
        return entries
      }
      const sorted = await announce('sorted')
      expect(await announce('alternating')).toBeLessThanOrEqual(3 * sorted)
    },
  )
})

test('a publish waits for the SUBSCRIBE of its response topic, but not for an UNSUBSCRIBE of another topic', async () => {
  const it = await settle(new BrokerWorld({ seed: 1, nodes: 3, costs: slowedBy(0) }))
  const [own, other] = it.machines as [Machine, Machine]
  const client = await connected(it, own, { id: 'client', filters: ['old'], ...PERSISTENT_SESSION })
  const server = await connected(it, other, { id: 'server', filters: ['request'] })
  const reader = await connected(it, own, { id: 'reader', filters: ['reading'] })
  const publish = (from: ScriptedClient, topic: string) =>
    from.send({ cmd: 'publish', topic, payload: topic, qos: 0, retain: false, dup: false })
  server.onPublish = () => publish(server, 'response')
  void client.subscribe('response')
  publish(client, 'request')
  await it.world.run(500)
  expect(client.got).toEqual(['response'])

  other.process.pause()
  let isUnsubscribed = false
  void client.unsubscribe('old').then(() => (isUnsubscribed = true))
  publish(client, 'reading')
  await it.world.run(100)
  expect([reader.got, isUnsubscribed]).toEqual([['reading'], false])
})

test("a crash with deferred routes keeps a persistent session's route, and leaves none of a clean one", async () => {
  const it = new BrokerWorld({ seed: 1, nodes: 1 })
  const machine = it.machines[0]!
  it.start(machine)
  await it.untilReady()
  await connected(it, machine, { id: 'app', filters: ['a', 'b'] })
  await connected(it, machine, { id: 'device', filters: ['c'], ...PERSISTENT_SESSION })
  await connected(it, machine, { id: 'later-app', filters: ['d', 'e'] })
  it.kill(machine)
  it.start(machine)
  await it.untilReady()
  const publisher = await connected(it, machine, { id: 'publisher' })
  await it.world.resolve(publisher.publish('c', 'queued'))
  const device = await connected(it, machine, { id: 'device', ...PERSISTENT_SESSION })
  await it.world.run(21_000)
  expect(device.got).toEqual(['queued'])
  expect(machine.node!.dataPlane.parts.dist.stats().routes).toBe(1)
})
