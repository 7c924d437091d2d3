/** Who may read, write and delete the certificates of a Sparkplug Aware tenant. */
import { describe, expect, test } from 'vitest'
import { originalFilter } from '../../../src/domain/sparkplug.ts'
import { repeatIfAllowed } from '../../support/repeat.ts'
import { until } from '../../support/wait.ts'
import { CERTIFICATES, type Client, PERSISTENT, Tenant, untilReceived, useBroker } from './rig.ts'

const NOT_AUTHORIZED = 0x87
const SECRET = 'spBv1.0/closed/NBIRTH/edge'
const OPEN = 'spBv1.0/open/NBIRTH/edge'
const ALL_COPIES = `${CERTIFICATES}#`
const OPEN_COPIES = `${CERTIFICATES}spBv1.0/open/#`
const ONE_GROUP = ['$sparkplug/#', 'spBv1.0/open/#', 'done']
const ALL_GROUPS = ['$sparkplug/#', 'spBv1.0/#', 'done']

useBroker()

/** The secret birth comes first, and also sorts first. A leak would therefore arrive before the open birth. */
async function publishBirths(tenant: Tenant): Promise<void> {
  const edge = await tenant.connect('edge')
  for (const topic of [SECRET, OPEN]) expect(await edge.publish(topic, 'birth')).toBe(0)
}

async function expectOnlyOpen(host: Client): Promise<void> {
  await untilReceived(host, CERTIFICATES + OPEN)
  expect(host.topics()).toEqual([CERTIFICATES + OPEN])
}

/** Returns the topics that the host receives for two new births. A last message shows that no more will come. */
async function copiesOfNewBirths(tenant: Tenant, host: Client): Promise<string[]> {
  await host.subscribe('done')
  await publishBirths(tenant)
  await (await tenant.connect('edge')).publish('done', '')
  await untilReceived(host, 'done')
  return host.got.splice(0).flatMap(({ topic }) => (topic === 'done' ? [] : topic))
}

test.each([
  ['$sparkplug/#', 'spBv1.0/#'],
  ['$sparkplug/+/#', 'spBv1.0/#'],
  ['$sparkplug/certificates/#', 'spBv1.0/#'],
  ['$sparkplug/+/+/g/+/e', 'spBv1.0/g/+/e'],
  ['$sparkplug/certificates/spBv1.0//NBIRTH/', 'spBv1.0//NBIRTH/'],
  ['$share/a/$sparkplug/#', '$share/a/spBv1.0/#'],
  ['$oshare/$sparkplug/$sparkplug/certificates/spBv1.0/g/#', '$oshare/$sparkplug/spBv1.0/g/#'],
  ['$share/$sparkplug/certificates/#', null],
  ['$sparkplug/certificates', null],
  ['$sparkplug/other/#', null],
  ['$sparkplug/certificates/spAv1.0/#', null],
  ['a/$sparkplug/#', null],
  ['#', null],
])('the original filter of %s is %s', (filter, original) => {
  expect(originalFilter(filter)).toBe(original)
})

describe.each(['full', 'remote'] as const)('a provider that grants whole filters (%s)', (provider) => {
  test('refuses a subscription that reaches a copy of a denied topic', async () => {
    const tenant = await Tenant.aware()
    tenant.allow(provider, ONE_GROUP)
    await publishBirths(tenant)
    const host = await tenant.connect('host')
    for (const filter of ['$sparkplug/#', '$sparkplug/+/+/+/+/+', CERTIFICATES + SECRET, `$share/g/${ALL_COPIES}`])
      expect(await host.subscribe(filter), filter).toBe(NOT_AUTHORIZED)
    expect(await host.subscribe(OPEN_COPIES)).toBe(1)
    await expectOnlyOpen(host)
  })

  test('needs the permission for the copy too', async () => {
    const tenant = await Tenant.aware()
    tenant.allow(provider, ['spBv1.0/#'])
    expect(await (await tenant.connect('host')).subscribe(OPEN_COPIES)).toBe(NOT_AUTHORIZED)
  })
})

describe.each(['partial', 'any'] as const)('a provider that checks each delivery (%s)', (provider) => {
  test.each([
    ['live', ALL_COPIES, {}],
    ['persistent', ALL_COPIES, { ...PERSISTENT, clientId: 'host' }],
    ['shared', `$share/g/${ALL_COPIES}`, {}],
    ['shared and persistent', `$share/g/${ALL_COPIES}`, { ...PERSISTENT, clientId: 'host' }],
  ])('withholds a denied copy: %s', async (_name, filter, options) => {
    const tenant = await Tenant.aware()
    tenant.allow(provider, ONE_GROUP)
    const host = await tenant.connect('host', options)
    expect(await host.subscribe(filter)).toBe(1)
    await publishBirths(tenant)
    await expectOnlyOpen(host)
  })

  test('withholds a denied copy: retained', async () => {
    const tenant = await Tenant.aware()
    tenant.allow(provider, ONE_GROUP)
    await publishBirths(tenant)
    const host = await tenant.connect('host')
    await host.subscribe(ALL_COPIES)
    await expectOnlyOpen(host)
  })
})

describe.each(['full', 'partial'] as const)('a revocation of the original topic (%s)', (provider) => {
  test('applies to the copies that are already queued', async () => {
    const tenant = await Tenant.aware()
    const session = { ...PERSISTENT, clientId: 'host' }
    tenant.allow(provider, ALL_GROUPS)
    const before = await tenant.connect('host', session)
    await before.subscribe(ALL_COPIES)
    await before.mqtt.endAsync()
    await publishBirths(tenant)
    tenant.allow(provider, ONE_GROUP)
    await expectOnlyOpen(await tenant.connect('host', session))
  })

  test.each([ALL_COPIES, `$share/g/${ALL_COPIES}`])('applies to an open subscription to %s', async (filter) => {
    const tenant = await Tenant.aware()
    tenant.allow(provider, ALL_GROUPS)
    const host = await tenant.connect('host')
    await host.subscribe(filter)
    expect(await copiesOfNewBirths(tenant, host)).toContain(CERTIFICATES + SECRET)
    tenant.allow(provider, ONE_GROUP)
    await until(async () => expect(await copiesOfNewBirths(tenant, host)).not.toContain(CERTIFICATES + SECRET))
  })
})

test.each(['full', 'partial'] as const)(
  'the setting applies to the connections that are open (%s)',
  async (provider) => {
    const tenant = new Tenant()
    tenant.allow(provider, ONE_GROUP)
    const host = await tenant.connect('host')
    expect(await host.subscribe(ALL_COPIES)).toBe(1)
    await tenant.set({ sparkplugAware: true })
    expect(await copiesOfNewBirths(tenant, host)).toEqual(provider === 'full' ? [] : [CERTIFICATES + OPEN])

    await tenant.set({ sparkplugAware: false })
    const edge = await tenant.connect('edge')
    await until(async () => {
      await edge.publish(CERTIFICATES + SECRET, 'ordinary')
      expect(host.topics()).toContain(CERTIFICATES + SECRET)
    })
  },
)

test('a stream replays only the copies of topics that its reader may read', async () => {
  const tenant = await Tenant.aware()
  await tenant.api('POST', '/streams', { name: 's', filters: ['$sparkplug/#'], partitions: 1 })
  await publishBirths(tenant)
  tenant.allow('full', ONE_GROUP)
  for (const filter of ['$stream/s@earliest', `$stream/s@earliest/${ALL_COPIES}`]) {
    const host = await tenant.connect('host')
    expect(await host.subscribe(filter)).toBe(1)
    await expectOnlyOpen(host)
  }
  tenant.allow('remote', ONE_GROUP)
  const host = await tenant.connect('host')
  expect(await host.subscribe(`$stream/s@earliest/${ALL_COPIES}`)).toBe(NOT_AUTHORIZED)
  expect(await host.subscribe(`$stream/s@earliest/${OPEN_COPIES}`)).toBe(1)
  await expectOnlyOpen(host)
})

test('with the setting off, births are not copied and the prefix is ordinary', async () => {
  const tenant = new Tenant()
  tenant.allow('full', ['$sparkplug/#'])
  await publishBirths(tenant)
  expect(await tenant.retainedTopics()).toEqual([])
  expect(await (await tenant.connect('edge')).publish(CERTIFICATES + SECRET, 'mine', true)).toBe(0)
  const host = await tenant.connect('host')
  await host.subscribe('$sparkplug/#')
  await untilReceived(host, CERTIFICATES + SECRET)
})

test('no client, will, API call, delayed message or rule writes under the prefix', async () => {
  const tenant = await Tenant.aware()
  const edge = await tenant.connect('edge')
  for (const topic of [CERTIFICATES + OPEN, '$sparkplug/other']) {
    expect(await edge.publish(topic, 'forged', true)).toBe(NOT_AUTHORIZED)
    expect(await edge.publish(`$delayed/1/${topic}`, 'forged', true)).toBeGreaterThanOrEqual(0x80)
    const will = { topic, payload: Buffer.from('forged'), retain: true }
    await expect(tenant.connect('edge', { will })).rejects.toMatchObject({ code: NOT_AUTHORIZED })
    const rules = [{ name: 'forge', filter: 'a', publish: { topic, retain: true } }]
    for (const response of [
      await tenant.fetch('POST', '/publish', { topic, payload: 'forged', retain: true }),
      await tenant.fetch('PUT', '/retained/message', { topic, payload: 'forged' }),
      await tenant.fetch('PUT', '/rules', { rules }),
    ]) {
      expect([response.status, await response.text()]).toEqual([400, expect.stringMatching(/reserved|only the broker/)])
    }
  }
  expect(await tenant.retainedTopics()).toEqual([])
})

test('a will and a rule from before the setting was turned on write nothing under the prefix', async () => {
  const tenant = new Tenant()
  const publish = { topic: '$sparkplug/{topic}', retain: true }
  await repeatIfAllowed(() => tenant.api('PUT', '/rules', { rules: [{ name: 'old', filter: 'a', publish }] }))
  const will = { topic: CERTIFICATES + OPEN, payload: Buffer.from('forged'), retain: true }
  await tenant.connect('edge', { will, clientId: 'edge' })
  await tenant.set({ sparkplugAware: true })
  const edge = await tenant.connect('edge', { clientId: 'edge' })
  expect(await edge.publish('a', 'forged')).toBe(0)
  await edge.publish(SECRET, 'birth')
  expect(await tenant.retainedTopics()).toEqual([CERTIFICATES + SECRET])
})

test('what was retained before stays, under the new read permission, until a birth replaces it', async () => {
  const tenant = new Tenant()
  const edge = await tenant.connect('edge')
  for (const topic of [SECRET, OPEN]) await edge.publish(CERTIFICATES + topic, 'earlier', true)
  await tenant.set({ sparkplugAware: true })
  await edge.publish(OPEN, 'birth')
  expect(await tenant.retainedTopics()).toEqual([CERTIFICATES + SECRET, CERTIFICATES + OPEN])
  tenant.allow('partial', ONE_GROUP)
  const host = await tenant.connect('host')
  await host.subscribe(ALL_COPIES)
  await expectOnlyOpen(host)
  expect(String(host.got[0]!.payload)).toBe('birth')
})

test('an operator deletes certificates by topic or filter, and a client by an empty birth', async () => {
  const tenant = await Tenant.aware()
  await publishBirths(tenant)
  await tenant.api('DELETE', `/retained/message?topic=${encodeURIComponent(CERTIFICATES + SECRET)}`)
  expect(await tenant.retainedTopics()).toEqual([CERTIFICATES + OPEN])
  await tenant.api('DELETE', `/retained?filter=${encodeURIComponent(ALL_COPIES)}`)
  expect(await tenant.retainedTopics()).toEqual([])
  await publishBirths(tenant)
  await (await tenant.connect('edge')).publish(OPEN, '', true)
  expect(await tenant.retainedTopics()).toEqual([CERTIFICATES + SECRET])
})
