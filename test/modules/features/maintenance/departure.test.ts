import { expect, test } from 'vitest'
import { Departure } from '../../../../src/features/maintenance/departure.ts'

const ORDER = { perSecond: 50, to: [] }

function setUp(noticeMs = 5_000) {
  const calls: unknown[] = []
  const timers = new Map<() => void, number>()
  const departure = new Departure({
    redirector: {
      progress: { left: 0, moved: 0 },
      drain: (order) => void calls.push(order),
      reopen: () => void calls.push('reopen'),
    },
    listen: (isListening) => void calls.push(isListening ? 'open ports' : 'close ports'),
    noticeMs,
    clock: {
      after: (ms, callback) => {
        timers.set(callback, ms)
        return () => void timers.delete(callback)
      },
    },
  })
  const endNotice = () => {
    for (const callback of timers.keys()) callback()
    timers.clear()
  }
  return { departure, calls, timers, endNotice }
}

test('a node serves as before during the notice, then closes its ports, and then disconnects its clients', () => {
  const { departure, calls, timers, endNotice } = setUp()
  departure.drain(ORDER)
  expect([calls, [...timers.values()], departure.isInNotice]).toEqual([[], [5_000], true])
  endNotice()
  expect([calls, departure.isInNotice]).toEqual([['close ports', ORDER], false])
  void departure.reopen()
  expect(calls.slice(2)).toEqual(['reopen', 'open ports'])
})

test('a node that can redirect clients keeps its ports open', () => {
  const { departure, calls } = setUp(0)
  const order = { ...ORDER, to: [{ reference: 'n2:1883', count: 1 }] }
  departure.drain(order)
  expect(calls).toEqual(['open ports', order])
})

test('a further order replaces the first, and does not repeat the notice', () => {
  const { departure, calls, timers, endNotice } = setUp()
  const faster = { ...ORDER, perSecond: 500 }
  departure.drain(ORDER)
  departure.drain(faster)
  expect(timers.size).toBe(1)
  endNotice()
  departure.drain(ORDER)
  expect([calls, timers.size]).toEqual([['close ports', faster, 'close ports', ORDER], 0])
})

test('a drain that is cancelled during its notice disconnects no client, and the next one gives notice again', () => {
  const { departure, calls, endNotice } = setUp()
  departure.drain(ORDER)
  void departure.reopen()
  endNotice()
  departure.drain(ORDER)
  expect([calls, departure.isInNotice]).toEqual([['reopen', 'open ports'], true])
})
