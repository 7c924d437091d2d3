/** A slow node costs no more than a dead one. All times are simulated. */
import { expect, test } from 'vitest'
import { DEFAULT_TENANT } from '../../../src/domain/ids.ts'
import { type Message, NO_BYTES, NO_EXPIRY } from '../../../src/domain/message.ts'
import { fewerInCi } from '../../suite/long.ts'
import { slowedBy } from './budget.ts'
import type { Machine } from './node.ts'
import { SLOW_NODES } from './plan.ts'
import { type Outcome, run } from './run.ts'
import { type Answer, connected, PERSISTENT_SESSION, ScriptedClient } from './scripted-client.ts'
import { settle } from './settled-cluster.ts'
import { SLOWNESS } from './slowness.ts'
import { setRule, until } from './spread-cluster.ts'
import { BrokerWorld } from './world.ts'

const REACTION_MS = 25_000
const NOTICE_MS = 5_000
const MEDIAN_MS_MAX = 60
/** Work costs this many times its real CPU time, so that a few messages per second need more than a tenth of a core. */
const SLOWDOWN = 25
const PUBLISH_EVERY_MS = 100

/** A cluster with a steady load of persistent messages, and one clean subscriber on the leader of `inbox`. */
class Scene {
  readonly it: BrokerWorld
  readonly victim: Machine
  readonly others: Machine[]
  resident!: ScriptedClient
  backEnd!: ScriptedClient
  publisher!: ScriptedClient
  readonly #published: Promise<Answer>[] = []
  #isLoaded = true
  #visits = 0

  static async start(nodes = 3, prepare: (it: BrokerWorld) => void = () => {}): Promise<Scene> {
    const it = new BrokerWorld({ seed: 1, nodes, costs: slowedBy(0) })
    it.wires.delayMs = 0.5
    prepare(it)
    const scene = new Scene(await settle(it))
    await scene.#begin()
    return scene
  }

  private constructor(it: BrokerWorld) {
    this.it = it
    this.victim = it.machines.find(({ node }) => node!.ranges.led('inbox').length > 0)!
    this.others = it.machines.filter((machine) => machine !== this.victim)
  }

  async #begin(): Promise<void> {
    const { it, victim, others } = this
    this.resident = await connected(it, victim, { id: 'resident', filters: ['live'] })
    this.backEnd = await connected(it, others[0]!, { id: 'back-end', filters: ['data'], ...PERSISTENT_SESSION })
    this.publisher = await connected(it, others[1]!, { id: 'publisher' })
    const offline = await connected(it, others[0]!, { id: 'offline', filters: ['stored'], ...PERSISTENT_SESSION })
    offline.leave('disconnect')
    // A node is not judged while it starts.
    await it.world.run(10_000)
    for (const { budget } of it.machines) budget!.costs.slowdown = SLOWDOWN
    const publish = (): void => {
      if (!this.#isLoaded) return
      for (let i = 0; i < 4; i++) this.#published.push(this.publisher.publish('data', String(this.#published.length)))
      it.world.clock.after(PUBLISH_EVERY_MS, publish)
    }
    publish()
  }

  /** Returns the slow nodes that a healthy node lists. */
  slowNodes(on = this.others.at(-1)!): string[] {
    return on.node!.ranges.slowNodes.list().map(({ name, cause, stage }) => `${name} ${cause} ${stage}`)
  }

  /** Returns the kinds of request whose median on `machines` is too long. Every request must succeed. */
  async slowRequests(machines = this.others): Promise<string[]> {
    const timesMs: Record<string, number[]> = {}
    for (let i = 0; i < 9; i++) {
      const id = `visitor${this.#visits++}`
      const client = new ScriptedClient(this.it, machines[i % machines.length]!)
      const requests = {
        connect: () => client.connect(id, PERSISTENT_SESSION),
        subscribe: () => client.subscribe(id),
        stored: () => client.publish('stored', 'x'),
        retained: () => client.publish(`state/${id}`, 'x', { retain: true }),
        live: () => client.publish('live', 'x'),
      }
      for (const [name, request] of Object.entries(requests)) {
        const { code, tookMs } = await this.it.world.resolve(request())
        expect(code, name).toBeLessThan(0x80)
        timesMs[name] = [...(timesMs[name] ?? []), tookMs]
      }
      client.leave('disconnect')
    }
    // One in three client ids is registered at the slow node, so the second slowest request counts for a CONNECT.
    const rated = (name: string, all: number[]): number => all.toSorted((a, b) => b - a)[name === 'connect' ? 1 : 4]!
    return Object.entries(timesMs).flatMap(([name, all]) => (rated(name, all) > MEDIAN_MS_MAX ? name : []))
  }

  /** Ends the load. The clients of the healthy nodes must have stayed connected and received every acknowledged message. */
  async expectNoLoss(): Promise<void> {
    this.#isLoaded = false
    const answers = await this.it.world.resolve(Promise.all(this.#published))
    const acknowledged = answers.flatMap(({ code }, index) => (code === 0 ? String(index) : []))
    expect(acknowledged.length).toBeGreaterThan(0.7 * answers.length)
    expect([this.backEnd.closed, this.publisher.closed]).toEqual([false, false])
    await until(this.it, () => new Set(this.backEnd.got).size >= acknowledged.length)
    const got = new Set(this.backEnd.got)
    expect(acknowledged.filter((payload) => !got.has(payload))).toEqual([])
  }

  /** Runs for `ms`, and fails if a node is demoted or a client is disconnected meanwhile. */
  async expectNoDemotion(ms: number): Promise<void> {
    await this.it.world.run(ms)
    expect(this.it.counts['Slow node: transferring its leaderships']).toBeUndefined()
    expect(this.it.machines.flatMap((machine) => this.slowNodes(machine))).toEqual([])
    expect(this.resident.closed).toBe(false)
  }
}

const healthOf = ({ node }: Machine) => node!.dataPlane.health()
const leadsAny = ({ node }: Machine): boolean => node!.ranges.store.ranges().some(({ leads }) => leads)

test.each(
  fewerInCi([
    ['150 ms of delay', 3, 'network'],
    ['15 % packet loss', 3, 'network'],
    ['150 ms of delay', 6, 'network'],
  ] as const),
)('%s on one of %i nodes stops mattering to the others', async (slowness, nodes, cause) => {
  const scene = await Scene.start(nodes)
  const { it, victim, others } = scene
  SLOWNESS[slowness](it, victim)
  await it.world.run(REACTION_MS + NOTICE_MS)
  expect(scene.slowNodes()).toEqual([`${victim.name} ${cause} withdrawn`])
  expect(await scene.slowRequests()).toEqual([])
  expect(leadsAny(victim)).toBe(false)
  expect(others.map(healthOf)).toEqual(others.map(() => ({ ready: true, degraded: false, reasons: [] })))
  expect(healthOf(victim)).toMatchObject({
    ready: false,
    reasons: [{ part: 'slow', message: expect.stringContaining(`${victim.name} is slow (${cause}): it`) }],
  })
  expect(others[0]!.node!.ranges.readiness.tolerance().nodeFailures).toBe(1)
  expect(scene.resident.closed).toBe(true)
  expect(victim.node!.mqtt.isListening).toBe(false)
  await scene.expectNoLoss()
})

test('a withdrawn node refuses publishes that others would have to wait for, and returns by itself', async () => {
  const scene = await Scene.start()
  const { it, victim, others } = scene
  await scene.expectNoDemotion(1_000)
  await scene.expectNoLoss()
  const repair = SLOWNESS['150 ms of delay'](it, victim)
  expect(await scene.slowRequests()).toEqual(expect.arrayContaining(['connect', 'subscribe', 'retained', 'live']))
  await until(it, () => scene.slowNodes().join() === `${victim.name} network withdrawn`)
  await it.world.run(2_000)
  const { matchLeases } = victim.node!.ranges
  const hasLease = (): boolean => matchLeases.spans().every(({ untilMs }) => untilMs > matchLeases.now())
  const { router, hlc } = victim.node!.dataPlane.parts
  const messageOf = (fields: Partial<Message>): Message => {
    const plain = { qos: 0, retain: false, properties: NO_BYTES, expirySeconds: NO_EXPIRY, publisher: '' } as const
    return { topic: 'state', payload: Buffer.from('x'), timestamp: hlc.next(it.world.clock.now()), ...plain, ...fields }
  }
  const outcomeOf = (call: Promise<unknown>) =>
    it.world.resolve(
      call.then(
        () => 'ok',
        ({ code }) => code as string,
      ),
    )
  const publish = (fields: Partial<Message>) => outcomeOf(router.publish('api', DEFAULT_TENANT, messageOf(fields)))
  expect([await publish({ retain: true }), await publish({ qos: 1 })]).toEqual(['UNAVAILABLE', 'UNAVAILABLE'])
  expect(await outcomeOf(router.retain(DEFAULT_TENANT, messageOf({ retain: true })))).toBe('UNAVAILABLE')
  expect(await publish({})).toBe('ok')
  await it.world.run(600)
  expect(hasLease()).toBe(false)
  matchLeases.want()
  await it.world.run(600)
  expect(hasLease()).toBe(true)
  await it.world.run(1_500)
  expect(hasLease()).toBe(false)

  repair()
  await it.world.run(25_000)
  expect(healthOf(victim).ready).toBe(false)
  await until(it, () => healthOf(victim).ready && leadsAny(victim), 20_000)
  expect([healthOf(victim).degraded, hasLease(), scene.slowNodes()]).toEqual([false, true, []])
  expect(await publish({ qos: 1, retain: true })).toBe('ok')
  const subscriber = await connected(it, others[0]!, { id: 'subscriber', filters: ['back'] })
  await it.world.resolve((await connected(it, victim, { id: 'returned' })).publish('back', 'again'))
  await it.world.run(100)
  expect(subscriber.got).toEqual(['again'])
})

test.each([
  ['a quota of a tenth of a core', SLOWDOWN],
  ['2 % of a shared core', 8],
] as const)(
  'a leader with %s is named and loses its leaders, and the others are served',
  { tags: 'long' },
  async (slowness, slowdown) => {
    const scene = await Scene.start()
    for (const { budget } of scene.it.machines) budget!.costs.slowdown = slowdown
    SLOWNESS[slowness](scene.it, scene.victim)
    await scene.it.world.run(REACTION_MS)
    expect(scene.slowNodes()).toEqual([expect.stringMatching(`^${scene.victim.name} cpu `)])
    expect(leadsAny(scene.victim)).toBe(false)
    expect(await scene.slowRequests()).toEqual([])
    await scene.expectNoLoss()
  },
)

test('a node with slow syncs loses its leaders and gets none back, but keeps its clients', {
  tags: 'long',
}, async () => {
  const scene = await Scene.start()
  const { it, victim } = scene
  SLOWNESS['syncs of 300 ms'](it, victim)
  await it.world.run(REACTION_MS)
  expect(scene.slowNodes()).toEqual([`${victim.name} disk demoted`])
  expect([leadsAny(victim), scene.resident.closed]).toEqual([false, false])
  expect(healthOf(victim)).toMatchObject({ ready: true, degraded: true })
  expect(await scene.slowRequests()).toEqual([])
  await scene.expectNoLoss()
})

test('when one link is cut, the third node leads, and both ends stay ready and serve', async () => {
  const scene = await Scene.start()
  const { it, victim, others } = scene
  const ends = [victim, others[0]!].sort((a, b) => a.index - b.index) as [Machine, Machine]
  it.cut(ends[0], ends[1])
  it.cut(ends[1], ends[0])
  await it.world.run(REACTION_MS)
  expect(scene.slowNodes()).toEqual(ends.map(({ name }) => `${name} link demoted`))
  expect(ends.map(leadsAny)).toEqual([false, false])
  expect(ends.map(healthOf)).toMatchObject(ends.map(() => ({ ready: true, degraded: true })))
  expect(await scene.slowRequests(ends)).toEqual([])
  await scene.expectNoLoss()
  it.heal()
  await until(it, () => scene.slowNodes().length === 0 && ends.every(leadsAny))
})

test('a withdrawn node serves again when another node dies', { tags: 'long' }, async () => {
  const scene = await Scene.start()
  const { it, victim, others } = scene
  await scene.expectNoDemotion(1_000)
  await scene.expectNoLoss()
  SLOWNESS['150 ms of delay'](it, victim)
  await until(it, () => scene.slowNodes().join() === `${victim.name} network withdrawn`)
  it.kill(others[0]!)
  await until(it, () => healthOf(victim).ready, 20_000)
  await connected(it, victim, { id: 'needed', filters: ['a'], ...PERSISTENT_SESSION })
})

test('turning the balancer off ends a demotion, and prevents the next', { tags: 'long' }, async () => {
  const scene = await Scene.start()
  const { it, victim } = scene
  await scene.expectNoDemotion(1_000)
  await scene.expectNoLoss()
  SLOWNESS['150 ms of delay'](it, victim)
  await until(it, () => scene.slowNodes().join() === `${victim.name} network withdrawn`)
  await setRule(it, 'enabled.slow-nodes', 'off')
  await until(it, () => healthOf(victim).ready, 6_000)
  const client = await connected(it, victim, { id: 'stays' })
  await it.world.run(REACTION_MS)
  expect([client.closed, scene.slowNodes()]).toEqual([false, []])
})

test('a node with demoteWhenSlow off is not demoted', { tags: 'long' }, async () => {
  const scene = await Scene.start(3, ({ machines }) => {
    for (const machine of machines) machine.demoteWhenSlow = false
  })
  SLOWNESS['150 ms of delay'](scene.it, scene.victim)
  await scene.expectNoDemotion(REACTION_MS)
})

test.each<[string, (scene: Scene) => void]>([
  [
    'equal distance',
    ({ it }) => {
      it.wires.delayMs = 150
    },
  ],
  [
    'equal quotas',
    ({ it }) => {
      for (const machine of it.machines) SLOWNESS['a quota of a tenth of a core'](it, machine)
    },
  ],
  [
    'equally slow disks',
    ({ it }) => {
      for (const machine of it.machines) SLOWNESS['syncs of 300 ms'](it, machine)
    },
  ],
  [
    'one node that is saturated by its own work',
    ({ it, victim: { process } }) => {
      const work = (): void => {
        process.loop!.spend(60 + it.world.random.below(200))
        process.clock().after(0, work)
      }
      process.clock().after(0, work)
    },
  ],
])('%s demotes no node', { tags: 'long' }, async (_name, change) => {
  const scene = await Scene.start()
  change(scene)
  await scene.expectNoDemotion(REACTION_MS)
})

test('the guarantees hold while nodes are demoted, evicted and brought back', { tags: 'long' }, async () => {
  // The seed chooses the kind of slowness, and a slow disk or a lightly loaded quota evicts no client.
  const plan = { ...SLOW_NODES, nodes: 3, durationMs: 25_000, meanMs: { 'slow node': 500 } }
  const isEvicted = ({ counts }: Outcome): boolean =>
    counts['Slow node: moving its clients to other nodes'] !== undefined
  let outcome = await run(1, plan)
  for (let seed = 2; seed <= 10 && !isEvicted(outcome); seed++) outcome = await run(seed, plan)
  const { counts } = outcome
  expect(isEvicted(outcome)).toBe(true)
  expect(counts['Slow node is back in service']).toBeGreaterThan(0)
  expect(counts['published 1 accepted']).toBeGreaterThan(10)
})
