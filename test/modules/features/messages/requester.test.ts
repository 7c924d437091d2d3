/** The order, the limits and the timeouts of requests, in simulated time. */
import { expect, test, vi } from 'vitest'
import { BrokerError } from '../../../../src/base/errors.ts'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { RequestRouter } from '../../../../src/features/messages/request-router.ts'
import { type CommandRequest, Requester, WAITING_MAX } from '../../../../src/features/messages/requester.ts'
import { tenantHolder } from '../../../../src/rpc/access/fair-pool.ts'
import { World } from '../../../simulation/simulator/world.ts'

const NEVER = new AbortController().signal

function requestOf(tenant: string, fields: Partial<CommandRequest> = {}): CommandRequest {
  const common = { command: { topic: 'command' }, replyTopic: null, timeoutMs: 10_000 }
  return { tenant: tenant as TenantId, holder: tenantHolder(tenant), ...common, ...fields }
}

/** A node that confirms subscriptions on request, and acknowledges no publish. */
function setup() {
  const world = new World({ seed: 1 })
  const subscribers = new Map<object, (error: Error | null) => void>()
  const expiries: (number | null)[] = []
  const earlyMs: (number | undefined)[] = []
  const requester = new Requester({
    clock: world.clock,
    topics: { fitsLimits: () => true },
    table: {
      subscribe: (_tenant, _topic, subscriber, _options, done) => void subscribers.set(subscriber, done),
      unsubscribe: (_tenant, _topic, subscriber) => void subscribers.delete(subscriber),
    },
    publisher: {
      publish: (_tenant, { expirySeconds }, _byTenantToken, withdrawEarlyMs) => {
        expiries.push(expirySeconds)
        earlyMs.push(withdrawEarlyMs)
        return new Promise(() => {})
      },
    },
  })
  const send = (request: CommandRequest, signal = NEVER): Promise<unknown> =>
    requester.request(request, signal).catch(({ code, message }: BrokerError) => `${code}: ${message}`)
  return { world, subscribers, expiries, earlyMs, requester, send }
}

test('a command is published only once its subscription is routed, and expires with the request', async () => {
  const { world, subscribers, expiries, send } = setup()
  const outcome = send(requestOf('a'))
  await world.run(4_000)
  expect(expiries).toEqual([])
  for (const confirm of subscribers.values()) confirm(null)
  expect(expiries).toEqual([6])
  expect(await world.resolve(outcome)).toMatch(/^TIMEOUT: .* after 10 s: .* may still be delivered$/)
  expect(subscribers.size).toBe(0)
})

test.each([
  { given: {}, transitMs: 0, published: [10, 1] },
  { given: {}, transitMs: 4_300, published: [6, 300] },
  { given: {}, transitMs: 10_000, published: [] },
  { given: { expirySeconds: 0 }, transitMs: 0, published: [0, 0] },
  { given: { expirySeconds: 2 }, transitMs: 300, published: [2, 1] },
  { given: { expirySeconds: 10 }, transitMs: 300, published: [10, 300] },
  { given: { expirySeconds: 11 }, transitMs: 300, published: [11, 0] },
])('the expiry and withdrawal of a command with a timeout of 10 s: %j', ({ given, transitMs, published }) => {
  const { world, subscribers, expiries, earlyMs, send } = setup()
  void send(requestOf('a', { command: { topic: 'command', ...given }, forwardedAtMs: world.clock.now() - transitMs }))
  for (const confirm of subscribers.values()) confirm(null)
  expect([...expiries, ...earlyMs]).toEqual(published)
})

test('a request that times out in its queue or before its subscription publishes nothing', async () => {
  const { world, subscribers, expiries, send } = setup()
  const outcomes = [10_000, 1_000, 20_000].map((timeoutMs) => send(requestOf('a', { replyTopic: 'r', timeoutMs })))
  const [confirmFirst, ...others] = subscribers.values()
  expect(others).toEqual([])
  expect(await world.resolve(outcomes[1]!)).toMatch(/earlier requests still wait .* was not published$/)
  expect(await world.resolve(outcomes[0]!)).toMatch(/subscription to "r" was not confirmed.* was not published$/)
  confirmFirst!(null)
  expect([expiries, subscribers.size]).toEqual([[], 1])
})

test('a tenant gets a bounded share of the places, which callers free by leaving', async () => {
  const { subscribers, send } = setup()
  const callers = Array.from({ length: WAITING_MAX }, () => new AbortController())
  const outcomes = callers.map(({ signal }) => send(requestOf('a'), signal))
  expect(subscribers.size).toBe(384)
  expect(await outcomes.at(-1)).toMatch(/^OVERLOADED: /)
  void send(requestOf('b'))
  for (const caller of callers) caller.abort()
  await Promise.all(outcomes)
  expect(subscribers.size).toBe(1)
  const large = requestOf('a', { command: { topic: 'command', payload: 'x'.repeat(1024 * 1024) } })
  for (let i = 0; i < 10; i++) void send(large)
  expect(subscribers.size).toBe(1 + 6)
})

test('a request that a fenced node passes on is refused, and not published', () => {
  const refusal = new BrokerError('NOT_AUTHORIZED', 'fenced')
  const [handleRequests, fail] = [vi.fn(), vi.fn()]
  const request = vi.fn(() => new Promise<never>(() => {}))
  new RequestRouter({
    requester: { request },
    fence: { callRefusal: (from) => (from === 'fenced' ? refusal : null) },
    clock: { now: () => 0 },
    isEvicted: () => false,
    registry: { instances: () => [] },
    peers: { node: 'self' as never, handleRequests, request: vi.fn() },
  })
  const receive = handleRequests.mock.calls[0]![1]
  receive(requestOf('a'), { from: 'fenced', fail })
  expect(request).not.toHaveBeenCalled()
  receive(requestOf('a'), { from: 'current', fail })
  expect(request).toHaveBeenCalledOnce()
  expect(fail.mock.calls).toEqual([[refusal]])
})
