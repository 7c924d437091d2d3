import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { expect, test } from 'vitest'
import { CONTEXT, messageOf, rulesOf } from './core.ts'

test('the exponent of a number adds no wildcard to a topic', () => {
  const rules = rulesOf({ publish: { topic: 'a/{payload.id}' } })
  const run = (id: string) => rules.evaluate(messageOf('t', `{"id":${id}}`), CONTEXT)
  expect(run('1e21')).toMatchObject({
    outputs: [],
    failures: [{ redacted: 'a value in a topic cannot have /, +, # or U+0000' }],
  })
  expect(run('-1.5').outputs).toMatchObject([{ message: { topic: 'a/-1.5' } }])
})

test('a topic that is cut from the payload does not keep the whole text in memory', () => {
  setFlagsFromString('--expose-gc')
  const heapBytes = () => {
    runInNewContext('gc')()
    return process.memoryUsage().heapUsed
  }
  const rules = rulesOf({ set: { topic: '{text.trim()}' } })
  const topicFor = (index: number) =>
    rules.evaluate(messageOf('t', `a-long-sensor-name-${index}`.padEnd(250_000)), CONTEXT).message.topic
  const before = heapBytes()
  const topics = Array.from({ length: 200 }, (_, index) => topicFor(index))
  expect(heapBytes() - before).toBeLessThan(10_000_000)
  expect(topics[7]).toBe('a-long-sensor-name-7')
})

test.each([
  ['new/{topic[1:]}', 'old/a/b/c', 'new/a/b/c'],
  ['new/{topic[1:]}', 'old', 'new'],
  ['new/{topic[1:]}', 'old/', 'new/'],
  ['new/{topic[1:]}/state', 'old', 'new/state'],
  ['new/{topic[1:]}-x', 'old', 'new/-x'],
  ['{topic[1:]}/state', 'old', 'state'],
  ['{topic[:1]}/x/{topic[2:]}', 'a/b//d', 'a/x//d'],
  ['{topic[-1:]}/{topic[1:-1]}', 'a/b/c/d', 'd/b/c'],
  ['{topic[-1:]}/{topic[1:-1]}', 'a/b', 'b'],
  ['{topic[1:]}', 'old', undefined],
  ['{topic[1:]}', 'old/$x/y', undefined],
])('%s moves %s to %s', (topic, from, to) => {
  const rules = rulesOf({ set: { topic } })
  const { verdict, message } = rules.evaluate(messageOf(from, ''), CONTEXT)
  expect([verdict === 'pass' ? message.topic : undefined, rules.move(from, CONTEXT)?.topic]).toEqual([to, to])
})
