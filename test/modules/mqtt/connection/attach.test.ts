import { describe, expect, test } from 'vitest'
import { BrokerError } from '../../../../src/base/errors.ts'
import { willOf } from '../session/values.ts'
import { Harness } from './harness.ts'

const PERSISTENT = { cleanStart: false, properties: { sessionExpiryInterval: 60 } }

describe('takeover', () => {
  test('the older connection gets 0x8E, the newer one the session', async () => {
    const harness = await new Harness().start()
    const older = await harness.connect({ clientId: 'c' })
    const newer = await harness.connect({ clientId: 'c' })
    expect(await older.expectDisconnect()).toBe(0x8e)
    expect(newer.closed).toBe(false)
    expect(harness.server.connections).toBe(1)
    expect(harness.metric('flockmq_mqtt_takeovers_total')).toBe(1)
    expect(harness.metric('flockmq_mqtt_connections')).toBe(1)
  })

  test('the newer connection waits until the publishes of the older one have finished', async () => {
    const harness = await new Harness().start()
    await harness.subscriber('t', 1, { clientId: 's', ...PERSISTENT })
    const older = await harness.connect({ clientId: 'c', ...PERSISTENT })
    harness.inbox.inserts.shut()
    older.publish('t', 'x', { qos: 1 })
    older.publish('t', 'y', { qos: 1 })
    await harness.settle()
    harness.inbox.calls.length = 0
    const newer = harness.begin({ clientId: 'c', ...PERSISTENT })
    await older.expectClose()
    await harness.settle(50)
    expect([newer.lines(), harness.inbox.calls]).toEqual([[], []])
    harness.inbox.inserts.one()
    await harness.settle(50)
    expect(newer.lines()).toEqual([])
    harness.inbox.inserts.one()
    expect(await newer.expect('connack')).toMatchObject({ reasonCode: 0, sessionPresent: true })
    expect(harness.inbox.calls).toEqual(['detach c', 'attach c'])
    expect(older.lines()).toEqual(['disconnect'])
  })

  test('the newer connection waits at most one second', async () => {
    const harness = await new Harness().start()
    await harness.subscriber('t', 1, { clientId: 's', ...PERSISTENT })
    const older = await harness.connect({ clientId: 'c' })
    harness.inbox.inserts.shut()
    older.publish('t', 'x', { qos: 1 })
    await harness.settle()
    const newer = harness.begin({ clientId: 'c' })
    await harness.run(990)
    expect(newer.lines()).toEqual([])
    await harness.run(20)
    await newer.expect('connack')
  })

  test('a failed publish also counts as finished', async () => {
    const harness = await new Harness().start()
    await harness.subscriber('t', 1, { clientId: 's', ...PERSISTENT })
    const older = await harness.connect({ clientId: 'c' })
    harness.inbox.inserts.shut()
    harness.inbox.insertError = new BrokerError('NO_QUORUM', 'no')
    older.publish('t', 'x', { qos: 1 })
    await harness.settle()
    const newer = harness.begin({ clientId: 'c' })
    await harness.settle()
    harness.inbox.inserts.open()
    await newer.expect('connack')
  })

  test('of three connections the last wins, and each waits for the previous one', async () => {
    const harness = await new Harness().start()
    await harness.subscriber('t', 1, { clientId: 's', ...PERSISTENT })
    const first = await harness.connect({ clientId: 'c', ...PERSISTENT })
    harness.inbox.inserts.shut()
    first.publish('t', 'x', { qos: 1 })
    await harness.settle()
    const second = harness.begin({ clientId: 'c', ...PERSISTENT })
    await harness.settle()
    const third = harness.begin({ clientId: 'c', ...PERSISTENT })
    await harness.settle(50)
    harness.inbox.calls.length = 0
    // The second one was refused, but the third still waits for the first one's publishes.
    expect((await second.expect('connack')).reasonCode).toBe(0x88)
    expect(third.lines()).toEqual([])
    harness.inbox.inserts.open()
    expect((await third.expect('connack')).reasonCode).toBe(0)
    expect(harness.inbox.calls).toEqual(['detach c', 'attach c'])
    expect(await first.expectDisconnect()).toBe(0x8e)
    expect(harness.server.connections).toBe(2)
  })
})

describe('a client that disconnects while its session is being attached', () => {
  for (const stage of ['heads', 'attaches'] as const) {
    test(`leaves nothing behind (${stage})`, async () => {
      const harness = await new Harness().start()
      harness.inbox[stage].shut()
      const fields = stage === 'heads' ? {} : PERSISTENT
      const client = harness.begin({ clientId: 'c', ...fields })
      await harness.until(() => harness.inbox[stage].waiting === 1)
      client.transport.close()
      await harness.settle()
      expect(harness.server.connections).toBe(1) // not detached yet
      harness.inbox[stage].open()
      await harness.until(() => harness.server.connections === 0)
      expect(harness.inbox.calls).toEqual(stage === 'heads' ? [] : ['attach c', 'detach c'])
      // The client id is free, so the next connection causes no takeover.
      await harness.connect({ clientId: 'c', ...fields })
      expect(harness.metric('flockmq_mqtt_takeovers_total')).toBe(0)
    })
  }

  test('does not replace the registered connection', async () => {
    const pending: ((allowed: boolean) => void)[] = []
    const publish = () => new Promise<boolean>((resolve) => pending.push(resolve))
    const permissions = { all: false, publish, subscribe: () => true, receive: () => true }
    const identity = { tenant: 'default' as never, user: 'u', attributes: {}, permissions }
    const auth = { authenticate: () => ({ result: 'accepted' as const, identity }) }
    const harness = await new Harness({ auth, settings: { connectionsMax: 2 } }).start()
    const older = await harness.connect({ clientId: 'c' })
    const payload = Buffer.from('bye')
    const will = { topic: 'w', payload, qos: 0, retain: false, properties: {}, rawProperties: payload } as const
    const client = harness.begin({ clientId: 'c', will })
    await harness.until(() => pending.length === 1)
    client.transport.close()
    pending[0]!(true)
    await harness.until(() => harness.server.connections === 1)
    expect(harness.inbox.calls).toEqual([])
    expect(older.closed).toBe(false) // the existing connection stays
    expect((await harness.begin({ clientId: 'other' }).expect('connack')).reasonCode).toBe(0)
  })

  test('does not take the session from one that came later, while both wait for their access', async () => {
    const harness = await new Harness().start()
    harness.inbox.heads.shut()
    const first = harness.begin({ clientId: 'c' })
    await harness.until(() => harness.inbox.heads.waiting === 1)
    const second = harness.begin({ clientId: 'c', ...PERSISTENT, cleanStart: true })
    await harness.settle()
    harness.inbox.heads.open()
    expect((await second.expect('connack')).reasonCode).toBe(0)
    await harness.until(() => first.closed)
    expect([second.closed, harness.inbox.calls]).toEqual([false, ['attach c']])
  })

  test('does not take the session from one that came later', async () => {
    // No lookup then precedes the takeover.
    const harness = await new Harness({ settings: { sessionOwner: 'client-id' } }).start()
    harness.inbox.heads.shut()
    const first = harness.begin({ clientId: 'c' })
    await harness.until(() => harness.inbox.heads.waiting === 1)
    const second = harness.begin({ clientId: 'c', ...PERSISTENT, cleanStart: true })
    expect((await first.expect('connack')).reasonCode).toBe(0x88)
    await harness.settle()
    harness.inbox.heads.open()
    expect((await second.expect('connack')).reasonCode).toBe(0)
    expect(harness.inbox.calls).toEqual(['attach c'])
  })
})

describe('attachment', () => {
  test('a will payload that is declared as UTF-8 but invalid is refused with 0x99, like a PUBLISH', async () => {
    const payload = Buffer.from([0xff])
    const properties = { payloadFormatIndicator: 1 }
    const harness = await new Harness().start()
    const client = harness.begin({ will: willOf({ payload, properties }) })
    expect((await client.expect('connack')).reasonCode).toBe(0x99)
    expect(harness.eventsOf('client.refused')[0]!.detail.reason).toBe('will-invalid')
    await harness.connect({ will: willOf({ properties }) })
    await harness.connect({ will: willOf({ payload }) })
  })

  test('a session service that is not available refuses with 0x88 and leaves no trace', async () => {
    const harness = await new Harness().start()
    harness.inbox.attachError = new BrokerError('NO_QUORUM', 'no')
    const client = harness.begin({ clientId: 'c', ...PERSISTENT })
    expect((await client.expect('connack')).reasonCode).toBe(0x88)
    await client.expectClose()
    expect(harness.server.connections).toBe(0)
    harness.inbox.attachError = null
    await harness.connect({ clientId: 'c' })
    expect(harness.metric('flockmq_mqtt_takeovers_total')).toBe(0)
  })

  test('a 3.x client is closed without a CONNACK instead, which is reported as a refusal', async () => {
    const harness = await new Harness().start()
    harness.inbox.attachError = new BrokerError('NO_QUORUM', 'no')
    for (const version of [3, 4] as const) {
      const client = harness.begin({ clientId: 'c', cleanStart: false, version })
      await client.expectClose()
      expect(client.lines()).toEqual([])
    }
    expect(harness.eventsOf('client.refused')).toMatchObject(Array(2).fill({ detail: { reason: 'unavailable' } }))
    expect(harness.metric('flockmq_mqtt_connections_refused_total', { reason: 'unavailable' })).toBe(2)
  })

  test('a client id that the inbox service reserves is refused with 0x85', async () => {
    const harness = await new Harness().start()
    harness.inbox.attachError = new BrokerError('INVALID_ARGUMENT', 'no')
    const client = harness.begin({ clientId: '\u0001c', ...PERSISTENT })
    expect((await client.expect('connack')).reasonCode).toBe(0x85)
  })

  test('a clean session without a will is not stored in the inbox service', async () => {
    const harness = await new Harness().start()
    const client = await harness.connect({ clientId: 'c' })
    client.transport.close()
    await harness.settle()
    expect(harness.inbox.calls).toEqual([])
  })

  test('a connection whose session was taken over in the inbox ends with 0x8E', async () => {
    const harness = await new Harness().start()
    const client = await harness.connect({ clientId: 'c', ...PERSISTENT })
    harness.inbox.sinks.get('c')!.lost('taken-over')
    expect(await client.expectDisconnect()).toBe(0x8e)
  })
})

describe('stop', () => {
  test('sends DISCONNECT to MQTT 5 clients, and resolves when every session is detached', async () => {
    const harness = await new Harness().start()
    const clients = [
      await harness.connect({ clientId: 'a', ...PERSISTENT }),
      await harness.connect({ clientId: 'b', version: 4, cleanStart: false }),
      await harness.connect({ clientId: 'd' }),
    ]
    harness.inbox.attaches.shut()
    const attaching = harness.begin({ clientId: 'e', ...PERSISTENT })
    await harness.until(() => harness.inbox.attaches.waiting === 1)
    const silent = harness.open()
    // It also waits for a connection that is already closing.
    harness.inbox.detaches.shut()
    const leaving = await harness.connect({ clientId: 'f' })
    clients[0]!.transport.close()
    await harness.settle()
    let stopped = false
    const stop = harness.server.stop().then(() => {
      stopped = true
    })
    await harness.settle(50)
    expect(stopped).toBe(false)
    expect(clients[1]!.arrived()).toEqual([])
    expect(await leaving.expectDisconnect()).toBe(0x8b)
    expect((await attaching.expect('connack')).reasonCode).toBe(0x88)
    expect(silent.ended).toBe(true)
    harness.inbox.attaches.open()
    await harness.settle(50)
    expect(stopped).toBe(false)
    harness.inbox.detaches.open()
    await stop
    expect(harness.inbox.calls.filter((call) => call.startsWith('detach')).sort()).toEqual([
      'detach a',
      'detach b',
      'detach e',
    ])
    expect(harness.server.connections).toBe(0)
    expect(harness.open().ended).toBe(true)
    // The server leaves no timer. The node stops the client registry separately.
    harness.registry.stop()
    expect(harness.world.step()).toBe(false)
  })

  test('times out if sessions cannot be detached, and still disconnects all clients', async () => {
    const harness = await new Harness().start()
    const client = await harness.connect({ clientId: 'a', ...PERSISTENT })
    harness.inbox.detaches.shut()
    let stopped = false
    void harness.server.stop(3_000).then(() => {
      stopped = true
    })
    expect(await client.expectDisconnect()).toBe(0x8b)
    await harness.world.run(2_900)
    expect(stopped).toBe(false)
    await harness.world.run(200)
    expect([stopped, harness.server.connections]).toEqual([true, 1])
  })
})

test('a client that the balancer redirects gets the refusal that its protocol version supports', async () => {
  const redirect = ({ clientId }: { clientId: string }) =>
    clientId === 'stays'
      ? null
      : { permanent: clientId === 'moved', reference: clientId === 'lost' ? null : 'other:1883' }
  const harness = await new Harness({ balancer: { redirect } }).start()
  const answerTo = async (clientId: string, version: 4 | 5 = 5) => {
    const { reasonCode, properties } = await harness.begin({ clientId, version }).expect('connack')
    return [reasonCode, properties.serverReference]
  }
  expect(await answerTo('stays')).toEqual([0, undefined])
  expect(await answerTo('moved')).toEqual([0x9d, 'other:1883'])
  expect(await answerTo('away')).toEqual([0x9c, 'other:1883'])
  expect(await answerTo('lost')).toEqual([0x9c, undefined])
  // The decoder maps return code 3 of MQTT 3.1.1 to 0x88.
  expect(await answerTo('moved', 4)).toEqual([0x88, undefined])
  await harness.begin({ clientId: 'away', version: 4 }).expectClose()
  expect(harness.eventsOf('client.refused').map(({ detail }) => detail.reason)).toEqual(Array(5).fill('redirected'))
})
