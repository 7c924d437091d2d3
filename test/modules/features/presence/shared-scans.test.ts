import { expect, test } from 'vitest'
import { BrokerError } from '../../../../src/base/errors.ts'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { encodePresence, type PresenceState, presenceTopic } from '../../../../src/domain/presence.ts'
import {
  OFFLINE_ORDERS,
  type OfflineOrder,
  OfflineWindow,
  type Position,
} from '../../../../src/presence/offline-window.ts'
import { SharedScans } from '../../../../src/presence/shared-scans.ts'
import { type RetainPageRequest, topicKey } from '../../../../src/retain/index.ts'
import { ManualClock } from '../../plugin/helpers.ts'
import { MESSAGE } from '../backup/sample.ts'

const tenant = 'acme' as TenantId
const WHOLE = { tenant, patterns: [], prefix: '' }
const READ_MS = 10

/** Every fifth client is online. The times are scattered, and many are equal. */
function stateOf(i: number): PresenceState {
  return { clientId: `d${100_000 + i}`, online: i % 5 === 0, version: 1, timeMs: (i * 7_919) % 1_009, user: '' }
}

/** A fleet whose reads take simulated time. */
function fleetOf(count: number) {
  const clock = new ManualClock()
  const states = Array.from({ length: count }, (_, i) => stateOf(i))
  const keys = states.map(({ clientId }) => topicKey(tenant, presenceTopic(clientId)))
  const store = { reads: 0, failure: null as Error | null }
  const match = async (_tenant: TenantId, _filter: string, { after, messagesMax }: RetainPageRequest) => {
    await new Promise<void>((resolve) => clock.after(READ_MS, resolve))
    store.reads++
    if (store.failure !== null) throw store.failure
    const found = keys.findIndex((key) => key.compare(after!) >= 0)
    const from = found < 0 ? count : found
    const messages = states.slice(from, from + messagesMax).map((state) => {
      return { ...MESSAGE, topic: presenceTopic(state.clientId), payload: encodePresence(state), timestamp: 1 }
    })
    return { messages, next: keys[from + messagesMax] ?? null }
  }
  const scans = new SharedScans({ match, usage: async () => ({ topics: count, bytes: 0 }) }, clock)
  const run = async (ms: number) => {
    for (let passed = 0; passed < ms; passed += READ_MS) {
      clock.advance(READ_MS)
      await new Promise(setImmediate)
    }
  }
  const resolve = async <Value>(work: Promise<Value>): Promise<Value> => {
    let isSettled = false
    const settle = () => (isSettled = true)
    work.then(settle, settle)
    await new Promise(setImmediate)
    while (!isSettled) await run(READ_MS)
    return work
  }
  const list = async (order: OfflineOrder, prefix: string) => {
    const found: PresenceState[] = []
    for (let hasMore = true; hasMore;) {
      const page = await resolve(scans.page({ ...WHOLE, prefix, order, after: found.at(-1) ?? null, limit: 500 }))
      found.push(...page.clients)
      hasMore = page.hasMore
    }
    return found.map(({ clientId }) => clientId)
  }
  const expected = (order: OfflineOrder, prefix: string) =>
    states
      .filter(({ online, clientId }) => !online && clientId.startsWith(prefix))
      .sort((a, b) => (order === 'longest-offline' ? a.timeMs - b.timeMs : b.timeMs - a.timeMs))
      .map(({ clientId }) => clientId)
  return { scans, states, store, run, resolve, list, expected }
}

test('a small fleet needs one scan for its counts, both orders and every prefix, and is current after a second', async () => {
  const { scans, states, store, run, resolve, list, expected } = fleetOf(400)
  expect(await resolve(scans.count(WHOLE))).toMatchObject({ online: 80, offline: 320, scanned: null })
  for (const order of OFFLINE_ORDERS) {
    for (const prefix of ['', 'd1001', 'x']) expect(await list(order, prefix)).toEqual(expected(order, prefix))
  }
  expect(store.reads).toBe(1)
  states[1]!.online = true
  await run(1_000)
  expect(await resolve(scans.count(WHOLE))).toMatchObject({ online: 81, offline: 319 })
})

test.each(OFFLINE_ORDERS)('56 pages of a large fleet in the order %s cost three scans', async (order) => {
  const { store, list, expected } = fleetOf(35_000)
  expect(await list(order, '')).toEqual(expected(order, ''))
  expect(store.reads).toBe(3 * 70)
  store.reads = 0
  expect(await list(order, 'd1234')).toEqual(expected(order, 'd1234'))
  expect(store.reads).toBe(1)
})

test('ten browsers share one scan, see its progress and age, and reuse it for twenty times its cost', async () => {
  const { scans, store, run, resolve } = fleetOf(35_000)
  const poll = async () => (await resolve(Promise.all(Array.from({ length: 10 }, () => scans.count(WHOLE)))))[9]!
  // A request waits for one second, of which the scan reads for at most half.
  expect(await poll()).toMatchObject({ offline: null, ageMs: null, scanned: 49 * 500 })
  expect(await poll()).toMatchObject({ online: 7_000, offline: 28_000, scanned: null })
  await run(13_000)
  expect((await poll()).ageMs).toBeGreaterThan(14_000)
  expect(store.reads).toBe(70)
  await run(1_000)
  expect(await poll()).toMatchObject({ offline: 28_000, scanned: 49 * 500 })
  await run(60_000)
  expect(store.reads).toBe(140)
})

test('a result is never used for other patterns', async () => {
  const { scans, resolve } = fleetOf(400)
  await resolve(scans.count(WHOLE))
  const narrow = { ...WHOLE, patterns: ['*1'] }
  const page = await resolve(scans.page({ ...narrow, order: 'longest-offline', after: null, limit: 100 }))
  expect(page.clients).toHaveLength(40)
  expect(await resolve(scans.count(narrow))).toMatchObject({ online: 0, offline: 40 })
})

test('a failed read is reported and retried, until no request waits for it', async () => {
  const { scans, store, run, resolve } = fleetOf(400)
  store.failure = new BrokerError('NO_QUORUM', 'Injected')
  await expect(resolve(scans.count(WHOLE))).rejects.toBe(store.failure)
  await run(20_000)
  store.reads = 0
  await run(5_000)
  expect(store.reads).toBe(0)
  await expect(resolve(scans.count(WHOLE))).rejects.toBe(store.failure)
  store.failure = null
  expect(await resolve(scans.count(WHOLE))).toMatchObject({ offline: 320 })
})

test("a tenant's scans are limited, and leave capacity for other tenants", async () => {
  const { scans, resolve } = fleetOf(10)
  const own = Array.from({ length: 9 }, (_, i) => scans.count({ ...WHOLE, prefix: `d${i}` }))
  const outcomes = await resolve(Promise.allSettled([...own, scans.count({ ...WHOLE, tenant: 'b' as TenantId })]))
  const codes = outcomes.map((each) => (each.status === 'rejected' ? each.reason.code : 'ok'))
  expect(codes).toEqual([...Array(8).fill('ok'), 'OVERLOADED', 'ok'])
})

test('a window stays small with long ids, and a cursor outlives its client', () => {
  const after: Position = { timeMs: 10, clientId: 'deleted' }
  const window = new OfflineWindow('longest-offline', after)
  for (let timeMs = 500; timeMs > 0; timeMs--) {
    window.add({ ...stateOf(1), timeMs, clientId: 'a'.repeat(60_000) })
    expect(window.bytes).toBeLessThanOrEqual(3 * 2 ** 20)
  }
  window.trim()
  const { clients, hasMore } = window.page(after, '', 100)!
  expect([clients.map(({ timeMs }) => timeMs), hasMore]).toEqual([Array.from({ length: 17 }, (_, i) => 11 + i), true])
  expect(window.page(null, '', 100)).toBeNull()
})
