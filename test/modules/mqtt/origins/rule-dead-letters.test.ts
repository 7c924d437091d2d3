/** What becomes of the input of a rule that fails, on a real broker. */
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from 'vitest'
import type { Result } from '../../../../src/api-client/client.ts'
import { SpaceCeilings } from '../../../../src/domain/space-ceiling.ts'
import type { ConnectFields } from '../../../clients/conformance/wire.ts'
import { rawConnect } from '../../../support/raw-connect.ts'
import { until } from '../../../support/wait.ts'
import { ORIGINS } from './origins.ts'
import { Rig } from './rig.ts'

type Page = Result<'GET /tenants/{tenant}/rules/{name}/dead-letters'>

let rig: Rig
beforeAll(async () => {
  rig = await Rig.start()
})
afterAll(() => rig.stop())

// The two rules of the manual.
const STAMP = { name: 'stamp', filter: 'site/#', set: { payload: "merge(payload, {'sender': clientId})" } }
const SPLIT = {
  name: 'split',
  filter: 'gateway/+',
  forEach: 'payload.readings',
  publish: { topic: 'sensors/{item.id}', payload: 'item.value' },
  drop: true,
}
const PERSISTENT = { clean: false, properties: { sessionExpiry: 600 } }

const readings = (length: number): object[] => Array.from({ length }, (_, id) => ({ id, value: id }))
const listOf = (items: object[]): string => JSON.stringify({ readings: items })

async function tenantWith(rule: { name: string }, settings?: object) {
  const tenant = await rig.tenant(settings)
  onTestFinished(() => tenant.close())
  await tenant.setRules(rule)
  const path = `/rules/${rule.name}/dead-letters`
  const connect = async (fields: ConnectFields = {}) => {
    const port = Number(new URL(rig.broker.url).port)
    const client = await rawConnect(port, { clientId: 'c', username: `${tenant.name}/device`, ...fields })
    tenant.onClose(() => client.drop())
    return client
  }
  /** Returns the messages that the tenant's subscriber has received since the last call. */
  const seen = async () => {
    await tenant.flush()
    const received = tenant.received.splice(0).filter(({ topic }) => !topic.startsWith('flush/'))
    return received.map(({ topic, payload }) => `${topic} ${payload}`)
  }
  const letters = async () => (await tenant.api<Page>('GET', `${path}?payload=true`)).deadLetters
  return { tenant, path, connect, seen, letters, retry: () => tenant.fetch('POST', `${path}/retry`) }
}

test.each([300, 1_000])('a list of %i readings reaches clean and persistent subscribers, in order', async (count) => {
  const { connect, seen, letters } = await tenantWith(SPLIT)
  const reader = await connect({ ...PERSISTENT, clientId: 'reader' })
  await reader.subscribe('sensors/#', 1)
  expect(await (await connect(PERSISTENT)).publish('gateway/g1', listOf(readings(count)), { qos: 2 })).toBe(0)
  expect(await seen()).toEqual(readings(count).map((_, id) => `sensors/${id} ${id}`))
  for (let id = 0; id < count; id++) expect((await reader.receive()).topic).toBe(`sensors/${id}`)
  expect(await letters()).toEqual([])
})

test('the good items of a list are delivered once, and the bad ones when their rule is corrected', async () => {
  const { tenant, connect, seen, letters, retry } = await tenantWith(SPLIT)
  const payload = listOf(readings(10).with(3, { value: 3 }).with(7, { id: 7 }))
  expect(await (await connect()).publish('gateway/g1', payload, { qos: 1 })).toBe(0)
  const error = 'Message rule "split" has failed in publish.topic: item 3 and 1 more: no such field: id'
  expect(await letters()).toMatchObject([{ reason: 'rule-failed', error, message: { topic: 'gateway/g1', payload } }])
  expect(await seen()).toEqual([0, 1, 2, 4, 5, 6, 8, 9].map((id) => `sensors/${id} ${id}`))
  expect(tenant.eventsAbout('gateway/g1')).toEqual([])

  expect(await (await retry()).text()).toContain('no such field: id')
  expect([await seen(), await letters()]).toMatchObject([[], [{ sequence: 1 }]])

  const topic = "sensors/{item.?id.orValue('unknown')}"
  await tenant.setRules({ ...SPLIT, publish: { topic, payload: 'item.value' } })
  await retry()
  expect([await seen(), await letters()]).toMatchObject([['sensors/unknown 3'], [{ sequence: 2 }]])
  await tenant.setRules({ ...SPLIT, publish: { topic, payload: 'item.?value.orValue(0)' } })
  await retry()
  expect([await seen(), await letters()]).toEqual([['sensors/7 0'], []])
})

test.each([
  [4, 1, 0],
  [4, 2, 0],
  [5, 1, 0x99],
  [5, 2, 0x99],
] as const)(
  'plain text for `stamp` over protocol %i at QoS %i is stored before its response',
  async (version, qos, code) => {
    const { tenant, path, connect, seen, letters, retry } = await tenantWith(STAMP)
    const client = await connect(version === 5 ? PERSISTENT : { version, clean: false })
    expect(await client.publish('site/a', 'secret', { qos })).toBe(code)
    expect(await letters()).toMatchObject([{ message: { payload: 'secret' } }])
    expect(JSON.stringify(await tenant.api('GET', `${path}?payload=false`))).not.toContain('secret')
    expect([await seen(), tenant.eventsAbout('site/a')]).toEqual([[], []])
    await tenant.setRules({ ...STAMP, set: { payload: "text + ' ' + user + ' ' + clientId" } })
    await retry()
    expect([await seen(), await letters()]).toEqual([['site/a secret device c'], []])
  },
)

test.each(ORIGINS.filter(({ kind }) => kind !== 'qos0'))(
  'a failed list of $name is a dead letter',
  async ({ send }) => {
    const { tenant, letters } = await tenantWith({ ...SPLIT, filter: 'in/#' } as typeof SPLIT)
    await send(tenant, { topic: 'in/a', payload: listOf([{ id: 1, value: 1 }, {}]) })
    await tenant.untilReceived('sensors/1')
    await until(async () => expect(await letters()).toHaveLength(1))
  },
)

test('a message at QoS 0 is no dead letter, and goes on', async () => {
  const { connect, seen, letters } = await tenantWith(SPLIT)
  const client = await connect()
  const payload = listOf([{ id: 1, value: 1 }, {}])
  await client.publish('gateway/g1', payload)
  await client.expectSilence()
  expect([await seen(), await letters()]).toEqual([[`gateway/g1 ${payload}`, 'sensors/1 1'], []])
})

test('a retry replaces no newer retained message, and works after its rule is deleted', async () => {
  const { tenant, connect, letters, retry } = await tenantWith(STAMP)
  const client = await connect()
  await client.publish('site/a', 'old', { qos: 1, retain: true })
  await client.publish('site/a', '{}', { qos: 1, retain: true })
  await tenant.setRules()
  await retry()
  expect(await letters()).toEqual([])
  expect(await tenant.api('GET', '/retained?payload=true')).toMatchObject({ messages: [{ payload: '{"sender":"c"}' }] })
})

test('a broken rule keeps what it refuses', async () => {
  const rule = { name: 'deep', filter: 'in/#', set: { topic: 'a/b/c/d/e' } }
  const { tenant, connect, seen, letters, retry } = await tenantWith(rule)
  await tenant.set({ topicLevelsMax: 3 })
  expect(await (await connect()).publish('in/a', 'x', { qos: 1 })).toBe(0x99)
  expect(await letters()).toHaveLength(1)
  await tenant.set({ topicLevelsMax: 9 })
  await retry()
  expect(await seen()).toEqual(['a/b/c/d/e x'])
})

test('an input that does not fit the storage quota is refused without outputs, until dead letters are deleted', async () => {
  const { tenant, path, connect, seen, letters } = await tenantWith(SPLIT, { persistentSessionBytesMax: 3_000 })
  const client = await connect()
  const send = () => client.publish('gateway/g1', listOf([{ id: 1, value: 1 }, { pad: 'x'.repeat(2_000) }]), { qos: 1 })
  expect(await send()).toBe(0)
  // The quota counts a stored message a moment later.
  await until(async () => expect(await send()).toBe(0x97))
  expect(await seen()).toEqual((await letters()).map(() => 'sensors/1 1'))
  await tenant.api('POST', `${path}/purge`)
  await until(async () => expect(await send()).toBe(0))
})

test('while disk space is short, a failing input is refused without outputs, and others pass', async () => {
  const { tenant, connect, seen, letters } = await tenantWith(SPLIT)
  const ceiling = { bytes: 0, largest: { kind: 'dead-letters', name: '$rule/split' } } as const
  const spy = vi.spyOn(SpaceCeilings.prototype, 'of').mockReturnValue(ceiling as never)
  onTestFinished(() => spy.mockRestore())
  const payload = listOf([{ id: 1, value: 1 }, {}])
  const response = await tenant.fetch('POST', '/publish', { topic: 'gateway/g1', payload, qos: 1 })
  expect(await response.text()).toContain('flockmq rules dead-letters delete split --all')
  expect(await (await connect()).publish('gateway/g1', listOf([{ id: 2, value: 2 }]), { qos: 1 })).toBe(0)
  expect([await seen(), await letters()]).toEqual([['sensors/2 2'], []])
})
