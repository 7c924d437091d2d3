/**
 * Fuzzes the checker and the evaluator of rules. An input has one line each for `when`, the topic, the payload's
 * expression and the message's payload. Whatever the checker accepts must evaluate safely.
 */
import assert from 'node:assert/strict'
import { isValidTopicName } from '../../../../src/domain/topic.ts'
import { decodeForwarded } from '../../../../src/mqtt/codec/index.ts'
import { RULE_LIMITS } from '../../../../src/rules/contract.ts'
import { CONTEXT, messageOf, rulesOf } from '../../../modules/rules/core.ts'
import type { FuzzTarget } from '../fuzz.ts'

const PAYLOAD =
  '{"a":21.5,"s":"x-1","id":12345678901234567890,"l":[1,"two",{"b":null}],"m":{"constructor":true},"t":"é\\u0001 ","n":2}'

const SAMPLES = [
  ['has(payload.a) && payload.a > -60', 'o/{topic[1]}/{payload.s}', "merge(payload, {'at': time, 'i': item})"],
  ["payload.s.test('^x-[0-9]+$') || retain", '{payload.t}/{index}', 'round(payload.a * 2 / payload.n, 1) % 7'],
  ["payload.?q.orValue(1) in [1, 'a']", '{payload.s}/{topic}', "payload.l[payload.n].b == null ? text : b'\\xff'"],
  ['size(bytes) > 3', '{clientId}', 'bytes.slice(1, 4).hex() + string(bytes.int16be(payload.n))'],
  ["type(payload.m) == 'map'", '{payload.id}', "[int(payload.a), payload.s.split('-'), json(item).substring(1)]"],
  ["has(payload.l.find('b', null))", '{payload.id % payload.n}', "bits('0a ff 01'.fromHex().int24le(0), 1, 9)"],
  ['payload.a-1 != payload.s', 'o/{topic[1:]}', "payload.s.replace('-', 'AA').fromBase64() + b'é'"],
  ['true', 'o', 'payload'],
]

export const target: FuzzTarget = {
  samples: () => SAMPLES.map((lines) => Buffer.from([...lines, PAYLOAD].join('\n'))),
  run(input) {
    const [when, topic = 'o', payload, ...rest] = input.toString().split('\n')
    const publish = { topic, payload, userProperties: { p: topic } }
    const rules = rulesOf({ when, forEach: 'payload.?l.orValue([0])', publish })
    const levelsMax = topic.split('/').length + topic.split(/\{topic(?:\[[-\d]*:[-\d]*\])?\}/).length - 1
    for (const message of [messageOf('a/b', rest.join('\n')), messageOf('a/b', '', { retain: true })]) {
      const result = rules.evaluate(message, CONTEXT)
      assert.deepEqual(rules.trace(message, CONTEXT).result, result)
      assert.equal(result.message, message)
      assert.ok(result.work < RULE_LIMITS.workPerMessage * 1.1)
      for (const failure of result.failures) assert.notEqual(failure.redacted, 'internal error', failure.message)
      for (const { message: output } of result.outputs) {
        assert.ok(isValidTopicName(output.topic) && output.topic.split('/').length <= levelsMax)
        assert.ok(!output.topic.startsWith('$') || topic.startsWith('$'))
        decodeForwarded(output.properties)
      }
    }
  },
}
