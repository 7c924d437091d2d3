import { expect, test } from 'vitest'
import type { Owner } from '../../src/inbox/contract.ts'
import type { QueueFeed } from '../../src/inbox/feed/session-feed.ts'
import { Confirms } from '../../src/inbox/subscription-confirmer.ts'

const owner = { connection: 'n1/2' } as Owner

/** A feed with something acknowledged that its next trim, the third one, takes. */
function marks() {
  const feed = { nextTrim: 3, trimmed: 2 }
  const sent: string[][] = []
  let ticks = 0
  const confirms = new Confirms({
    feedOf: () => feed as QueueFeed,
    tickLater: () => void ticks++,
    send: (_owner, filters) => void sent.push([...filters]),
  })
  return { feed, sent, confirms, ticks: () => ticks }
}

test('a mark waits until what was acknowledged before it is trimmed', () => {
  const { feed, sent, confirms, ticks } = marks()
  confirms.add(owner, ['a'])
  confirms.tick()
  expect(sent).toEqual([])
  expect(ticks()).toBe(2)
  // More was acknowledged meanwhile: that is not waited for.
  Object.assign(feed, { nextTrim: 4, trimmed: 3 })
  confirms.tick()
  expect(sent).toEqual([['a']])
  expect(ticks()).toBe(2)
})

test('a connection that changes its filters, or goes, does not wait', () => {
  const { sent, confirms } = marks()
  confirms.add(owner, ['a'])
  confirms.add(owner, ['b'])
  confirms.flush(owner)
  expect(sent).toEqual([['a', 'b']])
})
