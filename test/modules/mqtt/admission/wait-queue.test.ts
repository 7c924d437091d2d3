import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { Lanes } from '../../../../src/mqtt/admission/lanes.ts'
import { Ticket } from '../../../../src/mqtt/admission/ticket.ts'
import { FIFO_MS_MAX, WaitQueue } from '../../../../src/mqtt/admission/wait-queue.ts'

/** A name that starts with `?` is unverified. */
const ticketOf = (name: string, sinceMs = 0) => new Ticket({ name, isVerified: name[0] !== '?' }, 10, sinceMs)

function queueOf(...tickets: Ticket[]) {
  const queue = new WaitQueue<Ticket>()
  for (const ticket of tickets) queue.push(ticket)
  return queue
}

/** Admits `count` connections that do not finish, and returns their lanes. */
function admit(queue: WaitQueue<Ticket>, count: number): string[] {
  return Array.from({ length: count }, () => {
    const ticket = queue.take(0)
    queue.count(ticket)
    return ticket.key.name
  })
}

const many = (count: number, name: (i: number) => string) => Array.from({ length: count }, (_, i) => ticketOf(name(i)))

test('the oldest goes first, until the wait grows long', () => {
  const queue = queueOf(...[0, 1, 2, 3].map((sinceMs) => ticketOf('a', sinceMs)))
  expect([FIFO_MS_MAX, FIFO_MS_MAX + 2, FIFO_MS_MAX + 2].map((nowMs) => queue.take(nowMs).sinceMs)).toEqual([0, 3, 2])
})

test('the lane with the fewest arrivals in progress goes first, and equal lanes take turns', () => {
  const queue = queueOf(...many(100, () => 'a'))
  admit(queue, 2)
  for (const ticket of many(100, () => 'b')) queue.push(ticket)
  expect(admit(queue, 6).join('')).toBe('bbabab')
})

test('any number of unverified names get the share of one tenant', () => {
  const queue = queueOf(...many(1_000, (i) => `?${i}`), ...many(100, () => 'a'))
  expect(admit(queue, 100).filter((name) => name === 'a')).toHaveLength(50)
  expect(queue.isIdle({ name: '?new', isVerified: false })).toBe(false)
  expect(queue.isIdle({ name: 'b', isVerified: true })).toBe(true)
})

test('the oldest of the longest lane is refused first', () => {
  const queue = queueOf(ticketOf('a', 0), ticketOf('b', 1), ticketOf('b', 2))
  expect(queue.victim().sinceMs).toBe(1)
  expect(queue.waitingSince(2, 10).map(({ sinceMs }) => sinceMs)).toEqual([0, 1])
  expect(queue.waitingSince(3, 2)).toHaveLength(2)
})

test('every connection leaves exactly once, and nothing is left behind', async () => {
  const step = fc.tuple(fc.constantFrom('push', 'push', 'take', 'remove', 'finish'), fc.nat(200))
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 400, size: 'max' }), (steps) => {
      const queue = queueOf()
      const waiting: Ticket[] = []
      const counted: Ticket[] = []
      const take = (nowMs: number) => {
        const index = waiting.indexOf(queue.take(nowMs))
        expect(index).toBeGreaterThanOrEqual(0)
        return waiting.splice(index, 1)[0]!
      }
      for (const [action, n] of steps) {
        if (action === 'push') queue.push(waiting[waiting.push(ticketOf(n < 50 ? `t${n % 3}` : `?${n}`)) - 1]!)
        else if (action === 'finish' && counted.length > 0) queue.uncount(counted.splice(n % counted.length, 1)[0]!)
        else if (action === 'remove' && waiting.length > 0) queue.remove(waiting.splice(n % waiting.length, 1)[0]!)
        else if (action === 'take' && waiting.length > 0) queue.count(counted[counted.push(take(n * 5)) - 1]!)
        expect(queue).toMatchObject({ waiting: waiting.length, waitingBytes: 10 * waiting.length })
        expect(queue.inProgress).toBe(counted.length)
      }
      while (waiting.length > 0) take(0)
      for (const ticket of counted) queue.uncount(ticket)
      expect(['t0', 't1', 't2', '?', '?99'].every((name) => queue.isIdle(ticketOf(name).key))).toBe(true)
    }),
    { numRuns: 30 },
  )
})

test('a claim is believed after a login of that tenant, but not for a minute from an address with a failed login', () => {
  let nowMs = 0
  const lanes = new Lanes({ monotonic: () => nowMs })
  const isVerified = (address: string) => lanes.ofClaim('tcp', 'acme/anna', address).isVerified
  expect(isVerified('192.0.2.1')).toBe(false)
  lanes.accepted('tcp', 'acme')
  lanes.accepted('tcp', 'other')
  for (const neighbour of ['other/bob', 'unknown/bob']) lanes.failed('tcp', neighbour, '192.0.2.1')
  lanes.failed('tcp', 'acme/bob', '192.0.2.2')
  expect([isVerified('192.0.2.1'), isVerified('192.0.2.2')]).toEqual([true, false])
  nowMs = 60_000
  expect(isVerified('192.0.2.2')).toBe(true)
})

test('addresses are grouped by network', () => {
  const lanes = new Lanes({ monotonic: () => 0 })
  const addresses = ['192.0.2.1', '192.0.2.200', '192.0.3.1', '2001:db8:1::1', '2001:db8:1:5::2', '2001:db8:2::1']
  const names = addresses.map((address) => lanes.ofAddress('tls', address).name)
  expect(names.map((name) => names.indexOf(name))).toEqual([0, 0, 2, 3, 3, 5])
  expect(names).not.toContain(lanes.ofAddress('services', addresses[0]!).name)
})
