/** The stream catalog and recording, on one simulated cluster. Each test uses its own streams and topics. */

import { afterEach, beforeAll, describe, expect, test, vi } from 'vitest'
import { BrokerError } from '../../../src/base/errors.ts'
import { NOT_FORMED } from '../../../src/cluster/feature-gates.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { type Message, NO_BYTES, NO_EXPIRY } from '../../../src/domain/message.ts'
import { streamInbox } from '../../../src/domain/stream-inbox.ts'
import { hasStoredData } from '../../../src/features/has-data.ts'
import type { MetaChange } from '../../../src/kv/meta/index.ts'
import { MetaState } from '../../../src/kv/meta/state.ts'
import type { Stream } from '../../../src/stream/contract.ts'
import { parseStreamDefinition, STREAMS_PER_TENANT_MAX } from '../../../src/stream/definition.ts'
import type { Machine } from './node.ts'
import { connected, PERSISTENT_SESSION, TENANT } from './scripted-client.ts'
import { settledCluster } from './settled-cluster.ts'
import { PRESENCE_TENANT } from './setup.ts'
import { BrokerWorld } from './world.ts'

const acme = TENANT as TenantId
let it: BrokerWorld

beforeAll(async () => {
  it = await settledCluster(5, 3)
})
afterEach(() => void vi.restoreAllMocks())

const at = (index: number): Machine => it.machines[index]!
const partsOf = (index: number) => at(index).node!.dataPlane.parts
const catalogOf = (index: number) => partsOf(index).streams.catalog
const resolve = <Result>(promise: Promise<Result>): Promise<Result> => it.world.resolve(promise)
const define = (name: string, filters: string[], more = {}, tenant = acme) =>
  parseStreamDefinition(tenant, name, { filters, ...more })
const create = (...definition: Parameters<typeof define>) => resolve(catalogOf(0).create(define(...definition)))

function publish(topic: string, payload: string, tenant = acme): Promise<number> {
  const fields = { qos: 1, retain: false, properties: NO_BYTES, expirySeconds: NO_EXPIRY, timestamp: 1 } as const
  const message: Message = { ...fields, topic, payload: Buffer.from(payload), publisher: 'api' }
  return resolve(partsOf(1).router.publish('api', tenant, message))
}

async function payloadsOf(stream: Stream): Promise<string[]> {
  const all = { filter: null, start: 0, end: null, messagesMax: 1_000, bytesMax: 2 ** 20 }
  const payloads: string[] = []
  for (let partition = 0; partition < stream.partitions; partition++) {
    const { records } = await resolve(partsOf(2).streams.store.read(stream, partition, all))
    payloads.push(...records.map(({ message }) => Buffer.from(message.payload).toString()))
  }
  return payloads
}

async function routesOf(stream: Stream): Promise<string[]> {
  const { routes } = await resolve(partsOf(2).dist.routes(stream.tenant, { limit: 1_000 }))
  const own = routes.filter(({ receiver }) => receiver.kind === 'inbox' && receiver.inbox === streamInbox(stream))
  return own.map(({ filter }) => filter).sort()
}

function metric(name: string, labels: Record<string, string>): number {
  let sum = 0
  const add = (each: string, _help: string, value: number, own: Record<string, string> = {}) => {
    if (each === name && Object.entries(labels).every(([key, text]) => own[key] === text)) sum += value
  }
  for (const { node } of it.up)
    node!.dataPlane.parts.streams.catalog.collect({ gauge: add, counter: add, histogram() {} })
  return sum
}

describe('recording', () => {
  test('every QoS and source is recorded once, also with overlapping filters', async () => {
    const stream = await create('all', ['all/#', 'all/+', '+/t'], { partitions: 3 })
    const will = { topic: 'all/t', payload: Buffer.from('will'), qos: 1, retain: false } as const
    const client = await connected(it, at(1), { id: 'source', will })
    client.send({ cmd: 'publish', topic: 'all/t', payload: '0', qos: 0, retain: false, dup: false })
    for (const qos of [1, 2] as const) expect((await resolve(client.publish('all/t', `${qos}`, { qos }))).code).toBe(0)
    expect(await publish('all/t', 'api')).toBe(1)
    expect((await resolve(client.publish('$delayed/1/all/t', 'delayed'))).code).toBe(0)
    expect((await resolve(client.publish('elsewhere', 'none'))).code).toBe(0x10)
    await it.world.run(3_000)
    client.leave('cut')
    await it.world.run(3_000)
    expect(await payloadsOf(stream)).toEqual(['0', '1', '2', 'api', 'delayed', 'will'])
    expect(metric('flockmq_stream_recorded_total', { stream: 'all' })).toBe(6)
    expect(metric('flockmq_stream_messages', { stream: 'all' })).toBe(6)
    expect(metric('flockmq_stream_oldest_age_seconds', { stream: 'all' })).toBeGreaterThan(5)
  })

  test('presence states are recorded', async () => {
    const stream = await create('seen', ['$presence/#'], {}, PRESENCE_TENANT as TenantId)
    const client = await connected(it, at(1), { id: 'device', username: `${PRESENCE_TENANT}/u` })
    await it.world.run(1_000)
    client.leave('disconnect')
    await it.world.run(3_000)
    expect((await payloadsOf(stream)).map((state) => JSON.parse(state).online)).toEqual([true, false])
  })

  test('the PUBACK waits for the write, and a failed write fails the publish', async () => {
    await create('covered', ['covered'])
    const client = await connected(it, at(1), { id: 'covered' })
    const append = vi.spyOn(partsOf(1).streams.store, 'append').mockImplementation(() => {})
    let code: number | null = null
    void client.publish('covered', 'x').then((answer) => (code = answer.code))
    await it.world.run(1_000)
    expect(code).toBeNull()
    append.mock.calls[0]![3](new BrokerError('NO_QUORUM', 'No quorum'), null)
    await it.world.runUntil(() => code !== null)
    expect(code).toBeGreaterThanOrEqual(0x80)
    expect(metric('flockmq_stream_failed_total', { stream: 'covered', reason: 'unavailable' })).toBe(1)
  })

  test('a publish to a lost partition fails and repairs it, and so does a read', async () => {
    const configure = vi.spyOn(partsOf(0).streams.store, 'configure').mockResolvedValue()
    const [written, read] = [await create('lost', ['lost']), await create('unread', ['unread'])]
    configure.mockRestore()
    const client = await connected(it, at(1), { id: 'lost' })
    expect((await resolve(client.publish('lost', 'refused'))).code).toBeGreaterThanOrEqual(0x80)
    expect((await resolve(client.publish('lost', 'kept'))).code).toBe(0)
    expect(await payloadsOf(written)).toEqual(['kept'])
    expect(await routesOf(written)).toEqual(['lost'])
    await expect(payloadsOf(read)).rejects.toMatchObject({ code: 'NOT_FOUND' })
    await it.world.run(1_000)
    expect(await payloadsOf(read)).toEqual([])
  })

  test('an update that finds a partition lost does not use its offsets again', async () => {
    const configure = vi.spyOn(partsOf(0).streams.store, 'configure').mockResolvedValue()
    const stream = await create('updated', ['updated'])
    configure.mockRestore()
    await resolve(catalogOf(0).update({ ...define('updated', ['updated']), retentionMs: 60_000 }))
    const [status] = await resolve(partsOf(0).streams.store.status(stream))
    expect(status!.nextOffset).toBeGreaterThan(2 ** 40)
  })

  test('a partition that is behind the catalog gets the current retention', async () => {
    const stream = await create('behind', ['behind'])
    await publish('behind', 'old')
    vi.spyOn(partsOf(0).streams.store, 'repair').mockResolvedValueOnce()
    await resolve(catalogOf(0).update({ ...define('behind', ['behind']), retentionMs: 60_000 }))
    await it.world.run(70_000)
    expect(await payloadsOf(stream)).toEqual([])
  })

  test('a QoS 2 publish that is resent to another node, and a will whose node dies, are recorded once', async () => {
    const stream = await create('once', ['once'])
    const will = { topic: 'once', payload: Buffer.from('will'), qos: 1, retain: false } as const
    await connected(it, at(0), { id: 'dying', will })
    const first = await connected(it, at(0), { id: 'once', ...PERSISTENT_SESSION })
    const { store } = partsOf(0).streams
    const append = store.append.bind(store)
    let isWritten = false
    vi.spyOn(store, 'append').mockImplementation((ref, partition, entry) =>
      append(ref, partition, entry, () => (isWritten = true)),
    )
    void first.publish('once', 'two', { qos: 2, messageId: 7 })
    await it.world.runUntil(() => isWritten)
    await restart(0)
    const second = await connected(it, at(1), { id: 'once', ...PERSISTENT_SESSION })
    expect((await resolve(second.publish('once', 'two', { qos: 2, messageId: 7, dup: true }))).code).toBe(0)
    await it.world.run(10_000)
    expect(await payloadsOf(stream)).toEqual(['two', 'will'])
  })

  test('tenants have separate streams with the same name and filter', async () => {
    const other = 'other' as TenantId
    const streams = [await create('same', ['same']), await create('same', ['same'], {}, other)]
    await publish('same', 'acme')
    await publish('same', 'other', other)
    expect([await payloadsOf(streams[0]!), await payloadsOf(streams[1]!)]).toEqual([['acme'], ['other']])
    expect(catalogOf(0).list(other)).toEqual([streams[1]])
    expect(await resolve(catalogOf(1).find(other, 'all'))).toBeNull()
  })

  test('above the quota, QoS 1 is refused before any subscriber gets it, and only the stream misses QoS 0 and wills', async () => {
    const tenant = 'tight' as TenantId
    const username = `${tenant}/u`
    for (const { node } of it.up) {
      node!.settings.set(tenant, { streamBytesMax: 1_000 })
    }
    const stream = await create('tight', ['t'], {}, tenant)
    const subscriber = await connected(it, at(2), { id: 'subscriber', username, filters: ['#'] })
    await publish('t', 'x'.repeat(999), tenant)
    await it.world.run(2_000)
    for (const index of [0, 1, 2]) {
      const will = { topic: 't', payload: Buffer.from('will'), qos: 1, retain: false } as const
      const client = await connected(it, at(index), { id: `over${index}`, username, will })
      expect((await resolve(client.publish('t', 'refused'))).code).toBe(0x97)
      client.send({ cmd: 'publish', topic: 't', payload: 'zero', qos: 0, retain: false, dup: false })
      expect((await resolve(client.publish('u', 'unrecorded'))).code).toBe(0)
      client.leave('cut')
      await it.world.run(1_000)
    }
    expect(subscriber.got.slice(1)).toEqual([0, 1, 2].flatMap(() => ['zero', 'unrecorded', 'will']))
    expect(await payloadsOf(stream)).toHaveLength(1)
    expect(metric('flockmq_stream_failed_total', { tenant, reason: 'quota' })).toBe(9)

    await resolve(catalogOf(0).delete(tenant, 'tight'))
    const fresh = await create('tight', ['t'], {}, tenant)
    await it.world.run(2_000)
    await publish('t', 'fits', tenant)
    expect(await payloadsOf(fresh)).toEqual(['fits'])
  })
})

async function restart(index: number): Promise<void> {
  it.kill(at(index))
  it.start(at(index))
  await it.untilReady()
}

/** Begins a change on the first node, and crashes the node at its first call to `step`. The node stays down. */
async function crashAt(step: 'partitions' | 'routes', change: () => Promise<unknown>): Promise<void> {
  const { streams, dist } = partsOf(0)
  const hang = vi.fn(() => new Promise<void>(() => {}))
  if (step === 'routes') vi.spyOn(dist, 'change').mockImplementation(hang)
  else
    for (const method of ['configure', 'repair', 'remove'] as const)
      vi.spyOn(streams.store, method).mockImplementation(hang)
  void change()
  await it.world.runUntil(() => hang.mock.calls.length > 0)
  it.kill(at(0))
}

describe('changes', () => {
  test.each(['partitions', 'routes'] as const)(
    'another node finishes a change that crashed at the %s',
    async (step) => {
      const finished = async (version: number) => {
        const stream = () => catalogOf(1).get(acme, step)
        await it.world.runUntil(() => stream()?.version === version && stream()!.state === 'recording', 60_000)
        it.start(at(0))
        await it.untilReady()
        return stream()!
      }
      await crashAt(step, () => catalogOf(0).create(define(step, [`${step}/a`, `${step}/b`])))
      const stream = await finished(1)
      await publish(`${step}/a`, 'a')

      await crashAt(step, () => catalogOf(0).update(define(step, [`${step}/b`, `${step}/c`])))
      await finished(2)
      expect(await routesOf(stream)).toEqual([`${step}/b`, `${step}/c`])
      for (const level of ['a', 'b', 'c']) await publish(`${step}/${level}`, level)
      expect(await payloadsOf(stream)).toEqual(['a', 'b', 'c'])

      await crashAt(step, () => catalogOf(0).delete(acme, step))
      const tombstones = () => [...at(1).node!.ranges.meta.state.changes()].filter(isTombstone)
      await it.world.runUntil(() => catalogOf(1).get(acme, step) === null && tombstones().length === 0, 60_000)
      it.start(at(0))
      await it.untilReady()
      expect(await routesOf(stream)).toEqual([])
      await expect(payloadsOf(stream)).rejects.toMatchObject({ code: 'NOT_FOUND' })
    },
  )

  test('a route that a late step adds records nothing, and the first publish removes it', async () => {
    const stream = await create('late', ['late/old'])
    const options = { qos: 2, noLocal: false, retainAsPublished: true, subscriptionId: 0 } as const
    const receiver = { kind: 'inbox', inbox: streamInbox(stream), options } as const
    const publishOnLateRoute = async () => {
      await resolve(partsOf(0).dist.change({ op: 'add', tenant: acme, filter: 'late/old', receiver, incarnation: 1 }))
      await publish('late/old', 'x')
      await it.world.run(2_000)
      return routesOf(stream)
    }
    await resolve(catalogOf(1).update(define('late', ['late/new'])))
    expect(await publishOnLateRoute()).toEqual(['late/new'])
    expect(await payloadsOf(stream)).toEqual([])
    await resolve(catalogOf(1).delete(acme, 'late'))
    expect(await publishOnLateRoute()).toEqual([])
  })

  test('of concurrent creates one succeeds, and concurrent updates leave the routes of the last', async () => {
    const creates = [0, 1, 2].map((index) => catalogOf(index).create(define('race', ['race'])))
    const outcomes = await resolve(
      Promise.all(
        creates.map((each) =>
          each.then(
            () => 'ok',
            ({ code }) => code,
          ),
        ),
      ),
    )
    expect(outcomes.sort()).toEqual(['CONFLICT', 'CONFLICT', 'ok'])
    await resolve(Promise.all([0, 1, 2].map((index) => catalogOf(index).update(define('race', [`race/${index}`])))))
    await it.world.run(500)
    const stream = catalogOf(0).get(acme, 'race')!
    expect(stream).toMatchObject({ version: 4, state: 'recording' })
    expect(await routesOf(stream)).toEqual(stream.filters)
    const repartitioned = catalogOf(0).update(define('race', ['race'], { partitions: 2 }))
    await expect(resolve(repartitioned)).rejects.toThrow('partitions: cannot be changed from 1 to 2')
    await expect(resolve(catalogOf(0).update(define('none', ['a'])))).rejects.toMatchObject({ code: 'NOT_FOUND' })
    expect(await resolve(catalogOf(0).delete(acme, 'none'))).toBe(false)
  })

  test('a stream from the configuration is changed only there, and removing it there deletes nothing', async () => {
    const { name: _, ...options } = define('file', ['file/a'])
    const configure = async (streams: Record<string, typeof options>) => {
      catalogOf(1).configure(streams)
      await resolve(catalogOf(1).configured(10_000))
      return catalogOf(1).get(acme, 'file')!
    }
    const stream = await configure({ file: options })
    expect(stream).toMatchObject({ state: 'recording', declaredBy: [at(1).hostId] })
    await expect(resolve(catalogOf(0).delete(acme, 'file'))).rejects.toThrow('configuration file')
    expect(catalogOf(1).conflicts({ file: { ...options, partitions: 2 } })).toEqual([
      expect.stringContaining('partitions'),
    ])
    await configure({ file: { ...options, filters: ['file/b'] } })
    await publish('file/b', 'declared')
    expect(await configure({})).toMatchObject({ id: stream.id, declaredBy: [] })
    await publish('file/b', 'kept')
    expect(await payloadsOf(stream)).toEqual(['declared', 'kept'])
    expect(await resolve(catalogOf(0).delete(acme, 'file'))).toBe(true)
  })

  test('a restore replaces a stream, can be resumed, and records only once it is finished', async () => {
    const old = await create('restored', ['restored'])
    const begin = () => resolve(catalogOf(0).beginRestore(define('restored', ['restored']), 'backup'))
    const stream = await begin()
    expect(stream).toMatchObject({ state: 'restoring', restoredFrom: 'backup' })
    await expect(payloadsOf(old)).rejects.toMatchObject({ code: 'NOT_FOUND' })
    await it.world.run(5_000)
    await expect(publish('restored', 'early')).rejects.toThrow('stream "restored" is being restored; retry later')
    expect(await begin()).toEqual(stream)
    await resolve(catalogOf(2).finishRestore(acme, 'restored'))
    // The publisher's node refuses temporarily until it has applied that change too.
    await it.world.runUntil(() => catalogOf(1).restoring().length === 0)
    await publish('restored', 'live')
    expect(await payloadsOf(stream)).toEqual(['live'])
  })

  test('nothing is stored until the cluster has formed', async () => {
    vi.spyOn(MetaState.prototype, 'isFormed', 'get').mockReturnValue(false)
    await expect(create('gated', ['gated'])).rejects.toThrow(NOT_FORMED)
    const { name: _, ...options } = define('gated', ['gated'])
    catalogOf(2).configure({ gated: options })
    await it.world.run(3_000)
    expect(await resolve(catalogOf(0).find(acme, 'gated'))).toBeNull()
    vi.restoreAllMocks()
    await it.world.runUntil(() => catalogOf(0).get(acme, 'gated')?.state === 'recording')
  })
})

function isTombstone(change: MetaChange): boolean {
  return change.type === 'setting' && change.setting.section === 'streams-deleted'
}

test('a definition alone is user data, and a tenant has a limited number of streams', async () => {
  const single = new BrokerWorld({ seed: 1, nodes: 1 })
  const machine = single.machines[0]!
  single.start(machine)
  await single.untilReady()
  const { catalog, store } = machine.node!.dataPlane.parts.streams
  vi.spyOn(store, 'configure').mockResolvedValue()
  const add = (name: string, tenant = acme) =>
    single.world.resolve(catalog.beginRestore(define(name, ['t'], {}, tenant), 'b'))
  expect(hasStoredData(machine.process.disk(machine.disk))).toBe(false)
  for (let count = 0; count < STREAMS_PER_TENANT_MAX; count++) await add(`s${count}`)
  expect(hasStoredData(machine.process.disk(machine.disk))).toBe(true)
  expect(await add('restored')).toMatchObject({ state: 'restoring' })
  await expect(single.world.resolve(catalog.create(define('more', ['t'], {}, acme)))).rejects.toThrow(
    'tenant "acme" has the maximum of 100',
  )
  expect(await add('more', 'other' as TenantId)).toMatchObject({ name: 'more' })
})
