import { expect, test } from 'vitest'
import { LIVE_TOPICS_MAX, LiveTopics } from '../../../../src/mqtt/outbound/live-topics.ts'
import { messageOf } from '../session/values.ts'

test('the topics of a page are remembered while it waits, however many others are updated', async () => {
  const live = new LiveTopics()
  const updateOthers = (prefix: string, count: number) => {
    for (let i = 0; i < count; i++) live.note(`${prefix}/${i}`, { timestamp: 2 })
  }
  const waiting = live.keepDuring([messageOf({ topic: 'page' })], Promise.resolve())
  live.note('page', { timestamp: 2 })
  updateOthers('during', 2.5 * LIVE_TOPICS_MAX)
  expect(live.size).toBe(LIVE_TOPICS_MAX)
  await waiting
  updateOthers('after', LIVE_TOPICS_MAX - 1)
  expect(live.timestampOf('page')).toBe(2)
  updateOthers('later', 1)
  expect(live.has('page')).toBe(false)
})
