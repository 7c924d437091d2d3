import { expect, test } from 'vitest'
import { parseRules } from '../../../src/rules/compile.ts'
import { InvalidRule, RULE_LIMITS } from '../../../src/rules/contract.ts'
import { EXAMPLE, rulesOf } from './core.ts'

function refusal(compile: () => unknown): InvalidRule {
  try {
    compile()
  } catch (error) {
    if (error instanceof InvalidRule) return error
    throw error
  }
  throw new Error('The rules were accepted')
}

test('the stored form has seconds and `enabled`, and reads as itself', () => {
  const stored = parseRules([...EXAMPLE, { name: 'x', filter: '#', forEach: null, drop: false, set: { payload: 0 } }])
  expect(stored[4]).toEqual({ ...EXAMPLE[4], enabled: true, orEvery: 60 })
  expect(stored[5]).toEqual({ name: 'x', filter: '#', enabled: true, set: { payload: '0' } })
  expect(parseRules(JSON.parse(JSON.stringify(stored)))).toEqual(stored)
})

test('the message names the rule, the field, the position and a hint', () => {
  expect(refusal(() => rulesOf({ name: 'hot', when: '1 < paylod.temp', drop: true })).message).toBe(
    'Rule "hot", when, position 5: unknown variable paylod; did you mean payload?',
  )
})

test.each([
  ['temp > 30', 1, 'write payload.temp'],
  ['payload.a >', 12, 'incomplete'],
  ['payload.a = 1', 11, 'compare with =='],
  ['retain and retain', 8, '&&'],
  ['topic', 1, 'expected bool, found string'],
  ['topic[1] == 1', 1, 'string never equals number'],
  ['true && clientId > 1', 9, '> cannot take (string, number)'],
  ['clientId.x', 10, 'string has no fields'],
  ['payload.?x', 10, 'orValue'],
  ['payload.x.orValue(true)', 11, 'payload.?temp'],
  ['item', 1, 'forEach'],
  ['has(payload)', 1, 'has takes one field'],
  ["properties.contenttype == ''", 12, 'did you mean contentType'],
  ["type(payload) == 'int'", 18, "'number'"],
  ['1u == 1u', 1, 'unsigned'],
  ['1e999 > 1', 1, 'Invalid number'],
  ['99999999999999999999 > 1', 1, 'too large'],
  ['constructor', 1, 'unknown variable'],
  ['text.constructor()', 6, 'unknown function'],
  ['payload.round() > 1', 9, 'write round(x)'],
  ...['all', 'exists', 'exists_one', 'map', 'filter'].map((name) => [`payload.${name}(x, true)`, 9, 'not allowed']),
  ['cel.bind(x, true, x)', 5, 'not allowed'],
  ["text.matches('a')", 6, 'text.test'],
  ["payload.join('a') == ''", 9, 'not allowed'],
  ["time.getHours('Europe/Paris') > 1", 6, 'time zones'],
  ['text.test(clientId)', 6, 'literal pattern'],
  ["text.test('(?=a)')", 11, 'RE2'],
  ["text.test('a{600}')", 11, 'too large'],
  ["text.test('(abcdefgh){999}')", 11, 'too large'],
  ["text.test(r'\\pL')", 11, 'Unicode classes'],
  ["text.test('(?i)[b-😀]')", 11, 'ASCII'],
  [`${'('.repeat(40)}true${')'.repeat(40)}`, 33, 'too large'],
  [`${'!'.repeat(300)}true`, 45, 'too large'],
  [`true${' '.repeat(RULE_LIMITS.expressionLength)}`, null, 'longer than'],
] as [string, number | null, string][])('the expression %s is refused at %s', (when, position, text) => {
  const { detail, message } = refusal(() => rulesOf({ when, drop: true }))
  expect(message).toContain(text)
  expect(detail).toMatchObject({ rule: 'r0', index: 0, field: 'when', position })
})

test.each([
  ['a/{clientid}', 4, 'did you mean clientId'],
  ['a/{payload.}', 12, 'incomplete'],
  ['a/{topic', 3, 'unmatched'],
  ['a/+/b', 3, 'wildcard'],
  [`a/$${'{clientId}'}`, 3, 'no $'],
  ['a/{topic[2]}', 4, 'topic[0] to topic[1]'],
  ['a/{topic[2:]}', 4, 'no level'],
  ['a/{bytes}', 4, 'found bytes'],
  ['a\n', 1, 'control character'],
  ['$SYS/a', null, 'reserved'],
])('the topic %j is refused at %s', (topic, position, text) => {
  const { detail, message } = refusal(() => rulesOf({ filter: 'x/+', publish: { topic } }))
  expect(message).toContain(text)
  expect(detail).toMatchObject({ field: 'publish.topic', position })
})

const publish = { topic: 'o' }
test.each([
  [{ wen: 'true', drop: true }, 'wen', 'did you mean when'],
  [{ builtIn: true, publish }, 'builtIn', 'unknown key'],
  [{ set: { qos: 1 } }, 'set.qos', 'unknown key'],
  [{ set: { payload: 2 ** 53 } }, 'set.payload', 'put it in quotes'],
  [{ set: {} }, 'set', 'is empty'],
  [{ set: { payload: { a: 1 } } }, 'set.payload', 'put quotes'],
  [{ set: { expirySeconds: 0 } }, 'set.expirySeconds', 'must be an integer'],
  [{ set: { userProperties: { 'a\0': 'b' } } }, 'set.userProperties', 'control character'],
  [{ set: { userProperties: { 'dead-letter-connector': 'b' } } }, 'set.userProperties', 'reserved'],
  [{ name: 'a b', drop: true }, 'name', 'letters'],
  [{ filter: 'a/#/b', drop: true }, 'filter', 'not a valid'],
  [{ filter: '$share/g/a', drop: true }, 'filter', 'shared'],
  [{ when: 'true', drop: false }, '', 'no action'],
  [{ otherwise: publish, drop: true }, 'otherwise', 'needs require'],
  [{ require: 'true', otherwise: { retain: false } }, 'otherwise.topic', 'missing'],
  [{ orEvery: 1, publish }, 'orEvery', 'needs changed'],
  [{ changed: 'text', orEvery: '1M', publish }, 'orEvery', '1M'],
  [{ changed: 'text', drop: true }, 'changed', 'needs publish'],
  [{ changed: 'text', publish, drop: true }, 'drop', 'cannot be combined'],
  [{ forEach: 'payload', drop: true }, 'forEach', 'needs publish'],
  [{ forEach: 'text', publish }, 'forEach', 'expected list'],
  [{ set: publish, drop: true }, 'set', 'no effect'],
  [{ publish: { payload: '1' } }, 'publish.topic', 'missing'],
])('%j is refused', (rule, field, text) => {
  const { detail, message } = refusal(() => rulesOf(rule))
  expect(message).toContain(text)
  expect(detail.field).toBe(field)
})

test('the list has limits, and its names are distinct', () => {
  const many = (count: number, rule: object) => refusal(() => rulesOf(...Array(count).fill(rule))).message
  expect(refusal(() => parseRules({})).message).toBe('Rules: must be a list')
  expect(refusal(() => parseRules([null])).message).toContain('Rule 1: must be a mapping')
  expect(many(2, { name: 'a', drop: true })).toContain('another rule has this name')
  expect(many(RULE_LIMITS.rulesPerTenant + 1, { drop: true })).toContain('at most 64')
  expect(many(40, { when: 'true'.padEnd(2_000), drop: true })).toContain('at most 65536 bytes')
  expect(many(33, { when: "text.test('a') || text.test('b')", drop: true })).toContain('at most 64 patterns')
  expect(many(9, { when: "text.test('a{490}')", drop: true })).toContain('4000 instructions')
})

test.each([
  ['payload.DS18B20-1.Temperature > 30', "payload['DS18B20-1']"],
  ['payload.params.switch:0.output', "payload.params['switch:0']"],
  ['has(payload.DS18B20-1)', "payload['DS18B20-1']"],
  ['payload.a-1 > payload.max-temp', "payload['max-temp']"],
  ['payload.?a-1.orValue(true)', "payload[?'a-1']"],
  ["payload['a.b'].PM2.5 > 1", "payload['a.b']['PM2.5']"],
  ['payload.größe > 1', "payload['größe']"],
  ['payload.1wire', "payload['1wire']"],
  ['payload.in', "payload['in']"],
  ['payload.list.0', 'payload.list[0]'],
  ["payload.find(x, x.n == 'a')", "payload.find('n', 'temp')"],
  ['base64.decode(text)', 'fromBase64()'],
  ['text.uint8(0) > 1', 'fromHex()'],
  ['payload.flags & 4', 'bits('],
  ["topic[1:] == 'a'", 'new/{topic[1:]}'],
  ['open', `"'open'"`],
])('the error for %s suggests %s', (when, hint) => {
  expect(refusal(() => rulesOf({ when, drop: true })).detail.hint).toContain(hint)
})
