import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { describeEffect } from '../../../src/domain/rule-effects.ts'
import { CONTEXT, EXAMPLE, messageOf, rulesOf } from './core.ts'

function forecastOf(topic: string, ...rules: object[]): string[] {
  const { effects, destinations } = rulesOf(...rules).forecast(topic)
  return [...effects.map(describeEffect), ...destinations.map((each) => each.topic + (each.conditional ? '?' : ''))]
}

test("follows the manual's example", () => {
  expect(forecastOf('old/a/b/data', ...EXAMPLE)).toEqual([
    'Message rule "legacy" moves messages on old/a/b/data to site/b/a/state.',
    'Message rule "stamp" changes messages on site/b/a/state.',
    'Message rule "valid" may move messages on site/b/a/state to invalid/site/b/a/state.',
    'Message rule "hot" may copy messages on site/b/a/state to alerts/a.',
    'Message rule "changes" may copy messages on site/b/a/state to changes/site/b/a/state.',
    ...['site/b/a/state?', 'invalid/site/b/a/state?', 'alerts/a?', 'changes/site/b/a/state?'],
  ])
})

const UNLISTED = 'a topic that depends on the message, whose receivers are not listed.'
test.each([
  [{ drop: true }, ['Message rule "r0" drops messages on a/b.']],
  [{ drop: true, enabled: false }, ['a/b']],
  [{ drop: true, when: 'topic == "a/c"' }, ['a/b']],
  [{ drop: true, when: 'user == ""' }, ['Message rule "r0" may drop messages on a/b.', 'a/b?']],
  [{ require: 'topic == "a/c"' }, ['Message rule "r0" refuses messages on a/b.']],
  [{ set: { topic: '{topic[5]}' } }, ['Message rule "r0" refuses messages on a/b.']],
  [{ set: { topic: 'x{clientId}' } }, [`Message rule "r0" moves messages on a/b to ${UNLISTED}`]],
  [
    { forEach: '[1, 2]', publish: { topic: 'x{index}' } },
    [`Message rule "r0" may copy messages on a/b to ${UNLISTED}`, 'a/b'],
  ],
])('%j', (rule, expected) => expect(forecastOf('a/b', rule)).toEqual(expected))

test('conditional moves cannot multiply the topics without a bound', () => {
  const rules = Array.from({ length: 64 }, (_, i) => ({ when: 'qos == 1', set: { topic: `{topic}/${i}` } }))
  expect(rulesOf(...rules).forecast('a').destinations.length).toBeLessThanOrEqual(33)
})

test('a message reaches every unconditional destination, and none that is not listed', async () => {
  const condition = fc.constantFrom('topic == "a"', 'topic != "b"', 'payload.x > 0', 'payload.y > 0', 'qos == 1')
  const fields = fc.record({ topic: fc.constantFrom('a', 'b', 'c', '{topic}/d', '{topic[1]}') })
  const action = fc.oneof(
    fc.record({ drop: fc.constant(true) }),
    fc.record({ set: fields }),
    fc.record({ require: condition, otherwise: fields, set: fields }, { requiredKeys: ['require'] }),
    fc.record({ publish: fields, drop: fc.constant(true) }, { requiredKeys: ['publish'] }),
  )
  const scope = fc.record({ filter: fc.constantFrom('#', 'a/#', 'b/#'), when: condition }, { requiredKeys: ['filter'] })
  const rule = fc.tuple(scope, action).map(([first, second]) => ({ ...first, ...second }))
  const payload = fc.constantFrom('{"x":1,"y":0}', '{"x":0,"y":1}', 'text')
  await fc.assert(
    fc.property(fc.array(rule, { maxLength: 5 }), payload, (rules, text) => {
      const set = rulesOf(...rules)
      const { verdict, message, outputs } = set.evaluate(messageOf('a', text), CONTEXT)
      const routed = outputs.map((output) => output.message.topic)
      if (verdict === 'pass' || verdict === 'set-aside') routed.push(message.topic)
      const { destinations } = set.forecast('a')
      expect(destinations.map(({ topic }) => topic)).toEqual(expect.arrayContaining(routed))
      for (const { topic, conditional } of destinations) if (!conditional) expect(routed).toContain(topic)
    }),
    { numRuns: 1_000 },
  )
})
