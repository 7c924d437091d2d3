import { describe, expect, test, vi } from 'vitest'
import type { Message } from '../../../src/domain/message.ts'
import { decodeForwarded, encodeForwarded } from '../../../src/mqtt/codec/index.ts'
import { compileRules, parseRules } from '../../../src/rules/compile.ts'
import { RULE_LIMITS, type RuleResult } from '../../../src/rules/contract.ts'
import { CONTEXT, EXAMPLE, messageOf, rulesOf, textOf } from './core.ts'

const run = (rules: object[], message: Message) => rulesOf(...rules).evaluate(message, CONTEXT)
const outputsOf = ({ outputs }: RuleResult) => outputs.map(({ message }) => `${message.topic} ${textOf(message)}`)

describe('the example', () => {
  test('rewrites, stamps and publishes in one pass, and keeps the bytes', () => {
    const input = Object.freeze(messageOf('old/d1/berlin/data', '{ "temp": 31.50, "n": 0.12345678901234567890 }'))
    const rules = rulesOf(...EXAMPLE)
    const result = rules.evaluate(input, CONTEXT)
    expect(result).toMatchObject({ verdict: 'pass', failures: [] })
    expect(result.message).toMatchObject({ topic: 'site/berlin/d1/state', expirySeconds: 3600, qos: 1 })
    expect(result.message.payload).toBe(input.payload)
    expect(decodeForwarded(result.message.properties)).toEqual({ userProperties: [['sender', 'dev-1']] })
    expect(outputsOf(result)).toEqual([
      'alerts/d1 {"celsius":31.5,"at":1800000000000}',
      `changes/site/berlin/d1/state ${textOf(input)}`,
    ])
    expect(rules.counters.map(({ matched, modified, published }) => `${matched}${modified}${published}`).join()).toBe(
      '110,110,100,101,100',
    )
  })

  test.each(['{}', '{"temp":-99}', '{"temp":"hot"}', '21', 'oops', '', 'null'])('sets %j aside', (payload) => {
    const result = run(EXAMPLE, messageOf('site/a/b/state', payload))
    expect(result).toMatchObject({ verdict: 'set-aside', rule: 'valid', outputs: [] })
    expect(result.message.topic).toBe('invalid/site/a/b/state')
  })

  test('the trace has the same result, a step for each rule, and counts nothing', () => {
    const rules = rulesOf(...EXAMPLE)
    const input = messageOf('site/a/b/state', '{"temp":20}')
    const { result, steps } = rules.trace(input, CONTEXT)
    expect(steps.map(({ outcome }) => outcome)).toEqual(['no-match', 'applied', 'applied', 'skipped', 'applied'])
    expect(steps[4]).toMatchObject({ values: [{ field: 'changed', value: '20' }], outputs: result.outputs })
    expect(rules.counters.every(({ matched }) => matched === 0)).toBe(true)
    expect(result).toEqual(rules.evaluate(input, CONTEXT))
  })

  test('a message that no enabled rule matches is the same object', () => {
    const rules = rulesOf(...EXAMPLE, { enabled: false, drop: true })
    const input = messageOf('other', 'x')
    expect([rules.matches('other'), rules.matches('site')]).toEqual([false, true])
    expect(rules.evaluate(input, CONTEXT).message).toBe(input)
  })
})

test('an output meets no rule', () => {
  const rules = [{ publish: { topic: 'a/{topic}' } }, { filter: 'a/#', drop: true }]
  expect(outputsOf(run(rules, messageOf('t', 'x')))).toEqual(['a/t x'])
})

test('the payload is parsed only if it is read, once, and again after a set', () => {
  const reader = { when: 'payload.a > 0', publish: { topic: 'o', payload: 'payload.a' } }
  const parses = (rules: object[], payload: string | Buffer) => {
    const set = rulesOf(...rules)
    const spy = vi.spyOn(JSON, 'parse')
    set.evaluate(messageOf('t', payload), CONTEXT)
    const count = spy.mock.calls.length
    spy.mockRestore()
    return count
  }
  expect(parses([{ set: { topic: 'u' } }], Buffer.of(0xff, 0))).toBe(0)
  expect(parses([reader, { set: { topic: 'u' } }, reader], '{"a":1}')).toBe(1)
  expect(parses([reader, reader], 'oops')).toBe(1)
  const rules = [reader, { set: { payload: "{'a': payload.a + 1}" } }, reader]
  expect(parses(rules, '{"a":1}')).toBe(2)
  expect(outputsOf(run(rules, messageOf('t', '{"a":1}')))).toEqual(['o 1', 'o 2'])
})

describe('failures', () => {
  const first = { publish: { topic: 'first' } }
  test.each([
    [{ when: 'payload.x', drop: true }, 'pass', 'when', 1],
    [{ changed: 'payload.x', publish: { topic: 'o' } }, 'pass', 'changed', 1],
    [{ publish: { topic: 'o/{payload.x}' }, drop: true }, 'drop', 'publish.topic', 1],
    [{ require: 'payload.x' }, 'refuse', 'require', 0],
    [{ require: 'payload.x', otherwise: { topic: 'bad' } }, 'set-aside', 'require', 1],
    [{ require: 'false', otherwise: { topic: '{payload.x}' } }, 'refuse', 'otherwise.topic', 0],
    [{ set: { userProperties: { a: '{payload.x}' } } }, 'refuse', 'set.userProperties.a', 0],
  ])('%j gives %s', (rule, verdict, field, outputs) => {
    const rules = rulesOf(first, rule)
    const result = rules.evaluate(messageOf('t', '{}'), CONTEXT)
    expect(result).toMatchObject({ verdict, failures: [{ rule: 'r1', field, message: 'no such field: x' }] })
    expect(result.outputs).toHaveLength(outputs)
    expect(rules.counters).toMatchObject([{ published: outputs }, { errors: 1, lastError: result.failures[0] }])
    if (verdict === 'refuse') expect(result.reason).toContain('"r1"')
  })

  test.each([
    [{ set: { payload: 'payload.x' } }, '{}', true],
    [{ require: 'false', otherwise: { topic: '{payload.x}' } }, '{}', true],
    [{ publish: { topic: '{payload.x}' }, drop: true }, '{}', true],
    [{ forEach: 'payload.x', publish: { topic: 'o' }, drop: true }, '{}', true],
    [{ require: 'size(text) > 0' }, 'x'.repeat(RULE_LIMITS.payloadBytes + 1), true],
    [{ require: 'payload.x' }, '{}', false],
    [{ publish: { topic: '{payload.x}' } }, '{}', false],
    [{ when: 'payload.x', drop: true }, '{}', false],
    [{ drop: true }, '{}', false],
  ])('only a failed rule that would consume the message makes it a dead letter: %j', (rule, payload, isKept) => {
    const { deadLetter, failures } = run([rule], messageOf('t', payload))
    expect(deadLetter).toBe(isKept ? failures[0] : null)
    expect(run([rule], messageOf('t', payload, { qos: 0 })).deadLetter).toBeNull()
  })

  test('a message that cannot be a dead letter goes on instead of being dropped', () => {
    const rules = rulesOf({ publish: { topic: '{payload.x}' }, drop: true })
    expect(rules.evaluate(messageOf('t', '{}', { qos: 0 }), CONTEXT).verdict).toBe('pass')
    expect(rules.evaluate(messageOf('t', '{}'), { ...CONTEXT, lacksDeadLetters: true }).verdict).toBe('pass')
  })

  test.each([
    ['{payload.a}', 'secret'],
    ['{payload.a}', '{"a":"secret/"}'],
    ['{payload[payload.a]}', '{"a":"secret"}'],
    ['{int(payload.a)}', '{"a":"secret"}'],
    ['{payload.a}', '{"a":"$secret"}'],
    ['$SY{payload.a}', '{"a":"Ssecret"}'],
  ])('the redacted error of %s has nothing of %s', (topic, payload) => {
    const { failures, reason } = run([{ set: { topic } }], messageOf('t', payload))
    expect(failures[0]!.message).toContain('secret')
    expect(`${failures[0]!.redacted} ${reason}`).not.toContain('secret')
  })
})

describe('topics', () => {
  test.each(['a/b', '+', '#', 'a\0', '$x', '', '\ud800', null, [], {}, 'x'.repeat(70_000)].map((a) => [a]))(
    'value %# cannot be a topic',
    (a) => {
      const result = run([{ publish: { topic: '{payload.a}' } }], messageOf('t', JSON.stringify({ a })))
      expect([result.outputs.length, result.failures.length]).toEqual([0, 1])
    },
  )

  test('only {topic} itself may bring levels or a leading $', () => {
    const topicAfter = (topic: string, from: string) => {
      const result = run([{ filter: from, set: { topic } }], messageOf(from, '', { publisher: 'a\u0001é' }))
      return result.verdict === 'pass' ? result.message.topic : null
    }
    expect(topicAfter('{topic}/x', '$app/b')).toBe('$app/b/x')
    expect(topicAfter('{topic[1]}', 'a/$b')).toBeNull()
    expect(topicAfter('{topic[0]}{topic[1]}', '/$b')).toBeNull()
    expect(topicAfter('x/{string(topic)}', 'a/b')).toBeNull()
    expect(topicAfter('x/{clientId}/{{{qos}}}', 'a')).toBe('x/a%01é/{1}')
  })
})

describe('fields', () => {
  const userProperties = [
    ['sender', 'forged'],
    ['k', 'v'],
    ['sender', 'again'],
  ] as const
  const properties = encodeForwarded({ payloadFormatIndicator: 1, contentType: 'text/plain', userProperties })
  const input = messageOf('t', 'x', { qos: 2, retain: true, expirySeconds: 5, properties })

  test('an output keeps QoS, retain, expiry and properties unless the rule sets them', () => {
    const { outputs } = run([{ publish: { topic: 'a' } }, { publish: { topic: 'b', retain: false } }], input)
    expect(outputs.map(({ message }) => message)).toEqual([
      { ...input, topic: 'a' },
      { ...input, topic: 'b', retain: false },
    ])
  })

  test("a stamp replaces the client's properties of its name", () => {
    const { message } = run([{ set: { userProperties: { sender: '{user}@{tenant}' } } }], input)
    expect(decodeForwarded(message.properties).userProperties).toEqual([
      ['k', 'v'],
      ['sender', 'alice@acme'],
    ])
  })

  test.each([
    ["'é'", 1],
    ["b'\\xff'", undefined],
  ])('the payload %s leaves the format indicator %s', (payload, indicator) => {
    const after = decodeForwarded(run([{ set: { payload } }], input).message.properties)
    expect([after.payloadFormatIndicator, after.contentType]).toEqual([indicator, 'text/plain'])
  })
})

describe('forEach', () => {
  const split = { forEach: 'payload', publish: { topic: 'o/{item.id}/{index}', payload: 'item' } }
  test('numbers its outputs, and drop keeps them', () => {
    const result = run([{ ...split, drop: true }], messageOf('t', '[{"id":"a"},{"id":7}]'))
    expect(outputsOf(result)).toEqual(['o/a/0 {"id":"a"}', 'o/7/1 {"id":7}'])
    expect(result).toMatchObject({ verdict: 'drop', outputs: [{ item: 0 }, { item: 1, ruleIndex: 0 }] })
  })

  test('publishes the good items of a list, and reports the first bad one', () => {
    const result = run([split], messageOf('t', '[{"id":"a"},{},{"id":"c"},7]'))
    expect(outputsOf(result)).toEqual(['o/a/0 {"id":"a"}', 'o/c/2 {"id":"c"}'])
    expect(result.failures).toMatchObject([{ field: 'publish.topic', message: 'item 1 and 1 more: no such field: id' }])
  })

  test('copies and extends each of 1,000 items of 180 bytes within the limits', () => {
    const values = { temperature: 21.5, humidity: 48.25, pressure: 1013.2, battery: 3.61, rssi: -71 }
    const item = { id: 'sensor-0123456789', at: '2027-01-09T20:00:00.000Z', site: 'berlin/hall-7', unit: 'C', values }
    const publish = { topic: 'sensors/{topic}/{item.id}', payload: "merge(item, {'gateway': clientId})" }
    const result = run([{ forEach: 'payload', publish }], messageOf('t', JSON.stringify(Array(1_000).fill(item))))
    expect([result.failures, result.outputs.length]).toEqual([[], 1_000])
  })

  test('publishes no item above the limit on outputs', () => {
    const list = (length: number) => messageOf('t', JSON.stringify(Array(length).fill({ id: 1 })))
    expect(run([split], list(RULE_LIMITS.outputsPerMessage)).outputs).toHaveLength(RULE_LIMITS.outputsPerMessage)
    expect(run([split], list(RULE_LIMITS.outputsPerMessage + 1))).toMatchObject({ outputs: [], failures: [{}] })
    expect(run([split, split], list(1_100))).toMatchObject({ outputs: { length: 1_100 }, failures: [{ rule: 'r1' }] })
  })

  test('a large message can be copied four times, but not without bound', () => {
    const copies = Array(5).fill({ publish: { topic: 'o' } })
    const result = run(copies, messageOf('t', Buffer.alloc(2 * RULE_LIMITS.outputBytes)))
    expect([result.outputs.length, result.failures.length]).toEqual([4, 1])
  })
})

describe('an empty retained message', () => {
  const deletion = (topic: string) => messageOf(topic, '', { retain: true })

  test('passes require, follows the rewrite and deletes the copies', () => {
    const result = run(EXAMPLE, deletion('old/d1/berlin/data'))
    expect(result).toMatchObject({ verdict: 'pass', failures: [], message: { topic: 'site/berlin/d1/state' } })
    expect(outputsOf(result)).toEqual(['alerts/d1 ', 'changes/site/berlin/d1/state '])
    expect(result.outputs.every(({ message }) => message.retain)).toBe(true)
  })

  test.each([
    [{ set: { payload: "merge(payload, {'by': clientId})", retain: false } }, []],
    [{ set: { topic: 'x/{payload.id}', userProperties: { id: '{payload.id}' } } }, []],
    [{ when: 'size(bytes) == 0', drop: true }, []],
    [{ when: 'payload.hot', set: { topic: 'hot/{topic}' } }, ['hot/t ']],
    [{ when: 'payload.hot', publish: { topic: 'o', retain: false } }, []],
    [{ when: "payload.hot && clientId == 'other'", publish: { topic: 'o' } }, []],
    [{ publish: { topic: 'o', payload: 'payload.x', retain: false } }, []],
    [{ forEach: 'payload', publish: { topic: 'o' } }, []],
  ])('still deletes after %j', (rule, outputs) => {
    const result = run([rule], deletion('t'))
    expect(result).toMatchObject({ verdict: 'pass', failures: [], message: deletion('t') })
    expect(outputsOf(result)).toEqual(outputs)
  })

  const open = { publish: { topic: 'door', payload: "'open'", retain: false } }
  const boss = { require: "user == 'boss'" }
  test.each([
    [[{ ...boss, ...open }], []],
    [[boss, open], []],
    [[open, boss], []],
    [[{ ...boss, otherwise: { topic: 'bad' } }, open], []],
    [[{ ...boss, when: 'payload.open' }, open], []],
    [[{ require: 'payload.pin == 1' }, { ...open, forEach: '[1, 2]' }], []],
    [[boss, { ...open, changed: 'user' }], []],
    [[{ ...boss, publish: { topic: 'door', payload: "'open'" } }], ['door ']],
    [[{ require: "user == 'alice'", ...open }], ['door open']],
    [[{ ...boss, when: 'false' }, open], ['door open']],
  ])('causes only deletions unless it meets `require`: %j', (rules, outputs) => {
    const { result, steps } = rulesOf(...rules).trace(deletion('t'), CONTEXT)
    expect([result.verdict, outputsOf(result)]).toEqual(['pass', outputs])
    expect(steps.flatMap((step) => step.outputs)).toEqual(result.outputs)
  })
})

describe('the budget', () => {
  const hog = { when: Array(40).fill('size(payload) > 0').join(' && '), publish: { topic: 'o' } }
  const large = messageOf(
    't',
    JSON.stringify(Object.fromEntries(Array.from({ length: 9_000 }, (_, n) => [`k${n}`, 1]))),
  )

  test.each([
    [{ set: { userProperties: { by: '{clientId}' } } }, 'refuse'],
    [{ when: "user == 'alice'", drop: true }, 'refuse'],
    [{ when: "user == 'alice'", require: 'false' }, 'refuse'],
    [{ when: "user == 'alice'", publish: { topic: 'o' } }, 'pass'],
    [{ require: 'true', otherwise: { topic: 'bad/{topic}' } }, 'set-aside'],
  ])('once it is used up, %j gives %s', (rule, verdict) => {
    const result = run([hog, rule], large)
    expect(result).toMatchObject({ verdict, failures: [{ rule: 'r0' }, { rule: 'r1' }] })
    expect(result.failures[1]!.message).toContain('more work')
  })

  test('a payload that is too expensive to parse leaves the rest for other rules', () => {
    const dense = messageOf('t', `[${'{},'.repeat(80_000)}${'9'.repeat(20)}]`)
    expect(run([hog, { set: { topic: 'u' } }], dense)).toMatchObject({ message: { topic: 'u' }, failures: [{}] })
  })

  test('does not apply to a built-in rule', () => {
    const definitions = parseRules([
      { name: 'hog', filter: '#', ...hog },
      { name: 'own', filter: '#', publish: { topic: '$own/{topic}' } },
    ])
    definitions[1]!.builtIn = true
    const rules = compileRules(definitions, { tenant: 'acme', topicProblem: () => null })
    expect(rules.evaluate(large, CONTEXT).outputs).toMatchObject([{ message: { topic: '$own/t' } }])
  })
})

describe('a decimal with more digits than a double', () => {
  const LONG = '1700000000.123456789'
  const run = (rule: object, payload = `{"t":${LONG},"list":[${LONG},{"n":"a","v":${LONG}}]}`) =>
    outputsOf(rulesOf(rule).evaluate(messageOf('t', payload), CONTEXT))

  test.each([
    ['payload.t', LONG],
    ['payload.list[0]', LONG],
    ["payload.list.find('n', 'a').v", LONG],
    ['payload.?t.orValue(0)', LONG],
    ['payload.?none.orValue(payload.t)', LONG],
    ['payload.t > 0 ? payload.t : 0', LONG],
    ["'at ' + string(payload.t)", `at ${LONG}`],
    ["{'a': payload.t, 'b': [1, payload.t]}", `{"a":${LONG},"b":[1,${LONG}]}`],
    ["merge({'a': 1}, {'b': payload.t})", `{"a":1,"b":${LONG}}`],
    ["{'a': payload.t, 'a': 1.5}", '{"a":1.5}'],
    ['floor(payload.t)', '1700000000'],
    ['payload.t * 1', '1700000000.1234567'],
  ])('%s gives %s', (payload, expected) => {
    expect(run({ publish: { topic: 'o', payload } })).toEqual([`o ${expected}`])
  })

  test('keeps them as the whole payload, as an item and in a topic', () => {
    const publish = { topic: 'o/{payload}', payload: "{'v': payload}" }
    expect(run({ publish }, LONG)).toEqual([`o/${LONG} {"v":${LONG}}`])
    const split = { forEach: 'payload', publish: { topic: 'o/{item}', payload: 'item' } }
    expect(run(split, `[2.5,${LONG}]`)).toEqual(['o/2.5 2.5', `o/${LONG} ${LONG}`])
  })
})
