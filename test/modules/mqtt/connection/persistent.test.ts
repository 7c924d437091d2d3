import { describe, expect, test } from 'vitest'
import { BrokerError } from '../../../../src/base/errors.ts'
import { silentLogger } from '../../../../src/base/logging.ts'
import type { InboxId, TenantId } from '../../../../src/domain/ids.ts'
import type { FeedEntry, InboxLimits } from '../../../../src/inbox/index.ts'
import { SessionRoutes, StoredSubscriptions } from '../../../../src/mqtt/index.ts'
import { messageOf, subscriptionOf } from '../session/values.ts'
import { Harness } from './harness.ts'

const KEPT = { cleanStart: false, properties: { sessionExpiryInterval: 60 } }

function entryOf(fields: Partial<FeedEntry>): FeedEntry {
  const plain = { dup: false, released: false, retain: false, standing: false, subscriptionIds: [] }
  return { sequence: 1, packetId: 2, qos: 1, message: messageOf(), ...plain, ...fields }
}

describe("a persistent session's subscriptions", () => {
  test('are stored and routed until they are unsubscribed', async () => {
    const harness = await new Harness().start()
    const client = await harness.subscriber('a', 1, { clientId: 'p', ...KEPT })
    expect([...harness.inbox.sessions.get('default/p')!.subscriptions.keys()]).toEqual(['a'])
    expect(harness.dist.match('default' as never, 'a').inboxes).toMatchObject([{ inbox: 'p', qos: 1 }])
    client.send({ type: 'unsubscribe', packetId: 9, filters: ['a', 'b'], properties: {} })
    expect((await client.expect('unsuback')).reasonCodes).toEqual([0, 0x11])
    expect(harness.dist.match('default' as never, 'a').inboxes).toEqual([])
  })

  test('are not undone by a late UNSUBSCRIBE from an earlier connection', async () => {
    const harness = await new Harness().start()
    const before = await harness.subscriber('a', 1, { clientId: 'p', ...KEPT })
    const { dist } = harness
    const { change } = dist
    let goOn = () => {}
    dist.change = async (route) => {
      dist.change = change
      await new Promise<void>((resolve) => {
        goOn = resolve
      })
      return await dist.change(route)
    }
    before.send({ type: 'unsubscribe', packetId: 9, filters: ['a'], properties: {} })
    await harness.settle()
    const client = harness.begin({ clientId: 'p', ...KEPT })
    const subscribed = client.subscribe('a', 1)
    await harness.settle(50)
    goOn()
    await client.expect('connack')
    expect(await subscribed).toBe(1)
    await harness.settle()
    expect(dist.match('default' as TenantId, 'a').inboxes).toMatchObject([{ inbox: 'p', qos: 1 }])
  })

  test('cannot be changed by a connection that has lost the session, which is disconnected', async () => {
    const harness = await new Harness().start()
    const client = await harness.subscriber('a', 1, { clientId: 'p', ...KEPT })
    harness.inbox.unsubscribe = () => Promise.reject(new BrokerError('CONFLICT', 'another connection owns it'))
    client.send({ type: 'unsubscribe', packetId: 9, filters: ['a'], properties: {} })
    expect(await client.expectDisconnect()).toBe(0x8e)
  })

  test('over the quota are refused with 0x97', async () => {
    const harness = await new Harness().start()
    harness.inbox.filtersMax = 1
    const client = await harness.subscriber('a', 1, { clientId: 'p', ...KEPT })
    expect(await client.subscribe('b', 1)).toBe(0x97)
    expect(await client.subscribe('a', 2)).toBe(2)
    expect(harness.dist.match('default' as never, 'b').inboxes).toEqual([])
  })

  test('are kept if a lowered byte limit no longer allows them', async () => {
    const harness = await new Harness().start()
    const before = await harness.subscriber('a'.repeat(60_000), 1, { clientId: 'p', ...KEPT })
    expect(await before.subscribe('b'.repeat(60_000), 1)).toBe(1)
    before.transport.close()
    harness.settings.set(null, { filterBytesPerSessionMax: 65_536 })
    const client = await harness.connect({ clientId: 'p', ...KEPT })
    expect([await client.subscribe('c', 1), await client.subscribe('b'.repeat(60_000), 2)]).toEqual([0x97, 2])
    expect(harness.inbox.sessions.get('default/p')!.subscriptions.size).toBe(2)
  })

  test('obey the byte limit when an operator adds them to an offline session', async () => {
    const harness = await new Harness({ settings: { filterBytesPerSessionMax: 65_536 } }).start()
    const { inbox, settings, dist } = harness
    const client = await harness.subscriber('a'.repeat(60_000), 1, { clientId: 'p', ...KEPT })
    client.transport.close()
    await harness.settle()
    const stored = new StoredSubscriptions({
      auth: { offlinePermissions: () => undefined },
      quotas: harness.quotas,
      memory: harness.table.memory,
      inbox,
      settings,
      routes: new SessionRoutes({ dist, inbox, settings, clock: harness.clock, log: silentLogger }),
    })
    const head = (await inbox.head({ tenant: 'default' as TenantId, inbox: 'p' as InboxId }))!
    const subscribe = (filter: string) =>
      stored.subscribe(head, { ...subscriptionOf(filter, { qos: 1 }), subscriptionId: 0 })
    expect(await subscribe('b'.repeat(6_000))).toBe(0x97)
    expect([await subscribe('c'), await subscribe('a'.repeat(60_000))]).toEqual([1, 1])
  })

  test('are removed and refused if their route cannot be added', async () => {
    const harness = await new Harness().start()
    harness.inbox.joinError = new BrokerError('QUOTA_EXCEEDED', 'no')
    const client = await harness.connect({ clientId: 'p', ...KEPT })
    expect(await client.subscribe('$share/g/a', 1)).toBe(0x97)
    expect([...harness.inbox.sessions.get('default/p')!.subscriptions.keys()]).toEqual([])
    expect(client.closed).toBe(false)
  })

  test('that are marked pending get their route when the session resumes', async () => {
    const harness = await new Harness().start()
    const client = await harness.subscriber('$share/g/a', 1, { clientId: 'p', ...KEPT })
    client.transport.close()
    await harness.settle()
    const { subscriptions } = harness.inbox.sessions.get('default/p')!
    const options = { qos: 1, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
    subscriptions.set('b', { filter: 'b', options, pending: true })
    await harness.connect({ clientId: 'p', ...KEPT })
    await harness.settle()
    expect(harness.dist.match('default' as never, 'b').inboxes).toMatchObject([{ inbox: 'p' }])
    expect(harness.inbox.sinks.has('p g')).toBe(true)
  })

  test('that cannot be resumed close the connection and stay stored', async () => {
    const harness = await new Harness().start()
    const client = await harness.subscriber('$share/g/a', 1, { clientId: 'p', ...KEPT })
    client.transport.close()
    await harness.settle()
    const { subscriptions } = harness.inbox.sessions.get('default/p')!
    subscriptions.set('$share/g/a', { ...subscriptions.get('$share/g/a')!, pending: true })
    harness.inbox.joinError = new BrokerError('NO_QUORUM', 'no')
    const again = await harness.connect({ clientId: 'p', ...KEPT })
    expect(await again.expectDisconnect()).toBe(0x89)
    expect([...subscriptions.keys()]).toEqual(['$share/g/a'])
  })
})

describe('feeds', () => {
  test('have the credit of the client, and end with the connection', async () => {
    const harness = await new Harness().start()
    const properties = { sessionExpiryInterval: 60, receiveMaximum: 7 }
    const client = await harness.subscriber('$share/g/a', 1, { clientId: 'p', properties })
    await harness.subscriber('$share/h/a', 1, { clientId: 'q', ...KEPT })
    expect(harness.inbox.feedOptions.get('p')).toEqual({
      credit: 7,
      bytesMax: 1 << 20,
      memory: expect.objectContaining({ shareBytes: Infinity }),
      isClient: true,
      isWindowStated: true,
    })
    expect(harness.inbox.feedOptions.get('p g')!.credit).toBe(7)
    expect(harness.inbox.feedOptions.get('q')!.credit).toBe(32_766)
    client.transport.close()
    await harness.settle()
    expect(harness.inbox.closed).toEqual(['p', 'p g'])
    harness.inbox.sinks.get('p')!.entries([entryOf({})]) // too late
    expect(client.payloads()).toEqual([])
  })

  test('of a group are closed by UNSUBSCRIBE', async () => {
    const harness = await new Harness().start()
    const client = await harness.subscriber('$share/g/a', 1, { clientId: 'p', ...KEPT })
    client.send({ type: 'unsubscribe', packetId: 9, filters: ['$share/g/a'], properties: {} })
    await client.expect('unsuback')
    expect(harness.inbox.closed).toEqual(['p g'])
    client.transport.close()
    await harness.settle()
    expect(harness.inbox.closed).toEqual(['p g', 'p'])
  })

  test('of a group stay open if the client subscribes again', async () => {
    const harness = await new Harness().start()
    const client = await harness.subscriber('$share/g/a', 1, { clientId: 'p', ...KEPT })
    expect(await client.subscribe('$share/g/a', 2)).toBe(2)
    expect(harness.inbox.closed).toEqual([])
  })

  test('of a group are rejoined if the group has lost the session', async () => {
    const harness = await new Harness().start()
    await harness.subscriber('$share/g/a', 1, { clientId: 'p', ...KEPT })
    const joins: unknown[] = []
    const { joinGroup } = harness.inbox
    harness.inbox.joinGroup = (...args: unknown[]) => {
      joins.push(args[0])
      return joinGroup.call(harness.inbox)
    }
    const { absent } = harness.inbox.feedOptions.get('p g')!
    harness.inbox.sinks.delete('p g')
    absent!()
    await harness.settle()
    expect(joins).toMatchObject([{ group: 'g', filter: 'a' }])
    expect(harness.inbox.sinks.has('p g')).toBe(true)
  })

  test('update the queue limits of a group when settings change and when a member resumes', async () => {
    const harness = await new Harness().start()
    const client = await harness.subscriber('$oshare/g/a', 1, { clientId: 'p', ...KEPT })
    const limits: unknown[] = []
    const { joinGroup } = harness.inbox
    harness.inbox.joinGroup = (...args: unknown[]) => {
      limits.push((args[3] as InboxLimits).messagesMax)
      return joinGroup.call(harness.inbox)
    }
    harness.settings.set(null, { queueMessagesMax: 7, groupSilenceSecondsMax: 9 })
    await harness.run(500)
    expect([limits, harness.inbox.feedOptions.get('p g')!.silenceMs]).toEqual([[7], 9_000])
    client.transport.close()
    harness.settings.set(null, { queueMessagesMax: 8 })
    for (let i = 0; i < 2; i++) await harness.connect({ clientId: 'p', ...KEPT })
    await harness.settle()
    // Each node updates the limits once.
    expect(limits).toEqual([7, 8])
  })

  test('of a group are not opened if UNSUBSCRIBE came before the route was added', async () => {
    const harness = await new Harness().start()
    const client = await harness.connect({ clientId: 'p', ...KEPT })
    let join = () => {}
    const joined = { inbox: 'group' as InboxId, incarnation: 1, created: true }
    harness.inbox.joinGroup = () => new Promise((resolve) => (join = () => resolve(joined)))
    const subscribed = client.subscribe('$share/g/a', 1)
    client.send({ type: 'unsubscribe', packetId: 9, filters: ['$share/g/a'], properties: {} })
    await client.expect('unsuback')
    join()
    expect(await subscribed).toBe(1)
    expect(harness.inbox.sinks.has('p g')).toBe(false)
  })

  test('of a group are left again if the session ends while joining', async () => {
    const harness = await new Harness().start()
    const client = await harness.connect({ clientId: 'p', ...KEPT })
    let join = () => {}
    const joined = { inbox: 'group' as InboxId, incarnation: 1, created: true }
    harness.inbox.joinGroup = () => new Promise((resolve) => (join = () => resolve(joined)))
    const left: unknown[] = []
    harness.inbox.leaveGroup = async (...call: unknown[]) => {
      left.push(call)
      return { ended: null }
    }
    const subscriptions = [
      { filter: '$share/g/a', qos: 1, noLocal: false, retainAsPublished: false, retainHandling: 0 },
    ]
    client.send({ type: 'subscribe', packetId: 1, subscriptions: subscriptions as never, properties: {} })
    await harness.settle()
    client.send({ type: 'disconnect', reasonCode: 0, properties: { sessionExpiryInterval: 0 } })
    await harness.settle()
    harness.inbox.sessions.delete('default/p')
    left.length = 0
    join()
    await harness.settle()
    expect(left).toMatchObject([[{ group: 'g' }, { inbox: 'p' }, 1]])
  })

  test('of all groups open immediately, even with a pending route, to report the packet ids in use', async () => {
    const harness = await new Harness().start()
    const client = await harness.subscriber('$share/g/a', 1, { clientId: 'p', ...KEPT })
    client.transport.close()
    await harness.settle()
    const { subscriptions } = harness.inbox.sessions.get('default/p')!
    subscriptions.set('$share/g/a', { ...subscriptions.get('$share/g/a')!, pending: true })
    harness.inbox.joinGroup = () => new Promise(() => {})
    harness.inbox.sinks.clear()
    await harness.connect({ clientId: 'p', ...KEPT })
    expect([...harness.inbox.sinks.keys()]).toEqual(['p', 'p g'])
  })

  test('deliver entries from the session queue and group queues with distinct packet ids', async () => {
    const harness = await new Harness().start()
    const client = await harness.subscriber('$share/g/a', 1, { clientId: 'p', ...KEPT })
    const { take } = harness.inbox.feedOptions.get('p g')!.packetIds!
    harness.inbox.sinks.get('p')!.entries([entryOf({ packetId: 2 })])
    harness.inbox.sinks.get('p g')!.entries([entryOf({ packetId: take(), qos: 2 }), entryOf({ packetId: 0 })])
    await harness.settle()
    expect(client.lines()).toEqual(['publish 2', 'publish 32768', 'publish 32769'])
  })

  test.each([
    ['taken-over', 0x8e],
    ['removed', 0x98],
    ['expired', 0x98],
    ['closed', 0x8b],
  ] as const)('that are lost (%s) end the connection', async (reason, code) => {
    const harness = await new Harness().start()
    const client = await harness.connect({ clientId: 'p', ...KEPT })
    harness.inbox.sinks.get('p')!.lost(reason)
    expect(await client.expectDisconnect()).toBe(code)
  })
})

describe('QoS 2 of a persistent publisher', () => {
  test('is numbered before it is routed, and released by PUBREL', async () => {
    const harness = await new Harness().start()
    const subscriber = await harness.subscriber('t')
    const client = await harness.connect({ clientId: 'p', ...KEPT })
    harness.inbox.receives.shut()
    client.publish('t', 'x', { qos: 2, packetId: 5 })
    await harness.settle()
    expect([subscriber.payloads(), client.lines()]).toEqual([[], []])
    harness.inbox.receives.open()
    await client.expect('pubrec')
    expect(subscriber.payloads()).toEqual(['x'])
    client.ack('pubrel', 5)
    expect((await client.expect('pubcomp')).reasonCode).toBe(0)
  })

  test.each([
    ['5: the client gets a refusal, which may be lost', 5, ['refuse p']],
    ['3.1.1: the client gets no refusal and retransmits, so the number is kept', 4, []],
  ] as const)('that fails in MQTT %s', async (_what, version, released) => {
    const harness = await new Harness().start()
    await harness.subscriber('t', 2, { clientId: 's', ...KEPT })
    const client = await harness.connect({ clientId: 'p', version, ...KEPT })
    harness.inbox.insertError = new BrokerError('TIMEOUT', 'It may have been stored')
    client.publish('t', 'x', { qos: 2, packetId: 5 })
    await harness.settle()
    expect(harness.inbox.inserted).toHaveLength(1)
    expect(harness.inbox.calls.filter((call) => /^(release|refuse)/.test(call))).toEqual(released)
  })

  test('is told apart from a new message by its digest', async () => {
    const harness = await new Harness().start()
    const client = await harness.connect({ clientId: 'p', ...KEPT })
    client.publish('t', 'x', { qos: 2, packetId: 5 })
    for (const payload of ['x', 'x', 'y']) client.publish('t', payload, { qos: 2, packetId: 5, dup: true })
    await harness.settle()
    const [first, again, once, other] = harness.inbox.digests
    expect([first === again, again === once, again === other]).toEqual([true, true, false])
    expect(again).toBeGreaterThan(0)
  })

  test('that waits for the match lease is abandoned when the client returns, and its retransmission counts as new', async () => {
    const harness = await new Harness().start()
    const subscriber = await harness.subscriber('t')
    const client = await harness.connect({ clientId: 'p', ...KEPT })
    const waiting: ((error: Error | null) => void)[] = []
    client.publish('t', 'x', { qos: 2, packetId: 5 })
    client.publish('t', 'y', { qos: 2, packetId: 6 })
    harness.dist.hasMatchLease = () => false
    harness.dist.awaitMatchLease = (_tenant, _bytes, done) => void waiting.push(done)
    await harness.settle()
    expect(waiting).toHaveLength(1)
    client.transport.close()
    await harness.connect({ clientId: 'p', ...KEPT })
    expect(harness.inbox.calls.slice(-4)).toEqual(['release p', 'release p', 'detach p', 'attach p'])
    waiting[0]!(null)
    await harness.settle()
    expect(subscriber.payloads()).toEqual([])
  })

  test.each([
    ['handled', {}, ['x', 'y']],
    ['unread', { receiveMaximum: 1 }, ['x']],
  ])('that waits for its number is routed if the client returns after a %s DISCONNECT', async (_, settings, routed) => {
    const harness = await new Harness({ settings }).start()
    const subscriber = await harness.subscriber('t')
    const client = await harness.connect({ clientId: 'p', ...KEPT })
    harness.inbox.receives.shut()
    const publishes = ['x', 'y'].map((payload, i) => client.publishOf('t', payload, { qos: 2, packetId: i + 1 }))
    client.send(...publishes, { type: 'disconnect', reasonCode: 0, properties: {} })
    await harness.settle()
    const next = harness.begin({ clientId: 'p', ...KEPT })
    await harness.settle()
    harness.inbox.receives.open()
    await next.expect('connack')
    expect(subscriber.payloads()).toEqual(routed)
  })

  test('that is numbered after an earlier one was abandoned does not overtake it', async () => {
    const harness = await new Harness().start()
    const subscriber = await harness.subscriber('t')
    const client = await harness.connect({ clientId: 'p', ...KEPT })
    harness.inbox.receives.shut()
    client.publish('t', 'x', { qos: 2, packetId: 5 })
    client.publish('t', 'y', { qos: 2, packetId: 6 })
    await harness.settle()
    harness.dist.hasMatchLease = () => false
    harness.dist.awaitMatchLease = () => {}
    harness.inbox.receives.one()
    await harness.settle()
    await harness.connect({ clientId: 'p', ...KEPT })
    harness.dist.hasMatchLease = () => true
    harness.inbox.receives.open()
    await harness.settle()
    expect(subscriber.payloads()).toEqual([])
    expect(harness.inbox.calls.filter((call) => call === 'release p')).toHaveLength(2)
  })

  test('that is numbered after an earlier one failed does not overtake it', async () => {
    const harness = await new Harness().start()
    await harness.subscriber('t', 2, { clientId: 's', ...KEPT })
    const client = await harness.connect({ clientId: 'p', version: 4, ...KEPT })
    harness.inbox.receives.shut()
    client.publish('t', 'x', { qos: 2, packetId: 5 })
    client.publish('t', 'y', { qos: 2, packetId: 6 })
    harness.inbox.insertError = new BrokerError('TIMEOUT', 'It may have been stored')
    await harness.settle()
    harness.inbox.receives.one()
    await client.expectClose()
    harness.inbox.insertError = null
    harness.inbox.receives.open()
    await harness.settle()
    expect(harness.inbox.inserted).toHaveLength(1)
  })

  test.each([4, 5] as const)(
    'that gets the match lease does not overtake one whose wait timed out (version %i)',
    async (version) => {
      const harness = await new Harness().start()
      const subscriber = await harness.subscriber('t')
      const client = await harness.connect({ clientId: 'p', version, ...KEPT })
      const waiting: ((error: Error | null) => void)[] = []
      harness.inbox.receives.shut()
      client.publish('t', 'w', { qos: 2, packetId: 4 })
      client.publish('t', 'x', { qos: 2, packetId: 5 })
      client.publish('t', 'y', { qos: 2, packetId: 6 })
      client.publish('t', 'z', { qos: 2, packetId: 7 })
      harness.dist.hasMatchLease = () => false
      harness.dist.awaitMatchLease = (_tenant, _bytes, done) => void waiting.push(done)
      harness.inbox.receives.open()
      await harness.settle()
      waiting[0]!(null)
      await harness.settle()
      expect(subscriber.payloads()).toEqual(['w'])
      waiting[1]!(new BrokerError('NO_QUORUM', 'no'))
      harness.dist.hasMatchLease = () => true
      await harness.run(1_000)
      // No amount of time shows that the client has received the refusal of x.
      expect(subscriber.payloads()).toEqual([])
    },
  )

  test('that failed keeps its number if the client disconnects before the refusal is sent', async () => {
    const harness = await new Harness().start()
    await harness.subscriber('t', 2, { clientId: 's', ...KEPT })
    const client = await harness.connect({ clientId: 'p', ...KEPT })
    harness.inbox.receives.shut()
    client.publish('t', 'x', { qos: 2, packetId: 5 })
    client.publish('t', 'y', { qos: 2, packetId: 6 })
    await harness.settle()
    client.transport.close()
    await harness.settle()
    harness.inbox.insertError = new BrokerError('TIMEOUT', 'It may have been stored')
    harness.inbox.receives.one()
    await harness.settle()
    harness.inbox.receives.open()
    await harness.settle()
    // Only the second one was not delivered to any subscriber.
    expect(harness.inbox.inserted).toHaveLength(1)
    expect(harness.inbox.calls.filter((call) => call === 'release p')).toHaveLength(1)
  })

  test('recovers after one failure, even if some acknowledgement is always pending', async () => {
    const harness = await new Harness().start()
    for (const topic of ['slow', 't']) await harness.subscriber(topic, 2, { clientId: topic, ...KEPT })
    const client = await harness.connect({ clientId: 'p', ...KEPT })
    const slow: (() => void)[] = []
    let error: Error | null = new BrokerError('TIMEOUT', 'It may have been stored')
    harness.inbox.insert = (_tenant, { message }, done) => {
      if (message.topic === 'slow') slow.push(() => done(null, ['ok']))
      else done(error, error === null ? ['ok'] : null)
    }
    let packetId = 0
    const publishBoth = () => {
      for (const topic of ['slow', 't']) client.publish(topic, 'x', { qos: 2, packetId: ++packetId })
    }
    publishBoth()
    await harness.settle()
    error = null
    publishBoth()
    const codes: (number | undefined)[] = []
    while (codes.length < 20) {
      await harness.run(200)
      if (slow.length === 0) continue
      slow.shift()!()
      for (let i = 0; i < 2; i++) codes.push((await client.expect('pubrec')).reasonCode)
      publishBoth()
      await harness.settle()
    }
    expect(codes.filter((code) => code !== 0)).toEqual([0x83, 0x83])
  })

  test('that is numbered after its connection closed does not overtake an unreported failure', async () => {
    const harness = await new Harness().start()
    await harness.subscriber('t', 2, { clientId: 's', ...KEPT })
    const client = await harness.connect({ clientId: 'p', ...KEPT })
    harness.inbox.receives.shut()
    client.publish('t', 'x', { qos: 2, packetId: 5 })
    client.publish('t', 'y', { qos: 2, packetId: 6 })
    harness.inbox.insertError = new BrokerError('TIMEOUT', 'It may have been stored')
    await harness.settle()
    harness.inbox.receives.one()
    await client.expect('pubrec')
    harness.inbox.insertError = null
    client.transport.close()
    await harness.run(2_000)
    harness.inbox.receives.open()
    await harness.settle()
    expect(harness.inbox.inserted).toHaveLength(1)
  })

  test('counts against the receive maximum until PUBREL', async () => {
    const harness = await new Harness({ settings: { receiveMaximum: 2 } }).start()
    const client = await harness.connect({ clientId: 'p', ...KEPT })
    for (const packetId of [1, 2]) client.publish('t', 'x', { qos: 2, packetId })
    await client.expect('pubrec')
    await client.expect('pubrec')
    client.ack('pubrel', 1)
    await client.expect('pubcomp')
    client.publish('t', 'x', { qos: 2, packetId: 3 })
    await client.expect('pubrec')
    client.publish('t', 'x', { qos: 2, packetId: 4 })
    expect(await client.expectDisconnect()).toBe(0x93)
  })
})
