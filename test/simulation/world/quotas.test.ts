/** Quotas and limits on a simulated cluster, for every origin of a message. Each test has its own tenant. */

import { beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest'
import { sleep } from '../../../src/base/time/clock.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { type Message, NO_BYTES, NO_EXPIRY } from '../../../src/domain/message.ts'
import { ApiPublisher } from '../../../src/features/messages/publisher.ts'
import { FIRING_MS } from '../../../src/inbox/wills/store/will.ts'
import { WILLS_IN_FLIGHT_MAX } from '../../../src/inbox/wills/timer-pacing.ts'
import { RoutedClient } from '../../../src/kv/client/routed-client.ts'
import { fromMessageJson } from '../../../src/mqtt/message-json.ts'
import type { TenantSettings } from '../../../src/plugin/index.ts'
import { parseStreamDefinition, STREAMS_PER_TENANT_MAX } from '../../../src/stream/definition.ts'
import { connected, PERSISTENT_SESSION } from './scripted-client.ts'
import { settledCluster } from './settled-cluster.ts'
import type { BrokerWorld } from './world.ts'

let it: BrokerWorld

beforeAll(async () => {
  it = await settledCluster(5, 3)
})

const range = (length: number) => Array.from({ length }, (_, i) => i)
const at = (index: number) => it.machines[index % 3]!
const partsOf = (index: number) => at(index).node!.dataPlane.parts
const resolve = <Result>(promise: Promise<Result>): Promise<Result> => it.world.resolve(promise)

const KIB = 1024
const MIB = 1024 * KIB

async function tenantWith(name: string, settings: Partial<TenantSettings>): Promise<TenantId> {
  for (const { node } of it.up) node!.settings.set(name as TenantId, settings)
  await it.world.run(1_100)
  return name as TenantId
}

function clientOf(tenant: TenantId, index: number, fields: Partial<Parameters<typeof connected>[2]> = {}) {
  return connected(it, at(index), { id: `c${index}`, username: `${tenant}/u`, ...fields })
}

function messageOf(bytes: number): Message {
  const fields = { qos: 1, retain: false, properties: NO_BYTES, expirySeconds: NO_EXPIRY, timestamp: 1 } as const
  return { ...fields, topic: 't', payload: Buffer.alloc(bytes), publisher: 'api' }
}

function streamBytes(tenant: TenantId): number {
  const usage = range(3).flatMap((index) => partsOf(index).streams.store.usage())
  return usage.reduce((sum, each) => sum + (each.tenant === tenant ? each.bytes : 0), 0)
}

function createStream(tenant: TenantId, index: number, filter = '#', more = {}) {
  return partsOf(index).streams.catalog.create(
    parseStreamDefinition(tenant, `s${index}`, { filters: [filter], ...more }),
  )
}

test('concurrent calls through all nodes create no more streams than a tenant may have', async () => {
  const tenant = 'many' as TenantId
  const outcomes = await resolve(Promise.allSettled(range(120).map((i) => createStream(tenant, i))))
  const codes = outcomes.flatMap((outcome) => (outcome.status === 'rejected' ? [outcome.reason.code] : []))
  expect(codes).toEqual(Array(20).fill('QUOTA_EXCEEDED'))
  expect(partsOf(0).streams.catalog.list(tenant)).toHaveLength(STREAMS_PER_TENANT_MAX)
})

describe('stored bytes', () => {
  test.each([
    { nodes: 1, bytes: 4 * KIB },
    { nodes: 3, bytes: 4 * KIB },
    { nodes: 1, bytes: 0 },
  ])('a burst of $bytes-byte messages to 20 streams through $nodes nodes stays within the quota', async (run) => {
    const tenant = await tenantWith(`burst-${run.nodes}-${run.bytes}`, { streamBytesMax: MIB })
    await resolve(Promise.all(range(20).map((i) => createStream(tenant, i))))
    const clients = []
    for (const i of range(run.nodes)) clients.push(await clientOf(tenant, i + 1))
    // Without a payload, the topic and the index are the whole cost.
    const topicOf = (i: number) => (run.bytes === 0 ? `${'level/'.repeat(10)}${i}` : 't')
    const count = run.bytes === 0 ? 400 : 100
    const sent = clients.flatMap((client) => range(count).map((i) => client.publish(topicOf(i), 'x'.repeat(run.bytes))))
    const codes = (await resolve(Promise.all(sent))).map(({ code }) => code)
    expect(new Set(codes)).toEqual(new Set([0, 0x97]))
    expect(streamBytes(tenant)).toBeGreaterThan(0.8 * MIB)
    // This is the bound of docs/reference/limits.md#quotas.
    expect(streamBytes(tenant)).toBeLessThanOrEqual(1.15 * MIB + (run.nodes - 1) * 20 * run.bytes)
    const stream = partsOf(0).streams.catalog.get(tenant, 's7')!
    const [status] = await resolve(partsOf(0).streams.store.status(stream))
    expect(status!.messages).toBe(codes.filter((code) => code === 0).length)
  })

  test('publishes without a connection reserve the quota too', async () => {
    const tenant = await tenantWith('api', { streamBytesMax: MIB })
    await resolve(Promise.all(range(10).map((i) => createStream(tenant, i))))
    const sent = range(30).map(() => partsOf(1).router.publish('api', tenant, messageOf(20 * KIB)))
    const outcomes = await resolve(Promise.allSettled(sent))
    expect(outcomes.filter(({ status }) => status === 'fulfilled')).toHaveLength(5)
  })

  test.each(['counted', 'uncounted'])(
    'marks that were written to a head that is %s count against the quota',
    async (head) => {
      const tenant = await tenantWith(`marks-${head}`, { streamBytesMax: 50 * KIB })
      const used = () => it.up.reduce((sum, { node }) => sum + node!.quotas.usage(tenant).streamBytes, 0)
      // Late 0.2.0 did not propose `countMarks`.
      const { mutate } = RoutedClient.prototype
      const proposals = vi.spyOn(RoutedClient.prototype, 'mutate').mockImplementation(function (
        this: never,
        key,
        command,
        options,
      ) {
        const isSkipped = head === 'uncounted' && (command as { type: string }).type === 'countMarks'
        return isSkipped ? sleep(it.world.clock, 100) : mutate.call(this, key, command, options)
      })
      onTestFinished(() => proposals.mockRestore())
      await resolve(createStream(tenant, 0, '#', { retentionMs: 1_000 }))
      for (const i of range(10)) {
        const client = await clientOf(tenant, i, { id: String(i).padEnd(200, 'x'), ...PERSISTENT_SESSION })
        expect((await resolve(client.publish('t', '', { qos: 2 }))).code).toBe(0)
      }
      await it.world.run(4_000)
      expect([streamBytes(tenant), used() > 0]).toEqual([0, head === 'counted'])
      proposals.mockRestore()
      await it.world.run(2_000)
      // Uncounted marks are estimated.
      expect(used()).toBeGreaterThanOrEqual(10 * (head === 'counted' ? 200 : 64))
    },
  )

  test('a stream whose retention is below the quota is never refused', async () => {
    const tenant = await tenantWith('steady', { streamBytesMax: MIB })
    await resolve(createStream(tenant, 0, '#', { retentionBytes: 700 * KIB }))
    const client = await clientOf(tenant, 1)
    const answers = await resolve(Promise.all(range(500).map(() => client.publish('t', 'x'.repeat(8 * KIB)))))
    expect(new Set(answers.map(({ code }) => code))).toEqual(new Set([0]))
  })

  test('a burst to persistent sessions stays within their quota', async () => {
    const tenant = await tenantWith('queues', { persistentSessionBytesMax: MIB })
    for (const i of range(10))
      (await clientOf(tenant, i, { ...PERSISTENT_SESSION, filters: ['t'] })).leave('disconnect')
    await it.world.run(500)
    const sent = range(30).map(() => partsOf(1).router.publish('api', tenant, messageOf(20 * KIB)))
    const outcomes = await resolve(Promise.allSettled(sent))
    expect(outcomes.filter(({ status }) => status === 'fulfilled')).toHaveLength(5)
  })

  test.each([{ retainBytesMax: 2_000 }, { retainTopicsMax: 8 }])('presence states stay within %o', async (limit) => {
    const tenant = await tenantWith(Object.keys(limit)[0]!, { presence: true, ...limit })
    const watcher = await clientOf(tenant, 0, { id: 'watcher', filters: ['$presence/#'] })
    const devices = []
    for (const i of range(30)) devices.push(await clientOf(tenant, i))
    await it.world.run(1_000)
    const { retain } = partsOf(0)
    const full = await resolve(retain.usage(tenant))
    expect(full.bytes).toBeLessThanOrEqual(limit.retainBytesMax ?? Number.POSITIVE_INFINITY)
    expect(full.topics).toBeLessThanOrEqual(limit.retainTopicsMax ?? 20)
    expect(full.topics).toBeGreaterThan(5)

    for (const device of devices) device.leave('cut')
    await it.world.run(1_000)
    const offlineOf = (payloads: string[]) => payloads.map((text) => JSON.parse(text)).filter(({ online }) => !online)
    expect(new Set(offlineOf(watcher.got).map(({ clientId }) => clientId)).size).toBe(30)
    const page = await resolve(retain.match(tenant, '$presence/#', { after: null, messagesMax: 100, bytesMax: MIB }))
    const retained = page.messages.map(({ payload }) => Buffer.from(payload).toString())
    expect([retained.length, offlineOf(retained).length]).toEqual([full.topics, full.topics - 1])
  })

  test('a presence state that a longer user name would take over the quota is deleted, and not left wrong', async () => {
    const tenant = await tenantWith('growing', { presence: true, retainBytesMax: 250 })
    const stateOf = async (username: string) => {
      await clientOf(tenant, 0, { username })
      await it.world.run(1_000)
      return resolve(partsOf(0).retain.get(tenant, '$presence/c0'))
    }
    expect(await stateOf(`${tenant}/u`)).not.toBeNull()
    expect(await stateOf(`${tenant}/${'u'.repeat(200)}`)).toBeNull()
  })
})

describe('rates', () => {
  const COUNT = 60
  const PAYLOADS = range(COUNT).map((i) => String(i).padStart(100, '0'))
  /** Each allows 10 messages per second. */
  const RATES = [
    { name: 'sets', retain: true, streams: 0, settings: { retainSetsPerSecondMax: 10 } },
    { name: 'set-bytes', retain: true, streams: 0, settings: { retainSetBytesPerSecondMax: 1_000 } },
    { name: 'copies', retain: false, streams: 4, settings: { persistentFanoutBytesPerSecondMax: 4_000 } },
  ]

  async function setUp(origin: string, { name, streams, settings }: (typeof RATES)[number]) {
    const tenant = await tenantWith(`${origin}-${name}`, settings)
    await resolve(Promise.all(range(streams).map((i) => createStream(tenant, i))))
    return { tenant, watcher: await clientOf(tenant, 0, { id: 'watcher', filters: ['t/#'] }) }
  }

  async function expectPaced(got: readonly string[]): Promise<void> {
    await it.world.runUntil(() => got.length > 0)
    await it.world.run(2_000)
    expect(got.length).toBeGreaterThan(10)
    expect(got.length).toBeLessThanOrEqual(30)
    await it.world.run(8_000)
  }

  /** Sends a batch through each of `nodes` every `everyMs`, and returns the number of accepted messages in each round. */
  async function sendBatches(name: string, run: { size: number; everyMs: number; rounds: number; nodes: number[] }) {
    const tenant = await tenantWith(name, { inboundMessagesPerSecondMax: 100 })
    const messages = range(run.size).map(() => fromMessageJson({ topic: 't' }))
    const accepted: number[] = []
    for (const _ of range(run.rounds)) {
      const sent = run.nodes.flatMap((index) => {
        const { router, hlc } = partsOf(index)
        const { settings, clock } = at(index).node!
        const publisher = new ApiPublisher({ router, hlc, settings, clock, packetBytesMax: MIB })
        return publisher.publishAll(tenant, messages, false)
      })
      const outcomes = Promise.allSettled(sent)
      await it.world.run(run.everyMs)
      accepted.push((await outcomes).filter(({ status }) => status === 'fulfilled').length)
    }
    return accepted
  }

  test.each([
    { size: 50, everyMs: 5_000 },
    { size: 100, everyMs: 2_000 },
  ])('batches of $size messages every $everyMs ms fit a rate of 100', async (run) => {
    const accepted = await sendBatches(`batch-${run.size}`, { ...run, rounds: 3, nodes: [1] })
    expect(accepted).toEqual(Array(3).fill(run.size))
  })

  test('batches through all nodes stay within the rate over time', async () => {
    const accepted = await sendBatches('batches', { size: 200, everyMs: 500, rounds: 40, nodes: [0, 1, 2] })
    const total = accepted.reduce((sum, count) => sum + count)
    expect(total).toBeGreaterThan(0.8 * 20 * 100)
    // Each node may still owe one batch.
    expect(total).toBeLessThanOrEqual(1.1 * 20 * 100 + 3 * 100)
  })

  test.each(RATES)('publishers wait for the rate of $name', async (rate) => {
    const { tenant, watcher } = await setUp('publish', rate)
    const client = await clientOf(tenant, 1)
    for (const payload of PAYLOADS) void client.publish('t/x', payload, { retain: rate.retain })
    await expectPaced(watcher.got)
    expect(watcher.got).toEqual(PAYLOADS)
  })

  test.each(RATES)('due delayed messages wait for the rate of $name, in order', async (rate) => {
    const { tenant, watcher } = await setUp('delayed', rate)
    const client = await clientOf(tenant, 1)
    await resolve(Promise.all(PAYLOADS.map((text) => client.publish('$delayed/3/t/x', text, { retain: rate.retain }))))
    await expectPaced(watcher.got)
    expect(watcher.got).toEqual(PAYLOADS)
  })

  test.each(RATES)('wills wait for the rate of $name, and none is lost', async (rate) => {
    const { tenant, watcher } = await setUp('will', rate)
    const devices = []
    for (const [i, text] of PAYLOADS.entries()) {
      const will = { topic: `t/${i}`, payload: Buffer.from(text), qos: 1, retain: rate.retain } as const
      devices.push(await clientOf(tenant, i, { will }))
    }
    for (const device of devices) device.leave('cut')
    await expectPaced(watcher.got)
    expect(watcher.got.toSorted()).toEqual(PAYLOADS)
  })

  /** Makes the tenant's wills wait for about `count` seconds. Returns the payloads that a subscriber receives. */
  async function waitingWills(name: string, count: number): Promise<readonly string[]> {
    const tenant = await tenantWith(name, { retainSetsPerSecondMax: 1 })
    const watcher = await clientOf(tenant, 0, { id: 'watcher', filters: ['t/#'] })
    const devices = []
    for (const i of range(count)) {
      const will = { topic: `t/${i}`, payload: Buffer.from(String(i)), qos: 1, retain: true } as const
      devices.push(await clientOf(tenant, i, { will }))
    }
    for (const device of devices) device.leave('cut')
    await it.world.run(1_000)
    return watcher.got
  }

  test('waiting wills do not delay the timers of another tenant', async () => {
    await waitingWills('fleet', WILLS_IN_FLIGHT_MAX + 10)
    const tenant = 'punctual' as TenantId
    const watcher = await clientOf(tenant, 0, { id: 'watcher', filters: ['t'] })
    for (const i of range(3)) {
      const will = { topic: 't', payload: Buffer.from('gone'), qos: 1, properties: { willDelayInterval: 1 } } as const
      const device = await clientOf(tenant, i, { ...PERSISTENT_SESSION, will })
      device.leave('cut')
      await it.world.run(200)
    }
    await it.world.run(1_100)
    expect(watcher.got).toHaveLength(3)
  })

  test('a will that waits through a transfer of leadership is published once', async () => {
    const got = await waitingWills('transfer', 45)
    await it.world.run(FIRING_MS - 1_300)
    const leader = it.up.find(({ node }) => node!.ranges.led('inbox').length > 0)!
    const { ranges } = leader.node!
    await resolve(ranges.store.transfer(ranges.led('inbox')[0]!.id, it.up.find((each) => each !== leader)!.hostId))
    await it.world.run(25_000)
    expect(got.map(Number).toSorted((a, b) => a - b)).toEqual(range(45))
  })

  test('a waiting delayed message can still be cancelled, and holds up no other tenant', async () => {
    const { tenant, watcher } = await setUp('cancel', RATES[0]!)
    const other = await clientOf('unlimited' as TenantId, 2, { filters: ['t'] })
    const client = await clientOf(tenant, 1)
    await resolve(Promise.all(PAYLOADS.map((text) => client.publish('$delayed/1/t/x', text, { retain: true }))))
    await resolve(other.publish('$delayed/1/t', 'on time'))
    await it.world.run(1_600)
    expect(other.got).toEqual(['on time'])
    const { cancelled } = await resolve(
      partsOf(0).delayed.cancelMatching(tenant, { filter: null, after: null, limit: 100 }),
    )
    await it.world.run(2_000)
    expect(cancelled).toBeGreaterThan(40)
    expect(watcher.got).toEqual(PAYLOADS.slice(0, COUNT - cancelled))
  })
})
