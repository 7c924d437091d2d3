/** The rules step under faults and load, with a virtual clock. test/modules/mqtt/origins has what users see of it. */

import { expect, test, vi } from 'vitest'
import { BrokerError } from '../../../../src/base/errors.ts'
import { systemClock, systemRandom } from '../../../../src/base/time/clock.ts'
import { ChangeFilter } from '../../../../src/features/rules/change-filter.ts'
import { ChangeMemory } from '../../../../src/features/rules/memory.ts'
import { RulesStep } from '../../../../src/features/rules/step.ts'
import { LastValues } from '../../../../src/retain/last-values.ts'
import { compileRules, parseRules } from '../../../../src/rules/compile.ts'
import { realScheduler } from '../../../support/scheduler.ts'
import { LocalRanges } from '../../retain/harness.ts'
import { identityOf, messageOf } from '../session/values.ts'
import { Harness, type HarnessOptions } from './harness.ts'

const TENANT = identityOf().tenant
const COPY = { name: 'copy', filter: 'in', publish: { topic: 'out' } }
const PERSISTENT = { cleanStart: false, properties: { sessionExpiryInterval: 60 } }
const NO_QUORUM = new BrokerError('NO_QUORUM', 'no quorum')

async function start(rule: object, options: HarnessOptions = {}, isBuiltIn = false) {
  const definitions = parseRules([rule]).map((each) => (isBuiltIn ? { ...each, builtIn: true as const } : each))
  const set = compileRules(definitions, { tenant: TENANT, topicProblem: () => null })
  const ranges = new LocalRanges()
  const values = new LastValues(ranges, ranges.observer)
  const memory = new ChangeMemory({
    clock: systemClock,
    random: systemRandom,
    step: (...args) => values.step(...args, Infinity),
  })
  const rules = new RulesStep(
    () => ({ set, listed: [], version: '1', failed() {}, warned() {} }),
    new ChangeFilter(memory, systemClock),
    { isEnabled: false, ceilingRefusal: () => null, add: async () => false },
    systemClock,
  )
  const harness = await new Harness({ ...options, router: { rules, ...options.router } }).start()
  return { harness, counters: set.counters[0]! }
}

test('the acknowledgement waits for an output, and after a failure `changed` sends it again', async () => {
  const { harness } = await start({ ...COPY, changed: 'text' })
  await harness.subscriber('out', 1, { ...PERSISTENT, clientId: 'reader' })
  const client = await harness.connect()
  const codes: number[] = []
  for (const error of [NO_QUORUM, null, null]) {
    harness.inbox.insertError = error
    client.publish('in', 'same', { qos: 1 })
    codes.push((await client.expect('puback')).reasonCode)
  }
  expect(codes).toEqual([0x83, 0, 0x10])
  expect(harness.inbox.inserted.map(({ message }) => message.topic)).toEqual(['out', 'out'])
})

test('a message that `changed` skips fails with the output that stands for it', async () => {
  const { harness } = await start({ ...COPY, changed: 'text' })
  await harness.subscriber('out', 1, { ...PERSISTENT, clientId: 'reader' })
  const client = await harness.connect()
  harness.inbox.insertError = NO_QUORUM
  client.send(client.publishOf('in', 'same', { qos: 1 }), client.publishOf('in', 'same', { qos: 1 }))
  expect([(await client.expect('puback')).reasonCode, (await client.expect('puback')).reasonCode]).toEqual([0x83, 0x83])
})

test('a refused QoS 2 publish is released before its PUBREC, and does not fail the next one in flight', async () => {
  const { harness } = await start({ name: 'valid', filter: 'in', require: "text == 'good'" })
  const client = await harness.connect({ ...PERSISTENT, clientId: 'p' })
  harness.inbox.releases.shut()
  client.send(client.publishOf('in', 'bad', { qos: 2 }), client.publishOf('in', 'good', { qos: 2 }))
  await harness.settle()
  expect(client.lines()).toEqual([])
  harness.inbox.releases.open()
  expect([(await client.expect('pubrec')).reasonCode, (await client.expect('pubrec')).reasonCode]).toEqual([0x99, 0x10])
  expect(harness.eventsOf('publish.failed')).toEqual([])
  expect(harness.inbox.calls.filter((call) => /^re(lease|fuse)/.test(call))).toEqual(['release p'])
})

test('a node without metadata routes nothing, and afterwards applies the rules', async () => {
  const metadata = { missing: true, arrival: () => null }
  const { harness } = await start(COPY, { router: { metadata } })
  const subscriber = await harness.subscriber('#')
  const client = await harness.connect()
  client.publish('in', 'dropped')
  client.publish('other', 'refused', { qos: 1 })
  expect((await client.expect('puback')).reasonCode).toBe(0x83)
  expect(harness.eventsOf('message.dropped')).toMatchObject([{ detail: { reason: 'unavailable', topic: 'in' } }])
  metadata.missing = false
  client.publish('in', 'x')
  client.publish('other', 'y')
  await harness.settle()
  expect(subscriber.payloads()).toEqual(['x', 'x', 'y'])
})

test.each([0, 1] as const)('a built-in copy at QoS %i is retried, and never fails its input', async (qos) => {
  const { harness, counters } = await start({ ...COPY, publish: { topic: 'out', retain: true } }, {}, true)
  const client = await harness.connect()
  harness.retain.setError = NO_QUORUM
  client.publish('in', 'birth', { qos })
  await harness.settle()
  harness.retain.setError = null
  await harness.run(1_000)
  await harness.settle()
  expect([...harness.retain.topics.keys()]).toEqual(['out'])
  expect(client.lines()).toHaveLength(qos)

  harness.retain.setError = new BrokerError('QUOTA_EXCEEDED', 'full')
  client.publish('in', 'birth', { qos })
  await harness.settle()
  expect(client.arrived()).toMatchObject(new Array(2 * qos).fill({ reasonCode: 0x10 }))
  expect(counters.errors).toBe(1)
})

test.each([
  ['a retained output waits', { publish: { topic: 'out', retain: true } }, false, false],
  ['a message that is no longer retained does not', { set: { retain: false } }, true, true],
])('a will waits for the rates of what is stored: %s', async (_name, action, retain, passes) => {
  const settings = { retainSetsPerSecondMax: 1 }
  const { harness, counters } = await start({ name: 'r', filter: 'in', ...action }, { settings })
  const use = harness.quotas.of(TENANT)
  use.charge(use.rates.retainSetsPerSecond, 100)
  const done = vi.fn()
  harness.router.admit('will', TENANT, messageOf({ topic: 'in', retain }), done)
  expect(done).toHaveBeenCalledTimes(passes ? 1 : 0)
  expect(counters.matched).toBe(0)
})

test('a burst of expensive messages is spread over turns, from a client and from the API', async () => {
  // Each evaluation takes 3 ms.
  let evaluations = () => 0
  const scheduler = realScheduler({ monotonic: () => 3 * evaluations() })
  const { harness, counters } = await start(COPY, { router: { scheduler } })
  evaluations = () => counters.matched
  const subscriber = await harness.subscriber('out')
  const client = await harness.connect()
  const payloads = [...'abcdefgh']
  client.send(...payloads.map((payload) => client.publishOf('in', payload)))
  expect(counters.matched).toBe(2)
  await harness.settle(20)
  expect(subscriber.payloads()).toEqual(payloads)

  const batch = payloads.map((payload) => harness.router.publish('api', TENANT, messageOf({ topic: 'in', payload })))
  expect(counters.matched).toBe(payloads.length + 2)
  await Promise.all(batch)
  await harness.settle()
  expect(subscriber.payloads()).toEqual(payloads)
})

test('a burst behind an asynchronous authorizer is spread over turns too', async () => {
  let nowMs = 0
  const permissions = { all: false, publish: async () => true, subscribe: () => true, receive: () => true }
  const { harness, counters } = await start(COPY, {
    auth: { authenticate: () => ({ result: 'accepted', identity: { ...identityOf(), permissions } }) },
    router: { scheduler: realScheduler({ monotonic: () => (nowMs += 3) }) },
  })
  const client = await harness.connect()
  client.send(...Array.from({ length: 20 }, () => client.publishOf('in', 'x')))
  await harness.settle(2)
  expect(counters.matched).toBeLessThan(10)
  await harness.until(() => counters.matched === 20)
})

test('the time of rules is counted for their tenant', async () => {
  let nowMs = 0
  const { harness } = await start(COPY, { router: { clock: { ...systemClock, monotonic: () => (nowMs += 3) } } })
  const client = await harness.connect()
  client.send(client.publishOf('in', 'x'))
  await harness.settle()
  const counter = vi.fn()
  harness.router.collect({ counter } as never)
  expect(counter).toHaveBeenCalledWith('flockmq_rule_seconds_total', expect.any(String), 0.003, { tenant: TENANT })
})

test('a publish that has waited for its authorization is not overtaken while the turn has no time left', async () => {
  let allow = (_isAllowed: boolean): void => {}
  const decisions = [new Promise<boolean>((resolve) => (allow = resolve))]
  const permissions = { all: false, publish: () => decisions.pop() ?? true, subscribe: () => true, receive: () => true }
  let nowMs = 0
  const scheduler = realScheduler({ monotonic: () => nowMs })
  const { harness } = await start(COPY, {
    auth: { authenticate: () => ({ result: 'accepted', identity: { ...identityOf(), permissions } }) },
    router: { scheduler },
  })
  const subscriber = await harness.subscriber('other')
  const client = await harness.connect()
  client.send(client.publishOf('other', 'first', { qos: 1 }), client.publishOf('other', 'second', { qos: 1 }))
  scheduler.begin()
  nowMs += 100
  allow(true)
  await harness.settle()
  expect(subscriber.payloads()).toEqual(['first', 'second'])
})

test("a gateway's message waits unrouted while its tenant has many outputs pending, and a light one does not", async () => {
  const { harness, counters } = await start({ ...COPY, forEach: 'payload', drop: true })
  for (let i = 0; i < 32; i++) {
    await harness.subscriber('out', 1, { ...PERSISTENT, clientId: `reader${i}` })
    // Admission control counts an arrival until its next ticks.
    await harness.world.run(100)
  }
  const gateways = [await harness.connect({ clientId: 'g1' }), await harness.connect({ clientId: 'g2' })]
  const light = await harness.connect({ clientId: 'light' })
  const readings = JSON.stringify(new Array(200).fill(1))
  harness.inbox.inserts.shut()
  for (const each of gateways) each.send(each.publishOf('in', readings, { qos: 1 }))
  const viaApi = harness.router.publish('api', TENANT, messageOf({ topic: 'in', payload: readings, qos: 1 }))
  light.send(light.publishOf('other', 'x', { qos: 1 }))
  await harness.settle()
  expect([counters.matched, light.lines().length]).toEqual([1, 1])
  harness.inbox.inserts.open()
  await viaApi
  await harness.settle()
  expect([counters.matched, ...gateways.map((each) => each.lines().length)]).toEqual([3, 1, 1])
})
