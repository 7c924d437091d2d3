import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { BrokerError } from '../../../src/base/errors.ts'
import { ALL_GATES } from '../../../src/cluster/feature-gates.ts'
import { Router } from '../../../src/mqtt/routing/router.ts'
import { fewerInCi } from '../../suite/long.ts'
import type { Machine } from './node.ts'
import { connected, PERSISTENT_SESSION, ScriptedClient } from './scripted-client.ts'
import { BrokerWorld } from './world.ts'

async function cluster(gates = ALL_GATES, nodes = 3) {
  onTestFinished(() => void vi.restoreAllMocks())
  const it = new BrokerWorld({ seed: 1, nodes, gates })
  for (const machine of it.machines) it.start(machine)
  await it.untilReady()
  await it.world.run(10_000)
  const subscriber = async (machine: Machine, id: string, filter: string, qos: 0 | 1 | 2, fields = {}) => {
    const client = await connected(it, machine, { id, ...fields })
    expect((await it.world.resolve(client.subscribe(filter, qos))).code).toBe(qos)
    return client
  }
  /** Subscribes one receiver of each kind that has no queue. The result lists what each has received. */
  const receivers = async (here: Machine, there: Machine) => {
    const kinds = {
      clean: [await subscriber(here, 'clean', 't', 2)],
      'clean at QoS 0': [await subscriber(there, 'zero', 't', 0)],
      'persistent at QoS 0': [await subscriber(here, 'stored', 't', 0, PERSISTENT_SESSION)],
      group: [await subscriber(here, 'a', '$share/g/t', 2), await subscriber(there, 'b', '$share/g/t', 2)],
      'ordered group': [await subscriber(here, 'c', '$oshare/o/t', 0), await subscriber(there, 'd', '$oshare/o/t', 0)],
      'group with a queue': [
        await subscriber(here, 'e', '$share/q/t', 2, PERSISTENT_SESSION),
        await subscriber(there, 'f', '$share/q/t', 2),
      ],
    }
    return (payloads: readonly string[]) => {
      for (const [kind, clients] of Object.entries(kinds))
        expect(clients.flatMap(({ got }) => got).sort(), kind).toEqual(payloads.toSorted())
    }
  }
  return { it, world: it.world, machines: it.machines as [Machine, Machine, Machine], subscriber, receivers }
}

const payloads = (count: number) => Array.from({ length: count }, (_, at) => `${at}`)

/** Sends 20 QoS 2 publishes through the first node, which dies after it has numbered all and routed half of them. */
async function retransmitAfterKill({ it, world, machines }: Awaited<ReturnType<typeof cluster>>): Promise<void> {
  const first = await connected(it, machines[0], { id: 'p', ...PERSISTENT_SESSION })
  first.line.stop()
  for (const payload of payloads(10)) void first.publish('t', payload, { qos: 2 })
  await world.run(1_000)
  const pass = vi.spyOn(machines[0].node!.dataPlane.parts.router, 'pass').mockReturnValue(null)
  for (const payload of payloads(20).slice(10)) void first.publish('t', payload, { qos: 2 })
  await world.runUntil(() => pass.mock.calls.length === 10, 5_000)
  it.kill(machines[0])
  await world.run(15_000)
  const next = await connected(it, machines[2], { id: 'p', ...PERSISTENT_SESSION })
  const answers = await world.resolve(
    Promise.all(payloads(20).map((each) => next.publish('t', each, { qos: 2, dup: true }))),
  )
  expect(answers.filter(({ code }) => code !== 0)).toEqual([])
  await world.run(2_000)
}

describe('a receiver without a queue gets once', () => {
  test('what a QoS 2 publisher retransmits after its node was killed', async () => {
    const setup = await cluster()
    const expectEach = await setup.receivers(setup.machines[1], setup.machines[2])
    await retransmitAfterKill(setup)
    expectEach(payloads(20))
  })

  test.each(fewerInCi([0, 2] as const))('a will at QoS %i that is published again', async (qos) => {
    const { it, world, machines, receivers } = await cluster()
    const expectEach = await receivers(machines[1], machines[2])
    const attempts = failAfterRouting('will')
    for (const payload of payloads(8)) {
      const will = { topic: 't', payload: Buffer.from(payload), qos, retain: false }
      ;(await connected(it, machines[0], { id: `w${payload}`, will })).leave('cut')
    }
    await world.runUntil(() => attempts.length >= 16, 60_000)
    await world.run(2_000)
    expectEach(payloads(8))
  })

  test('a delayed message that the next leader repeats', async () => {
    const { it, world, machines, receivers } = await cluster()
    const starter = await connected(it, machines[0], { id: 'starter' })
    await world.resolve(starter.publish('$delayed/1/other', 'creates the range'))
    await world.run(5_000)
    const leader = machines.find(({ node }) => node!.ranges.led('delayed').length > 0)!
    const [here, there] = machines.filter((machine) => machine !== leader) as [Machine, Machine]
    const expectEach = await receivers(here, there)
    const { router } = leader.node!.dataPlane.parts
    const publish = router.publish.bind(router)
    let routed = 0
    vi.spyOn(router, 'publish').mockImplementation(async (...call) => {
      const matched = await publish(...call)
      if (call[0] !== 'delayed') return matched
      routed++
      return new Promise(() => {})
    })
    const publisher = await connected(it, here, { id: 'p' })
    await world.resolve(Promise.all(payloads(12).map((each) => publisher.publish('$delayed/1/t', each))))
    await world.runUntil(() => routed > 0, 5_000)
    await world.run(500)
    it.kill(leader)
    await world.run(20_000)
    expectEach(payloads(12))
  })
})

/** Makes the first attempt of each payload fail after it has been routed. Returns the payloads of all attempts. */
function failAfterRouting(origin: string): string[] {
  const attempts: string[] = []
  const { publish } = Router.prototype
  vi.spyOn(Router.prototype, 'publish').mockImplementation(async function (this: Router, ...call) {
    const matched = await publish.apply(this, call)
    if (call[0] !== origin) return matched
    const payload = String(call[2].payload)
    const isFirst = !attempts.includes(payload)
    attempts.push(payload)
    if (isFirst) throw new BrokerError('NO_QUORUM', 'No quorum')
    return matched
  })
  return attempts
}

test.each([
  ['another payload', 'new', false, ['old', 'new']],
  ['another payload whose first transmission was lost', 'new', true, ['old', 'new']],
  ['the same payload without DUP', 'old', false, ['old']],
])('a QoS 2 publisher restarts before its PUBREL, and reuses the packet id for %s', async (_, payload, dup, got) => {
  const { it, world, machines, subscriber } = await cluster(ALL_GATES, 1)
  const clean = await subscriber(machines[0], 'clean', 't', 2)
  const stored = await subscriber(machines[0], 'stored', 't', 2, PERSISTENT_SESSION)
  const before = await connected(it, machines[0], { id: 'p', ...PERSISTENT_SESSION })
  before.line.stop()
  void before.publish('t', 'old', { qos: 2 })
  await world.run(1_000)
  before.line.cut()
  const after = new ScriptedClient(it, machines[0])
  expect(await world.resolve(after.connect('p', PERSISTENT_SESSION))).toMatchObject({ code: 0, present: true })
  expect((await world.resolve(after.publish('t', payload, { qos: 2, dup }))).code).toBe(0)
  await world.run(1_000)
  expect([clean.got, stored.got]).toEqual([got, got])
})
