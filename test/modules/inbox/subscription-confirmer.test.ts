import { expect, test } from 'vitest'
import type { SessionHandle } from '../../../src/inbox/contract.ts'
import type { SessionFeed } from '../../../src/inbox/feed/session-feed.ts'
import { SubscriptionConfirmer } from '../../../src/inbox/sessions/subscription-confirmer.ts'

const owner = { connection: 'n1/2' } as SessionHandle

/** A feed with acknowledgements that its next trim, number 3, will cover. */
function marks() {
  const feed = { nextTrim: 3, trimmed: 2 }
  const sent: string[][] = []
  let ticks = 0
  const confirms = new SubscriptionConfirmer({
    feedOf: () => feed as SessionFeed,
    tickLater: () => void ticks++,
    send: (_owner, filters) => void sent.push([...filters]),
  })
  return { feed, sent, confirms, ticks: () => ticks }
}

test('a confirmation waits until the entries acknowledged before it are trimmed', () => {
  const { feed, sent, confirms, ticks } = marks()
  confirms.add(owner, ['a'])
  confirms.tick()
  expect(sent).toEqual([])
  expect(ticks()).toBe(2)
  // Later acknowledgements do not delay it further.
  Object.assign(feed, { nextTrim: 4, trimmed: 3 })
  confirms.tick()
  expect(sent).toEqual([['a']])
  expect(ticks()).toBe(2)
})

test('a connection that changes its subscriptions or detaches flushes its confirmations', () => {
  const { sent, confirms } = marks()
  confirms.add(owner, ['a'])
  confirms.add(owner, ['b'])
  confirms.flush(owner)
  expect(sent).toEqual([['a', 'b']])
})
