/** When a returning client is read, if the leader never confirms its will. `test/simulation/world/will-order.test.ts` checks the order. */
import { expect, test } from 'vitest'
import { BrokerError } from '../../../src/base/errors.ts'
import type { Clock } from '../../../src/base/time/clock.ts'
import type { InboxId } from '../../../src/domain/ids.ts'
import { QueueFull } from '../../../src/domain/refusals.ts'
import type { WillPublisher } from '../../../src/inbox/index.ts'
import { encodeWill } from '../../../src/inbox/wills/store/will-record.ts'
import { WillOrder, type WillOrderParts } from '../../../src/inbox/wills/will-order.ts'
import { message, TENANT } from '../retain/harness.ts'

const NO_QUORUM = new BrokerError('NO_QUORUM', 'no quorum')
const STORED = { number: 7, value: encodeWill({ message: message('status', 'offline'), delaySeconds: 0, dueMs: 1 }) }

/** How one attempt ends. It succeeds if it has no error. */
type Attempt = { isRouted: boolean; error?: Error }

/** Returns what happens, with the second in which it does. The client leaves after `connectedMs`. */
async function eventsOf(attempts: Attempt[], { connectedMs = 60_000 } = {}): Promise<string[]> {
  const events: string[] = []
  let nowMs = 0
  const note = (what: string) => void events.push(`${Math.floor(nowMs / 1_000)} ${what}`)
  const after: Clock['after'] = (ms, callback) => {
    nowMs += ms
    queueMicrotask(callback)
    return () => {}
  }
  const query = async (_key: Uint8Array, { type }: { type: string }) => {
    if (type === 'head') throw NO_QUORUM
    return { wills: [STORED] }
  }
  const publishWill: WillPublisher['publishWill'] = async (_owner, _message, _dedup, routed) => {
    const { isRouted, error } = attempts.shift()!
    note('attempt')
    if (isRouted) routed!()
    if (error !== undefined) throw error
  }
  const parts: WillOrderParts = {
    ranges: { query } as never,
    clock: { now: () => nowMs, monotonic: () => nowMs, after } as Clock,
    publisher: () => ({ publishWill }),
    confirm: async (_key, number) => note(`confirm ${number}`),
  }
  const reads = { pause: () => note('pause'), resume: () => note('resume') }
  const client = { reads, isConnected: () => nowMs < connectedMs }
  await new WillOrder(parts, { tenant: TENANT, inbox: 'c' as InboxId }, client).keep()
  return events
}

test('a client is read only while an attempt is ahead of its messages, and attempts are paced', async () => {
  const attempts = [{ isRouted: true, error: NO_QUORUM }, { isRouted: false, error: NO_QUORUM }, { isRouted: true }]
  expect((await eventsOf(attempts)).join(', ')).toBe(
    '0 pause, 5 attempt, 5 resume, 5 pause, 5 attempt, 6 attempt, 6 resume, 6 confirm 7',
  )
})

test('a full queue does not stop the client, and its will stays pending', async () => {
  const attempts = [{ isRouted: false, error: new QueueFull('s') }]
  expect(await eventsOf(attempts)).toEqual(['0 pause', '5 attempt', '5 resume'])
})

test('the node leaves the will to the leader if the client has left', async () => {
  expect(await eventsOf([], { connectedMs: 2_000 })).toEqual(['0 pause', '2 resume'])
})
