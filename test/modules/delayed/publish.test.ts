/** Delayed publish as clients see it, on a real node. */
import { expect, onTestFinished, test, vi } from 'vitest'
import { BrokerError } from '../../../src/base/errors.ts'
import { Router } from '../../../src/mqtt/index.ts'
import { KEPT, name, useBroker } from '../../clients/conformance/harness.ts'

const h = useBroker({
  set: [
    'tenants.full.delayedMessagesMax=1',
    'tenants.full.delayedBytesMax=500',
    'tenants.off.delayedPublish=false',
    'tenants.present.presence=true',
  ],
})
const ANY_TEXT = expect.any(String)

test('a message of any version and QoS arrives on its inner topic, in order and not early', async () => {
  const topic = name()
  const subscriber = await h.subscriber(`${topic}/#`, 2)
  const sent: { topic: string; qos: number }[] = []
  const beganMs = performance.now()
  for (const fields of [{ version: 3 }, { version: 4 }, { version: 5 }, { version: 5, ...KEPT }] as const) {
    const client = await h.connect(fields)
    for (const qos of [0, 1, 2] as const) {
      sent.push({ topic: `${topic}/${sent.length}`, qos })
      expect(await client.publish(`$delayed/1/${sent.at(-1)!.topic}`, 'x', { qos })).toBe(0)
    }
  }
  const received = [await subscriber.next()]
  expect(performance.now() - beganMs).toBeGreaterThan(990)
  while (received.length < sent.length) received.push(await subscriber.next())
  expect(received).toMatchObject(sent)
})

test('RETAIN, properties and topic aliases work, and the expiry counts from delivery', async () => {
  await h.clock.paused(async (elapse) => {
    const topic = name()
    const subscriber = await h.subscriber(topic, 1, KEPT)
    const client = await h.connect()
    const properties = { topicAlias: 1, contentType: 'text/plain', messageExpiry: 3_600 }
    await client.publish(`$delayed/2/${topic}`, 'first', { qos: 1, properties })
    await client.publish('', 'second', { qos: 1, retain: true, properties: { topicAlias: 1 } })
    await elapse(2_500)
    const first = await subscriber.receive({ topic, payload: 'first' })
    expect(first.properties).toMatchObject({ contentType: 'text/plain' })
    // The delay of 2 s is not deducted.
    expect(first.properties.messageExpiry).toBeGreaterThanOrEqual(3_599)
    await subscriber.receive({ topic, payload: 'second' })
    await h.stored(topic, 'second')
  })
})

test('a large number is a Unix time, and one in the past is due immediately', async () => {
  const topic = name()
  const subscriber = await h.subscriber(topic, 1)
  const client = await h.connect()
  const atSeconds = Math.ceil(Date.now() / 1_000) + 1
  await client.publish(`$delayed/${atSeconds - 3_600}/${topic}`, 'past', { qos: 1 })
  await client.publish(`$delayed/${atSeconds}/${topic}`, 'future', { qos: 1 })
  await subscriber.receive({ payload: 'past' })
  await subscriber.receive({ payload: 'future' })
  expect(Date.now()).toBeGreaterThanOrEqual(atSeconds * 1_000)
})

const MALFORMED = ['', '5', '5/', '/t', 'x/t', '-1/t', '1.5/t', '1e3/t', ' 1/t', '42949670/t', `${'9'.repeat(30)}/t`]

test('a malformed delay, or a nested or reserved inner topic, is refused with 0x90 and a reason', async () => {
  const client = await h.connect({ username: 'present/user' })
  for (const rest of [...MALFORMED, '1/$delayed/1/t', '1/$SYS/x', '1/$events/x', '1/$presence/x']) {
    client.sendPublish({ topic: `$delayed/${rest}`, qos: 1, packetId: 1 })
    await client.expect('puback', { reasonCode: 0x90, properties: { reasonString: ANY_TEXT } })
  }
  for (const properties of [{ requestProblem: 0 }, { maximumPacketSize: 60 }]) {
    const terse = await h.connect({ properties })
    terse.sendPublish({ topic: '$delayed/x/t', qos: 2, packetId: 1 })
    expect(await terse.expect('pubrec', { reasonCode: 0x90 })).toMatchObject({ size: expect.toBeOneOf([5, 6]) })
  }
})

test('MQTT 3.x gets no acknowledgement for a malformed delay, and the refusal is counted', async () => {
  for (const qos of [1, 2] as const) {
    const client = await h.connect({ version: 4, username: 'old/u' })
    if (qos === 1) await client.publish('$delayed/soon/t', 'x', { qos: 0 })
    client.sendPublish({ topic: '$delayed/soon/t', qos, packetId: 1 })
    await client.expectClose()
  }
  const metrics = await (await fetch(`${h.broker.api}/metrics`)).text()
  expect(metrics).toMatch(/^flockmq_messages_dropped_total\{(?=.*"old")(?=.*"invalid-topic").*\} 3$/m)
})

test('a tenant over its limits gets 0x97 with the name of the limit', async () => {
  const client = await h.connect({ username: 'full/u' })
  const refused = async (payload: string, limit: string) => {
    client.sendPublish({ topic: '$delayed/600/t', payload, qos: 1, packetId: 9 })
    await client.expect('puback', { reasonCode: 0x97, properties: { reasonString: expect.stringContaining(limit) } })
  }
  await refused('x'.repeat(500), 'delayedBytesMax')
  expect(await client.publish('$delayed/600/t', 'x', { qos: 1 })).toBe(0)
  await refused('x', 'delayedMessagesMax')
})

test('a delayed publish that fails before it reaches the store also gets a reason', async () => {
  const client = await h.connect(KEPT)
  const pass = vi.spyOn(Router.prototype, 'pass').mockImplementation((...[, , , , done]) => {
    done(new BrokerError('NO_QUORUM', 'No lease'), 0)
    return null
  })
  onTestFinished(() => pass.mockRestore())
  client.sendPublish({ topic: '$delayed/600/t', qos: 2, packetId: 1 })
  await client.expect('pubrec', { properties: { reasonString: 'No lease' } })
})

test('the inner topic is authorized, also by a plugin that responds asynchronously', async () => {
  const topic = name()
  const subscriber = await h.subscriber(topic, 1)
  const limited = await h.connect({ username: 'limited' })
  expect(await limited.publish('$delayed/0/denied/t', 'x', { qos: 1 })).toBe(0x87)
  for (const client of [limited, await h.connect({ username: 'slow' })]) {
    expect(await client.publish(`$delayed/0/${topic}`, 'allowed', { qos: 1 })).toBe(0)
    await subscriber.receive({ topic, payload: 'allowed' })
  }
})

test('a message whose sender has lost the permission is dropped and counted when it is due', async () => {
  const subscriber = await h.subscriber('+/t', 1, { username: 'due/u' })
  const client = await h.connect({ username: 'due/u' })
  for (const level of ['revoked', 'kept'])
    expect(await client.publish(`$delayed/0/${level}/t`, 'x', { qos: 1 })).toBe(0)
  expect(await subscriber.next()).toMatchObject({ topic: 'kept/t' })
  const metrics = await (await fetch(`${h.broker.api}/metrics`)).text()
  expect(metrics).toMatch(/^flockmq_messages_dropped_total\{(?=.*"due")(?=.*"not-authorized").*\} 1$/m)
})

test('a will cannot be a delayed publish', async () => {
  await h.refuse(0x90, { clientId: name('c'), will: { topic: '$delayed/5/t', payload: 'gone' } })
})

test('with delayedPublish off, $delayed/ topics are ordinary ones', async () => {
  const subscriber = await h.subscriber('$delayed/#', 1, { username: 'off/u' })
  const client = await h.connect({ username: 'off/u', will: { topic: '$delayed/5/t', payload: 'gone' } })
  await client.publish('$delayed/soon/t', 'x', { qos: 1 })
  await subscriber.receive({ topic: '$delayed/soon/t' })
  client.drop()
  await subscriber.receive({ topic: '$delayed/5/t', payload: 'gone' })
})

test('the API publishes with a delay, and refuses a malformed one', async () => {
  const topic = name()
  const subscriber = await h.subscriber(topic, 1)
  const post = (to: string) =>
    fetch(`${h.broker.api}/api/v1/tenants/default/publish`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify({ topic: to, payload: 'api', qos: 1 }),
    })
  expect((await post(`$delayed/0/${topic}`)).status).toBe(200)
  await subscriber.receive({ topic, payload: 'api' })
  const refused = await post('$delayed/1/$SYS/x')
  expect([refused.status, await refused.text()]).toEqual([400, expect.stringContaining('reserved')])
})
