import { expect, test } from 'vitest'
import { ScheduledCommands } from '../../../../src/kv/store/replica/scheduled-commands.ts'

test('scheduled commands use the latest applied epoch, even before it is published', () => {
  const descriptor = { id: 'inbox-1', epoch: { version: 1, confVersion: 1 } }
  const range = {
    descriptor,
    latest: { ...descriptor, epoch: { version: 2, confVersion: 1 } },
    due: () => ['ring'],
    nextDueMs: () => 5,
  }
  const work = new ScheduledCommands(range as never, { leads: true } as never)
  work.schedule(1)
  expect(work.take(4, 10)).toBeNull()
  expect(work.take(5, 10)).toMatchObject({ range: 'inbox-1', epochVersion: 2, commands: ['ring'] })
})

test('an entry that schedules nothing causes one delayed poll', () => {
  let polls = 0
  const nothing = () => {
    polls++
    return null
  }
  const due = () => {
    polls++
    return []
  }
  const work = new ScheduledCommands({ due, nextDueMs: nothing } as never, { leads: true } as never)
  work.schedule(100)
  work.scheduleSoon(101)
  expect([polls, work.dueMs]).toEqual([1, 120])
  expect(work.take(120, 10)).toBeNull()
  expect([polls, work.dueMs]).toEqual([2, Number.POSITIVE_INFINITY])
})
