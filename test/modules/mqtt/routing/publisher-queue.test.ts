import { expect, test } from 'vitest'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { Broadcast } from '../../../../src/mqtt/routing/broadcast/broadcast.ts'
import { CallQueues } from '../../../../src/mqtt/routing/waiting/call-queues.ts'
import { type Entry, PublisherQueue } from '../../../../src/mqtt/routing/waiting/publisher-queue.ts'
import { Wait } from '../../../../src/mqtt/routing/waiting/wait.ts'

const TENANT = 'acme' as TenantId

function setUp() {
  const log: string[] = []
  const queue = new PublisherQueue({})
  const entry = (name: string, fields: Partial<Entry> = {}) => ({
    attempt: () => {
      log.push(name)
      return null
    },
    discard: () => void log.push(`discarded ${name}`),
    ...fields,
  })
  /** An entry that waits until `open` is called. */
  const gated = (name: string) => {
    let resume: (() => void) | null = null
    const wait = new Wait('storage-rate', (callback) => {
      resume = callback
      return () => log.push(`cancelled ${name}`)
    })
    const { attempt } = entry(name)
    return { entry: entry(name, { attempt: (own) => (resume === null ? wait : attempt(own)) }), open: () => resume!() }
  }
  return { log, queue, entry, gated }
}

test('only the first entry waits, and the others follow it in order', () => {
  const { log, queue, entry, gated } = setUp()
  const [b, d] = [gated('b'), gated('d')]
  for (const each of [entry('a'), b.entry, entry('c'), d.entry]) queue.push(each)
  expect([log, queue.length, queue.waitsFor]).toEqual([['a'], 3, 'storage-rate'])
  b.open()
  expect(log).toEqual(['a', 'b', 'c'])
  d.open()
  expect([log.at(-1), queue.length, queue.isEmpty]).toEqual(['d', 0, true])
})

test('discarding the first entry cancels its wait, and the next goes on', () => {
  const { log, queue, entry, gated } = setUp()
  const a = gated('a')
  queue.push(a.entry)
  queue.push(entry('b'))
  queue.discard(new Error('closed'), (each) => each === a.entry)
  a.open()
  expect(log).toEqual(['discarded a', 'cancelled a', 'b'])
})

test('entries that leave together share a broadcast, and a later one waits for its end', () => {
  const { log, queue, entry, gated } = setUp()
  const broadcast = new Broadcast(TENANT)
  const joining = (name: string) => entry(name, { mayJoin: () => true })
  const first = gated('a')
  const begin = (own: PublisherQueue) => {
    own.broadcast = broadcast
    return null
  }
  for (const each of [first.entry, entry('b', { attempt: begin }), joining('c')]) queue.push(each)
  first.open()
  queue.push(joining('d'))
  expect([log, queue.waitsFor]).toEqual([['a', 'c'], 'broadcast'])
  broadcast.end()
  expect([log, queue.isEmpty]).toEqual([['a', 'c', 'd'], true])
})

test("each hold keeps back its client's later calls, and no other client's", () => {
  const { log, entry } = setUp()
  const calls = new CallQueues()
  const releaseFirst = calls.hold(TENANT, 'c', () => {})
  calls.push(TENANT, 'c', entry('will 1'))
  const releaseSecond = calls.hold(TENANT, 'c', () => {})
  calls.push(TENANT, 'c', entry('will 2'))
  calls.push(TENANT, 'other', entry('other'))
  releaseFirst()
  releaseFirst()
  expect([log, calls.isHeld(TENANT, 'c')]).toEqual([['other', 'will 1'], true])
  releaseSecond()
  expect([log.at(-1), calls.isHeld(TENANT, 'c'), calls.idle()]).toEqual(['will 2', false, null])
})
