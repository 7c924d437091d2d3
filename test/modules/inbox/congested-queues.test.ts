import { expect, test } from 'vitest'
import { CongestedQueues } from '../../../src/inbox/queue/congested-queues.ts'
import type { InboxId, TenantId } from '../../../src/model/ids.ts'

const KEY = { tenant: 'acme' as TenantId, inbox: 'back-end' as InboxId }

/** A congested queue for which this many publishers wait, each with one message. */
function setup(publishers: number) {
  const timers: (() => void)[] = []
  const queues = new CongestedQueues({
    after: (_, callback) => {
      timers.push(callback)
      return () => {}
    },
  })
  queues.report(KEY)
  const window = queues.windowOf(KEY)!
  const sent: number[] = []
  for (let i = 0; i < publishers; i++) {
    queues.obstacle(KEY)!.wait!(() => {
      window.sent()
      sent.push(i)
    })
  }
  let settled = 0
  /** Completes the pending inserts, and returns how many others that has started. */
  const settle = (isCongested: boolean) => {
    for (const pending = sent.length; settled < pending; settled++) {
      if (isCongested) queues.report(KEY)
      window.settled(!isCongested)
    }
    return sent.length - settled
  }
  return { queues, sent, settle, probe: () => timers.shift()!() }
}

test('a congested queue gets one message for each probe', () => {
  const { sent, settle, probe } = setup(10)
  for (let i = 0; i < 3; i++) {
    probe()
    expect(settle(true)).toBe(0)
  }
  expect(sent).toEqual([0, 1, 2])
})

test('once it has drained, the pending inserts double up to a bound', () => {
  const { settle, probe } = setup(20_000)
  probe()
  expect(Array.from({ length: 13 }, () => settle(false))).toEqual(
    Array.from({ length: 13 }, (_, i) => Math.min(2_048, 2 << i)),
  )
  expect(settle(true)).toBe(0)
})

test('a queue is forgotten when no publisher waits any more', () => {
  const { queues, settle, probe } = setup(1)
  probe()
  settle(false)
  expect([queues.watches(KEY.tenant), ...queues.watched(KEY.tenant)]).toEqual([true, KEY.inbox])
  probe()
  expect([queues.watches(KEY.tenant), queues.obstacle(KEY)]).toEqual([false, null])
})
