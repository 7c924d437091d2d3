/**
 * Runs every origin of a message (the rows, in origins.ts) against every step of the publish stage (the columns, here).
 * Each cell has its own tenant on one real broker, and observes only what a user can.
 */
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { Readable } from 'node:stream'
import { setTimeout as sleep } from 'node:timers/promises'
import type { MqttClient } from 'mqtt'
import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest'
import { ORIGINS as STAGE_ORIGINS } from '../../../../src/mqtt/routing/origins.ts'
import { until } from '../../../support/wait.ts'
import { BROKER_ORIGINS, type Kind, type Message, ORIGINS, type Origin, type Outcome } from './origins.ts'
import { Rig, type Tenant } from './rig.ts'

/** The limit of the rate quotas, in bytes per second. */
const RATE = 100
/** A message that has not arrived after this time counts as waiting. A slow machine cannot make that check fail. */
const WAITING_MS = 300

vi.setConfig({ maxConcurrency: 4 * ORIGINS.length })

let rig: Rig
beforeAll(async () => {
  rig = await Rig.start()
})
afterAll(() => rig.stop())

/** Declares a column. It needs an expectation for each kind of origin, so no cell can be left out. */
function step<Expected>(
  title: string,
  expected: Record<Kind, Expected>,
  check: (tenant: Tenant, origin: Origin, expected: Expected) => Promise<void>,
  settings?: object,
): void {
  describe(title, () => {
    for (const origin of ORIGINS) {
      test(origin.name, { concurrent: true }, async ({ onTestFinished }) => {
        const tenant = await rig.tenant(settings)
        onTestFinished(() => tenant.close())
        await check(tenant, origin, expected[origin.kind])
      })
    }
  })
}

function forAll<Expected>(expected: Expected): Record<Kind, Expected> {
  return {
    qos0: expected,
    client: expected,
    device: expected,
    will: expected,
    api: expected,
    connector: expected,
    delayed: expected,
  }
}

/** What became of one message. */
interface Fate {
  outcome: Outcome
  delivered: number
  /** The events that report a refusal or a drop. */
  events: string[]
  deadLetters: unknown[]
}

const delivered = (outcome: Outcome, ...events: string[]): Fate => ({ outcome, delivered: 1, events, deadLetters: [] })
const refused = (outcome: Outcome, ...events: string[]): Fate => ({ outcome, delivered: 0, events, deadLetters: [] })
const deadLetter = (fate: Fate, reason: RegExp): Fate => ({ ...fate, deadLetters: [expect.stringMatching(reason)] })

const DELIVERED: Record<Kind, Fate> = {
  ...forAll(delivered('accepted')),
  qos0: delivered('sent'),
  connector: delivered('sent'),
}
const DENIED = ['publish.denied', 'message.dropped not-authorized']

async function expectFate(tenant: Tenant, origin: Origin, message: Message, expected: Fate): Promise<void> {
  const outcome = await origin.send(tenant, message)
  const { topic } = message
  const check = () =>
    expect({
      outcome,
      delivered: tenant.countOf(topic),
      events: tenant.eventsAbout(topic),
      deadLetters: tenant.deadLetters,
    }).toEqual(expected)
  expect(outcome).toBe(expected.outcome)
  await until(check)
  await tenant.flush()
  check()
}

test('every origin of the publish stage has a row', () => {
  const users = ORIGINS.map(({ kind }) => (kind === 'qos0' ? 'client' : kind))
  const brokers = BROKER_ORIGINS.map(({ name }) => name)
  expect(new Set([...users, ...brokers])).toEqual(new Set(Object.keys(STAGE_ORIGINS)))
})

describe.concurrent('permission', () => {
  step('an allowed message arrives once and unchanged', DELIVERED, async (tenant, origin, expected) => {
    const message = { topic: 'allowed/a', payload: 'hello' }
    await expectFate(tenant, origin, message, expected)
    expect(tenant.received[0]).toEqual(message)
  })

  step(
    'a topic that the ACL denies',
    {
      // docs/security/operators.md: ACLs apply only to MQTT clients.
      ...DELIVERED,
      qos0: refused('sent', ...DENIED),
      client: refused('0x87', ...DENIED),
      device: refused('0x87', ...DENIED),
      will: refused('0x87'),
      delayed: refused('0x87', ...DENIED),
    },
    (tenant, origin, expected) => expectFate(tenant, origin, { topic: 'denied/a', payload: 'x' }, expected),
  )

  step(
    'a permission that is revoked after the message was accepted',
    // Only a will and a delayed message are published later, and so authorized again.
    { ...DELIVERED, will: refused('accepted', ...DENIED), delayed: refused('accepted', ...DENIED) },
    (tenant, origin, expected) => expectFate(tenant, origin, { topic: 'revoked/a', payload: 'x' }, expected),
  )
})

describe.concurrent('reserved topics', () => {
  const RESERVED: Record<Kind, Fate> = {
    qos0: refused('sent', ...DENIED),
    client: refused('0x87', ...DENIED),
    device: refused('0x87', ...DENIED),
    will: refused('0x87'),
    api: refused('INVALID_ARGUMENT'),
    connector: deadLetter(refused('sent'), /reserved/),
    delayed: refused('0x90', 'message.dropped invalid-topic'),
  }
  for (const topic of ['$SYS/broker/uptime', '$events/client/connected']) {
    step(topic, RESERVED, (tenant, origin, expected) => expectFate(tenant, origin, { topic, payload: 'x' }, expected))
  }

  const presence = { topic: '$presence/other', payload: 'x' }
  step(
    '$presence/ while presence is on',
    RESERVED,
    (tenant, origin, expected) => expectFate(tenant, origin, presence, expected),
    { presence: true },
  )

  step('$presence/ while presence is off', DELIVERED, (tenant, origin, expected) =>
    expectFate(tenant, origin, presence, expected),
  )
})

describe.concurrent('rules', () => {
  // Only a client has a user name, and its will and its delayed message keep it.
  const USERS: Record<Kind, string> = { ...forAll('device'), api: '', connector: '' }
  step('a rewrite, which sees the user', USERS, async (tenant, origin, user) => {
    await tenant.setRules({ name: 'move', filter: 'old/+', set: { topic: 'new/{topic[1]}', payload: 'text + user' } })
    expect(await origin.send(tenant, { topic: 'old/a', payload: 'by ' })).toBe(DELIVERED[origin.kind].outcome)
    await tenant.untilReceived('new/a')
    const name = origin.name.includes('asynchronous') ? 'async' : user
    expect(tenant.received).toEqual([{ topic: 'new/a', payload: `by ${name}` }])
  })

  const BY_RULE = 'message.dropped rule-refused'
  step(
    'a refusal, which discards the outputs and blocks no later message',
    {
      qos0: refused('sent', BY_RULE),
      client: refused('0x99', BY_RULE),
      device: refused('0x99', BY_RULE),
      will: refused('accepted', BY_RULE),
      api: refused('INVALID_ARGUMENT', BY_RULE),
      connector: deadLetter(refused('sent', BY_RULE), /"valid"/),
      delayed: refused('accepted', BY_RULE),
    },
    async (tenant, origin, expected) => {
      await tenant.setRules(
        { name: 'copy', filter: 'in/a', publish: { topic: 'copy' } },
        { name: 'valid', filter: 'in/a', require: "text == 'good'" },
      )
      await expectFate(tenant, origin, { topic: 'in/a', payload: 'bad' }, expected)
      await origin.send(tenant, { topic: 'in/a', payload: 'good' })
      await tenant.untilReceived('copy')
      expect(tenant.received.filter(({ payload }) => payload !== '')).toEqual([
        { topic: 'in/a', payload: 'good' },
        { topic: 'copy', payload: 'good' },
      ])
    },
  )

  step('outputs, which meet no rule and all reach one queue', DELIVERED, async (tenant, origin, { outcome }) => {
    const queued: string[] = []
    const reader = await subscribePersistently(tenant, 'one')
    reader.on('message', (topic) => queued.push(topic))
    await tenant.setRules({ name: 'each', filter: 'queued/#', forEach: 'payload', publish: { topic: 'queued/{item}' } })
    expect(await origin.send(tenant, { topic: 'queued/in', payload: '["a","b"]' })).toBe(outcome)
    const topics = ['queued/in', 'queued/a', 'queued/b']
    await until(() => expect(queued).toEqual(topics))
    await tenant.flush()
    expect(tenant.received.slice(0, -1).map(({ topic }) => topic)).toEqual(topics)
  })

  step(
    'an output over queueFanoutMax refuses the message before any delivery',
    { ...forAll(0), qos0: 1 },
    async (tenant, origin, expected) => {
      await Promise.all([subscribePersistently(tenant, 'one'), subscribePersistently(tenant, 'two')])
      await tenant.setRules({ name: 'copy', filter: 'in/a', publish: { topic: 'queued/a' } })
      await origin.send(tenant, { topic: 'in/a', payload: 'x' })
      await until(() => expect(tenant.eventsAbout('queued/a')).toEqual(['message.dropped quota']))
      await tenant.flush()
      expect([tenant.countOf('in/a'), tenant.countOf('queued/a')]).toEqual([expected, expected])
    },
    { queueFanoutMax: 1 },
  )
})

describe.concurrent('quotas', () => {
  const NOT_RETAINED = ['retain.failed quota', 'message.dropped quota']
  step(
    'over retainTopicsMax, a message is refused, or else delivered but not retained',
    {
      qos0: delivered('sent', ...NOT_RETAINED),
      client: refused('0x97', ...NOT_RETAINED),
      device: refused('0x97', ...NOT_RETAINED),
      will: delivered('accepted', ...NOT_RETAINED),
      api: refused('QUOTA_EXCEEDED', ...NOT_RETAINED),
      connector: deadLetter(refused('sent', ...NOT_RETAINED), /retain/i),
      delayed: delivered('accepted', ...NOT_RETAINED),
    },
    async (tenant, origin, expected) => {
      await expectFate(tenant, origin, { topic: 'a', payload: 'x', retain: true }, expected)
      expect((await tenant.fetch('GET', '/retained/message?topic=a')).status).toBe(404)
    },
    { retainTopicsMax: 0 },
  )

  const DROPPED = 'message.dropped quota'
  step(
    'over persistentSessionBytesMax, a message is refused, or else delivered but not queued',
    {
      qos0: delivered('sent'),
      client: refused('0x97', DROPPED),
      device: refused('0x97', DROPPED),
      will: delivered('accepted', DROPPED),
      api: refused('QUOTA_EXCEEDED', DROPPED),
      // The connector retries, and each attempt is refused.
      connector: null,
      delayed: delivered('accepted', DROPPED),
    },
    async (tenant, origin, expected) => {
      await subscribePersistently(tenant, 'one')
      const message = { topic: 'queued/a', payload: 'too long' }
      if (expected !== null) return expectFate(tenant, origin, message, expected)
      await origin.send(tenant, message)
      await until(() => expect(tenant.eventsAbout('queued/a')).toContain(DROPPED))
      await tenant.flush()
      expect(tenant.countOf('queued/a')).toBe(0)
    },
    { persistentSessionBytesMax: 7 },
  )

  const OVER_FANOUT = 'message.dropped quota'
  step(
    'over queueFanoutMax',
    {
      // A QoS 0 message is only not queued, so the clean session still gets it.
      qos0: delivered('sent', OVER_FANOUT),
      client: refused('0x97', OVER_FANOUT),
      device: refused('0x97', OVER_FANOUT),
      will: refused('accepted', OVER_FANOUT),
      api: refused('QUOTA_EXCEEDED', OVER_FANOUT),
      connector: deadLetter(refused('sent', OVER_FANOUT), /queueFanoutMax/),
      delayed: refused('accepted', OVER_FANOUT),
    },
    async (tenant, origin, expected) => {
      await Promise.all([subscribePersistently(tenant, 'one'), subscribePersistently(tenant, 'two')])
      await expectFate(tenant, origin, { topic: 'queued/a', payload: 'x' }, expected)
    },
    { queueFanoutMax: 1 },
  )

  const OVER_RATE: Record<Kind, OverRate> = { ...forAll<OverRate>('waits'), api: 'refused', device: 'refused' }
  // The inbound rates count what a client, an API, a connector or a program publishes, and so no will.
  rateStep('inboundBytesPerSecondMax', { ...OVER_RATE, will: 'passes' }, false)
  rateStep('retainSetBytesPerSecondMax', OVER_RATE, true)
  rateStep('persistentFanoutBytesPerSecondMax', OVER_RATE, false)

  step(
    'over transientFanoutBytesPerSecondMax, a delivery is dropped',
    forAll(['message.dropped quota']),
    async (tenant, origin, expected) => {
      await exhaustRate(tenant, origin, false)
      await origin.send(tenant, { topic: 'queued/second', payload: 'x' })
      await until(() => expect(tenant.eventsAbout('queued/second')).toEqual(expected))
      await tenant.untilReceived('queued/first')
      expect(tenant.received).toHaveLength(1)
    },
    { transientFanoutBytesPerSecondMax: RATE },
  )
})

step('the live sample shows a message once, and no refused one', forAll(['seen']), async (tenant, origin, expected) => {
  const sampled = await sample(tenant, '$SYS/#', '#')
  await origin.send(tenant, { topic: '$SYS/refused', payload: 'refused' })
  await origin.send(tenant, { topic: 'a', payload: 'seen' })
  await tenant.untilReceived('a')
  await rig.broker.publish('end', 'end', { tenant: tenant.name })
  await until(() => expect(sampled).toEqual([...expected, 'end']))
})

step(
  'the events of a published message',
  {
    // events.md: only a client's PUBLISH emits `publish.routed`.
    qos0: ['publish.routed'],
    client: ['publish.routed', 'publish.acknowledged'],
    device: ['publish.routed', 'publish.acknowledged'],
    will: ['will.published'],
    api: [],
    connector: [],
    delayed: [],
  },
  async (tenant, origin, expected) => {
    const { id } = await tenant.api<{ id: string }>('POST', '/traces', { topic: 'a' })
    tenant.onClose(() => tenant.api('DELETE', `/traces/${id}`))
    await origin.send(tenant, { topic: 'a', payload: 'x', retain: true })
    await until(async () => {
      const { events } = await tenant.api<{ events: { type: string }[] }>('GET', `/traces/${id}`)
      expect(events.map(({ type }) => type).sort()).toEqual(['deliver.sent', 'retain.stored', ...expected].sort())
    })
  },
)

describe.concurrent("the broker's own message needs no permission, ignores rates and rules, and is sampled", () => {
  for (const { name, topic, tenant: tenantName, settings, cause } of BROKER_ORIGINS) {
    test(name, async ({ onTestFinished }) => {
      const rates = { inboundBytesPerSecondMax: RATE, persistentFanoutBytesPerSecondMax: RATE }
      const tenant = await rig.tenant({ ...settings, ...rates }, tenantName)
      onTestFinished(() => tenant.close())
      await subscribePersistently(tenant, 'one', ['queued/#', topic])
      await tenant.setRules({ name: 'none', filter: topic, drop: true })
      const sampled = await sample(tenant, topic)
      const publish = (to: string) => rig.broker.publish(to, 'x'.repeat(600 * RATE), { tenant: tenant.name, qos: 1 })
      await expect(publish(topic)).rejects.toThrow(/reserved/)
      // The tenant of `$SYS` was active before it got its quotas, so they take up to a second to apply.
      await until(() => expect(publish('queued/a')).rejects.toMatchObject({ code: 'QUOTA_EXCEEDED' }))
      const before = tenant.countOf(topic)
      await cause(tenant)
      await until(() => {
        const received = tenant.received.filter((message) => message.topic === topic).slice(before)
        expect(received).not.toEqual([])
        expect(sampled).toContain(received.at(-1)!.payload)
      })
      expect(tenant.eventsAbout(topic)).toEqual([])
    })
  }
})

async function subscribePersistently(tenant: Tenant, clientId: string, filters = ['queued/#']): Promise<MqttClient> {
  const client = await tenant.connect('reader', { clientId, clean: false, properties: { sessionExpiryInterval: 600 } })
  await client.subscribeAsync(filters, { qos: 1 })
  return client
}

/** What happens to a message while its tenant is over a rate. */
type OverRate = 'waits' | 'refused' | 'passes'

/** Uses up ten minutes of a rate of `RATE` bytes per second with one message. */
async function exhaustRate(tenant: Tenant, origin: Origin, retain: boolean): Promise<void> {
  await origin.send(tenant, { topic: 'queued/first', payload: 'x'.repeat(600 * RATE), retain })
  // The next delayed message must be stored before this one is due. Otherwise its client would wait, and not the message.
  if (origin.kind !== 'delayed') await tenant.untilReceived('queued/first')
}

/** Declares a column which checks that an origin's messages both count towards a rate and obey it. */
function rateStep(setting: string, expectations: Record<Kind, OverRate>, retain: boolean): void {
  const check = async (tenant: Tenant, origin: Origin, expected: OverRate) => {
    await subscribePersistently(tenant, 'one')
    await exhaustRate(tenant, origin, retain)
    const second = { topic: 'queued/second', payload: 'x', retain }
    const sending = origin.send(tenant, second)
    if (expected !== 'passes') {
      await tenant.untilReceived('queued/first')
      if (expected === 'refused') expect(await sending).toBe(origin.kind === 'device' ? '0x97' : 'QUOTA_EXCEEDED')
      await sleep(WAITING_MS)
      expect(tenant.countOf(second.topic)).toBe(0)
      await tenant.set({ [setting]: 0 })
    }
    if (expected !== 'refused') expect(await sending).toBe(DELIVERED[origin.kind].outcome)
    else await until(async () => expect(await origin.send(tenant, second)).toBe('accepted'))
    await tenant.untilReceived(second.topic)
    await tenant.flush()
    expect(tenant.countOf(second.topic)).toBe(1)
  }
  step(`over ${setting}`, expectations, check, { [setting]: RATE })
}

/** Opens the live sample of each filter, and returns a list that collects the sampled payloads. */
async function sample(tenant: Tenant, ...filters: string[]): Promise<string[]> {
  const payloads: string[] = []
  const controller = new AbortController()
  tenant.onClose(() => controller.abort())
  for (const filter of filters) {
    const path = `/messages/sample?filter=${encodeURIComponent(filter)}`
    const response = await tenant.fetch('GET', path, undefined, controller.signal)
    expect(response.status).toBe(200)
    const lines = createInterface(Readable.fromWeb(response.body as never))
    lines.on('error', () => {})
    lines.on('line', (line) => {
      if (!line.startsWith('data:')) return
      const { messages } = JSON.parse(line.slice('data:'.length)) as { messages: { payload: string }[] }
      payloads.push(...messages.map(({ payload }) => payload))
    })
    // The first event shows that the node has started to sample.
    await once(lines, 'line')
  }
  return payloads
}
