import fc from 'fast-check'
import { expect, test } from 'vitest'
import { QueuePressure } from '../../../src/inbox/feed/core/queue-pressure.ts'

const LIMIT = 1_000
const load = (tail: number, messages: number) => ({ tail, messages, fill: messages / LIMIT, hasSpareMember: false })

test('the window covers all of a queue that has grown to half of its limit, in whatever steps', () => {
  fc.assert(
    fc.property(fc.array(fc.integer({ min: 0, max: LIMIT })), (depths) => {
      const pressure = new QueuePressure()
      let tail = 0
      for (const messages of [0, ...depths]) {
        tail += Math.max(0, messages - (pressure.load?.messages ?? 0))
        pressure.report(load(tail, messages))
        if (messages >= LIMIT / 2) expect(pressure.extra).toBeGreaterThanOrEqual(messages)
        if (messages < LIMIT / 4) expect(pressure.extra).toBe(0)
      }
    }),
  )
})

test('a full queue opens the window only for new messages', () => {
  const pressure = new QueuePressure()
  const extras = [load(1_000, 1_000), load(1_000, 990), load(1_050, 1_000), load(1_050, 800)].map((each) => {
    pressure.report(each)
    return pressure.extra
  })
  expect(extras).toEqual([0, 0, 100, 0])
})
