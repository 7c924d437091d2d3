import { expect, test, vi } from 'vitest'
import { BrokerError } from '../../../src/base/errors.ts'
import { Qos2Inbound } from '../../../src/mqtt/inbound/qos2-inbound.ts'
import { connected, PERSISTENT_SESSION, ScriptedClient } from './scripted-client.ts'
import { BrokerWorld } from './world.ts'

/** A persistent publisher on n1 whose first message was refused, and a persistent subscriber on n2. */
async function afterRefusal(qos: 1 | 2, { received }: { received: boolean }) {
  const it = new BrokerWorld({ seed: 1, nodes: 3 })
  const { world, machines } = it
  for (const machine of machines) it.start(machine)
  await it.untilReady()
  await world.run(10_000)
  const subscriber = await connected(it, machines[1]!, { id: 's', ...PERSISTENT_SESSION })
  await world.resolve(subscriber.subscribe('t', 2))
  const publisher = await connected(it, machines[0]!, { id: 'p', ...PERSISTENT_SESSION })
  vi.spyOn(machines[0]!.node!.dataPlane.parts.inbox, 'insert').mockImplementationOnce((_tenant, _insert, done) => {
    done(new BrokerError('NO_QUORUM', 'No quorum'), null)
  })
  if (!received) publisher.line.stop()
  const first = publisher.publish('t', 'first', { qos })
  await world.run(3_000)
  /** Reconnects to n3, and retransmits these payloads under the packet ids 1, 2 and so on. Returns the reason codes. */
  const retransmit = async (...payloads: string[]) => {
    publisher.line.cut()
    const next = new ScriptedClient(it, machines[2]!)
    expect(await world.resolve(next.connect('p', PERSISTENT_SESSION))).toMatchObject({ code: 0, present: true })
    const answers = await world.resolve(
      Promise.all(payloads.map((each) => next.publish('t', each, { qos, dup: true }))),
    )
    await world.run(1_000)
    next.line.cut()
    return answers.map(({ code }) => code)
  }
  return { world, subscriber, publisher, first, retransmit }
}

test.each([1, 2] as const)('QoS %i: a refusal is final once a later message has passed it', async (qos) => {
  const { world, subscriber, publisher, retransmit } = await afterRefusal(qos, { received: false })
  void publisher.publish('t', 'second', { qos })
  await world.runUntil(() => subscriber.got.length > 0, 5_000)
  expect(await retransmit('first')).toEqual([0x83])
  // The client may miss the second refusal too.
  expect(await retransmit('first')).toEqual([0x83])
  expect(subscriber.got).toEqual(['second'])
})

test.each([1, 2] as const)('QoS %i: a refused message that nothing has passed is accepted again', async (qos) => {
  const { subscriber, retransmit } = await afterRefusal(qos, { received: false })
  expect(await retransmit('first', 'second')).toEqual([0, 0])
  expect(subscriber.got).toEqual(['first', 'second'])
})

test.each([1, 2] as const)('QoS %i: a client that reuses a refused packet id is not refused for it', async (qos) => {
  const { world, subscriber, publisher, first, retransmit } = await afterRefusal(qos, { received: true })
  expect((await world.resolve(first)).code).toBe(0x83)
  expect((await world.resolve(publisher.publish('t', 'second', { qos }))).code).toBe(0)
  publisher.line.stop()
  void publisher.publish('t', 'third', { qos, messageId: 1 })
  await world.runUntil(() => subscriber.got.length === 2, 5_000)
  expect(await retransmit('third')).toEqual([0])
  expect(subscriber.got).toEqual(qos === 1 ? ['second', 'third', 'third'] : ['second', 'third'])
})

test('a refused QoS 2 retransmission frees its packet id for the next message', async () => {
  const it = new BrokerWorld({ seed: 1, nodes: 1 })
  const { world } = it
  const [machine] = it.machines
  it.start(machine!)
  await it.untilReady()
  const subscriber = await connected(it, machine!, { id: 's', ...PERSISTENT_SESSION })
  await world.resolve(subscriber.subscribe('t', 2))
  const before = await connected(it, machine!, { id: 'p', ...PERSISTENT_SESSION })
  before.line.stop()
  void before.publish('t', 'first', { qos: 2 })
  await world.runUntil(() => subscriber.got.length === 1, 5_000)
  // As after a crash, the session does not learn that the publish was routed.
  const storeRouted = vi.spyOn(Qos2Inbound.prototype, 'storeRouted').mockReturnValue(null)
  before.line.cut()

  const after = await connected(it, machine!, { id: 'p', ...PERSISTENT_SESSION })
  storeRouted.mockRestore()
  const { dist } = machine!.node!.dataPlane.parts
  const hasMatchLease = vi.spyOn(dist, 'hasMatchLease').mockReturnValue(false)
  vi.spyOn(dist, 'awaitMatchLease').mockImplementationOnce((_tenant, _bytes, done) => {
    done(new BrokerError('NO_QUORUM', 'No match lease'))
  })
  expect((await world.resolve(after.publish('t', 'first', { qos: 2, dup: true }))).code).toBe(0x83)
  hasMatchLease.mockRestore()
  expect((await world.resolve(after.publish('t', 'second', { qos: 2, messageId: 1 }))).code).toBe(0)
  await world.run(2_000)
  expect(subscriber.got).toEqual(['first', 'second'])
})
