import { expect, test } from 'vitest'
import { describeProblems } from '../../../../src/features/queues/cli/problems.ts'

const QUEUE = { name: '$share/g/jobs/#', kind: 'group', stuck: true, consumers: 0, messages: 2, oldestAgeSeconds: 90 }
const describe = (fields: object) => describeProblems({ ...QUEUE, ...fields } as never, 'acme')

test('a paused group names its pause, and how to turn it off with a command or in a file', () => {
  const text = describe({ deadLetters: 1, pausedUntil: '2030-01-01T00:00:00Z' })
  expect(text).toContain('paused until 2030-01-01T00:00:00Z or the next success')
  expect(text).toContain('`flockmq groups update g --no-dead-letter-pause --tenant acme`')
  expect(text).toContain('set deadLetterPause: false if a configuration file defines the group')
  expect(text).not.toContain('no consumer')
})

test('between two pauses, a group without a consumer allows for workers that exit', () => {
  expect(describe({ deadLetters: 1 })).toContain('its workers are stopped, or exit on each job')
  expect(describe({ deadLetters: 0 })).toContain('no consumer is connected')
})
