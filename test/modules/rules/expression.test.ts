import { expect, test } from 'vitest'
import { encodeForwarded } from '../../../src/mqtt/codec/index.ts'
import { RULE_LIMITS } from '../../../src/rules/contract.ts'
import { CONTEXT, messageOf, rulesOf, textOf } from './core.ts'

const PAYLOAD = '{"temp":21.5,"n":3,"s":"Grüße 😀","none":null,"list":[1,"a",{"b":2}],"huge":1e999}'
const properties = encodeForwarded({
  contentType: 'application/json',
  correlationData: Buffer.from('id'),
  userProperties: [
    ['k', 'first'],
    ['k', 'second'],
  ],
})

/** Returns the payload that an expression produces, or its error after `!`. */
function resultOf(expression: string, payload: string | Buffer = PAYLOAD): string {
  const input = messageOf('site/a//b', payload, { properties, expirySeconds: 9 })
  const { message, failures } = rulesOf({ set: { payload: expression } }).evaluate(input, CONTEXT)
  return failures.length > 0 ? `!${failures[0]!.redacted}` : textOf(message)
}

test.each([
  ['[topic, topic[1], topic[2], topic[payload.n]]', '["site/a//b","a","","b"]'],
  ["[topic[?4].orValue('-'), has(topic[3]), topic.startsWith('site/'), size(topic.split('/'))]", '["-",true,true,4]'],
  ['topic[4]', '!the topic has no level 4'],
  ['[clientId, user, tenant, qos, retain]', '["dev-1","alice","acme",1,false]'],
  ['[time, isoTime]', '[1800000000000,"2027-01-15T08:00:00.000Z"]'],
  ['[properties.contentType, properties.correlationData]', '["application/json","aWQ="]'],
  [
    '[properties.userProperties.k, properties.messageExpiryInterval, has(properties.responseTopic)]',
    '["first",9,false]',
  ],
  [
    '[payload.temp * 2, 2 * payload.temp, payload.n % 2, 7 / 2, 7 / 2.0, payload.n / 2, -payload.n]',
    '[43,43,1,3,3.5,1.5,-3]',
  ],
  ['[payload.n == 3, 3.0 == 3, payload.n in [1, 3], payload.n < 3.5, payload.s == 1]', '[true,true,true,true,false]'],
  ["[payload.list == [1, 'a', {'b': 2}], payload.list[2] != {'b': 3}, 'n' in payload]", '[true,true,true]'],
  ['9223372036854775807 + 1', '!the result does not fit in a 64-bit integer'],
  ['int(1e19)', '!the result does not fit in a 64-bit integer'],
  ['payload.temp / 0', '!division by zero'],
  ['0.0 % 0.0', '!division by zero'],
  ['1e308 * 10', '!the result is not a finite number'],
  ["double('NaN')", '!the string is not a number'],
  ['payload.huge > 1', '!the number is too large'],
  ["merge(payload, {'a': 1})", '!the result is not a finite number'],
  ["'x' + payload.missing", '!no such field: missing'],
  ["'x' + payload.n", '!+ cannot take (string, number)'],
  ['payload.list[3]', '!no such item: 3 (in a value of type list)'],
  ['payload.list.length', '!no such field: length (in a value of type list)'],
  ['[payload.?x.y.orValue(0), payload.?none.orValue(1), payload.?n.hasValue()]', '[0,null,true]'],
  ['[has(payload.none), has(payload.x.y), has(payload.n.y), has(payload.list[2].b)]', '[true,false,false,true]'],
  ['[payload.x > 1 || true, payload.x > 1 && false, false && payload.x]', '[true,false,false]'],
  ['payload.x > 1 || false', '!no such field: x'],
  ['payload.n ? 1 : 2', '!expected bool, found number'],
  ["{1: 'one', 3: 'three'}[payload.n]", 'three'],
  [
    '[round(2.5), round(-2.5), round(21.456, 2), floor(-1.5), ceil(1.2), abs(-3), min(1, 0.5), max(1, 0.5)]',
    '[3,-3,21.46,-2,2,3,0.5,1]',
  ],
  ["[int('-12'), int(2.9), double('1.5e1'), string(1.5), string(b'a'), json('a')]", '[-12,2,15,"1.5","a","\\"a\\""]'],
  [
    '[size(payload.s), payload.s.substring(6), payload.s.upperAscii(), payload.s.substring(0, 2)]',
    '[7,"😀","GRüßE 😀","Gr"]',
  ],
  ["[' A '.trim().lowerAscii(), payload.s.contains('ü'), payload.s.endsWith('x')]", '["a",true,false]'],
  ["[type(payload.n), type(payload.none), type(payload) == 'map']", '["number","null",true]'],
  ["[clientId.test('^dev-[0-9]+$'), clientId.test('(?i)V-'), clientId.test('^v')]", '[true,true,false]'],
  [
    '[has(payload.constructor), has(payload.toString), has(properties.userProperties.__proto__)]',
    '[false,false,false]',
  ],
])('%s gives %s', (expression, expected) => {
  expect(resultOf(expression)).toBe(expected)
})

test('a payload may be a bare value, text or bytes', () => {
  expect([resultOf('payload * 2', ' 21.5\n'), resultOf("text + '!'", 'ON')]).toEqual(['43', 'ON!'])
  const bytes = Buffer.from('fffe00003fc00000', 'hex')
  const readers = '[bytes.uint8(0), bytes.int16be(0), bytes.uint16le(0), bytes.float32be(4), bytes.slice(0, 2).hex()]'
  expect(resultOf(readers, bytes)).toBe('[255,-2,65279,1.5,"fffe"]')
  expect(resultOf('bytes.uint32be(5)', bytes)).toBe('!the offset is out of range')
  expect(resultOf('bytes.float32be(0)', bytes)).toBe('!the result is not a finite number')
  expect(resultOf('text', bytes)).toBe('!the payload is not UTF-8 text')
})

test('constructor and __proto__ are ordinary keys', () => {
  const payload = '{"constructor":1,"__proto__":{"polluted":12345678901234567890}}'
  expect(resultOf('[payload.constructor, has(payload.polluted)]', payload)).toBe('[1,false]')
  expect(resultOf("merge(payload, {'prototype': 2})", payload)).toBe(`${payload.slice(0, -1)},"prototype":2}`)
  expect(resultOf("{'constructor': 1, '__proto__': 2}")).toBe('{"constructor":1,"__proto__":2}')
  expect({}).not.toHaveProperty('polluted')
})

test('integers above 2^53 keep their digits', () => {
  const payload = '{"id":9007199254740993,"l":[-18446744073709551617],"s":"\\"9007199254740993","d":0.1234567890123456}'
  expect(resultOf("merge(payload, {'by': clientId})", payload)).toBe(`${payload.slice(0, -1)},"by":"dev-1"}`)
  expect(resultOf('[payload.id + 2, payload.id == 9007199254740992]', payload)).toBe('[9007199254740995,false]')
  expect(resultOf('payload', '9'.repeat(81))).toBe('!the payload has an integer of more than 80 digits')
})

test('payloads and computed values have limits', () => {
  const nested = (depth: number) => '['.repeat(depth) + ']'.repeat(depth)
  expect(resultOf('size(payload)', nested(RULE_LIMITS.payloadDepth))).toBe('1')
  expect(resultOf('size(payload)', nested(RULE_LIMITS.payloadDepth + 1))).toContain('nested more than')
  expect(resultOf('size(payload)', `"\\"${'['.repeat(99)}"`)).toBe('100')
  const largest = 'x'.repeat(RULE_LIMITS.payloadBytes)
  expect(resultOf('text', `${largest}x`)).toContain('larger than')
  expect(resultOf('size(bytes)', `${largest}x`)).toBe(`${largest.length + 1}`)
  for (const growth of ['text + text + text', 'bytes + bytes + bytes', '[text, text, text]'])
    expect(resultOf(growth, largest)).toContain('longer than')
})

test('a pattern that makes a backtracking engine hang runs in linear time', () => {
  expect(resultOf("text.test('^(a+)+$')", `${'a'.repeat(5_000)}!`)).toBe('false')
})

const NUMBERS = '{"id":9007199254740993,"n":10,"one":1,"s":1700000000,"ns":123456789,"sim":8949020000123456789012}'

test.each([
  ['[payload.id % payload.n, payload.id % 10.0, -payload.id % payload.n, payload.sim % payload.n]', '[3,3,-3,2]'],
  ['[payload.id + payload.n, payload.id - payload.n]', '[9007199254741003,9007199254740983]'],
  ['[payload.id * payload.n, payload.id / payload.one]', '[90071992547409930,9007199254740993]'],
  ['[payload.id - 9007199254740992.0, payload.id % payload.n / 2, payload.id / 10]', '[1,1.5,900719925474099]'],
  ['payload.sim + payload.one', '8949020000123456789013'],
  ['payload.s * 1e9 + payload.ns', '1700000000123456789'],
  ['(payload.s * 1000000000 + 500000000) / 1000000000', '1700000000.5'],
  ['int(payload.s * 1e9 + 500000000) / 1000000000', '1700000000'],
  ['[payload.n * 1e15 * 1e15, 1e300 * payload.one, round(123456789.123, 15)]', '[1e+31,1e+300,123456789.123]'],
  ['payload.id % 2.5', '!the remainder of an integer above 2^53 needs a whole divisor'],
  [
    "[b'é€😀\\xe9'.hex(), '～' < '😀', '\\ufeff\\u0085 a\\u0085'.trim(), ' '.trim()]",
    '["c3a9e282acf09f9880e9",true,"a",""]',
  ],
])('%s is exactly %s', (expression, expected) => {
  expect(resultOf(expression, NUMBERS)).toBe(expected)
})

const SENML = '[{"bn":"dev:"},7,{"n":"hum","v":40},{"n":"temp","v":21.5},{"n":"temp","v":0}]'

test.each([
  ...['0aFF', '0x0AFF', '0a ff\r\n', '0A:FF', '0a-ff', '0x0a 0xff'].map((text) => [
    'text.fromHex().hex()',
    text,
    '0aff',
  ]),
  ...['aff', '0g', 'a f', '-0a', '0x'].map((text) => [
    'text.fromHex()',
    text,
    '!the string is not hex with two digits for each byte',
  ]),
  ...['+/8=', '-_8', '+/\r\n8=\n'].map((text) => ['text.fromBase64().hex()', text, 'fbff']),
  ...['A', 'AA=', 'AA==AA==', 'A AA', 'AA*A'].map((text) => ['text.fromBase64()', text, '!the string is not base64']),
  ['payload.data.fromBase64().int16be(1) / 100.0', '{"data":"Af84"}', '-2'],
  ['[text.fromHex().int24be(0), text.fromHex().uint24le(0)]', 'fffffe', '[-2,16711679]'],
  ['[text.fromHex().uint64be(0), text.fromHex().int64be(0)]', 'fffffffffffffffd', '[18446744073709551613,-3]'],
  ['text.fromHex().float64le(0)', '000000000000f83f', '1.5'],
  ['[bits(payload, 7, 1), bits(payload, 0, 4), bits(-1, 60, 4)]', '165', '[1,5,15]'],
  ['bits(payload, 0, 1)', '1.5', '!bits needs an integer'],
  ["[double(text.replace(',', '.')), text.replace(',', '$&'), text.replace('', '-')]", '1,5', '[1.5,"1$&5","-1-,-5-"]'],
  ["[payload.find('n', 'temp').v, payload.find('v', 40).n]", SENML, '[21.5,"hum"]'],
  ["payload.find('n', 'co2').v", SENML, "!the list has no item whose 'n' is 'co2'"],
  [
    "[has(payload.find('n', 'co2').v), has(payload.find('n', 'hum')), payload.find('n', 'co2').?v.orValue(0)]",
    SENML,
    '[false,true,0]',
  ],
  ["[has(payload.e.find('n', 'a').v), payload.?e.find('n', 'a').v.orValue(1)]", '{}', '[false,1]'],
  ["payload.find('n', 'a')", '{}', '!expected list, found map'],
  ['payload.DS18B20-1', '{"DS18B20-1":5}', "!no such field: DS18B20; write ['DS18B20-1'] instead of .DS18B20-1"],
  ['payload.a.b', '{"a.b":5}', "!no such field: a; write ['a.b'] instead of .a.b"],
] as [string, string, string][])('%s of %j gives %s', (expression, payload, expected) => {
  expect(resultOf(expression, payload)).toBe(expected)
})
