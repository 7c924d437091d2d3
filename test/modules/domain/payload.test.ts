/** One table of payloads for everything that reads them: rules, history, the console and the PostgreSQL connector. */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { JsonText } from '../../../src/connectors/postgres/json-text.ts'
import { cellOf, type TypeGroup } from '../../../src/connectors/postgres/parameters.ts'
import { findFields } from '../../../src/console/screens/topics/chart/fields.ts'
import { aggregate } from '../../../src/console/screens/topics/chart/snapshot.ts'
import { indentJson } from '../../../src/console/screens/topics/message.ts'
import { readJson, tryReadJson } from '../../../src/domain/payload/json.ts'
import { isExact, mayBeId } from '../../../src/domain/payload/numbers.ts'
import { FieldReader } from '../../../src/stream/fields/field-reader.ts'
import { parseFields } from '../../../src/stream/fields/names.ts'
import { CONTEXT, messageOf, rulesOf, textOf } from '../rules/core.ts'

const INVALID = Number.NaN

/** Returns null if the rule fails. */
function ruleOutput(expression: string, payload: string): string | null {
  const { message, failures } = rulesOf({ set: { payload: expression } }).evaluate(messageOf('t', payload), CONTEXT)
  return failures.length > 0 ? null : textOf(message)
}

/** The field is `v` if the payload has a brace, and otherwise the whole payload. `json` is null if it is not JSON. */
const PAYLOADS: [payload: string, json: string | null, listed: unknown, counted: number | null][] = [
  ['\ufeff{"v":1}', '{"v":1}', 1, 1],
  ['{"v":1}\0', '{"v":1}', 1, 1],
  ['\ufeff{"v":1}\r\n\0\0\0\n', '{"v":1}', 1, 1],
  ['{"a":nan,"v":1}', '{"a":null,"v":1}', 1, 1],
  ['{"a":[NaN,-Infinity,+inf,ovf,-nan(ind)],"v":[2]}', '{"a":[null,null,null,null,null],"v":[2]}', '[2]', INVALID],
  ['{"v":-inf}', '{"v":null}', '-inf', INVALID],
  ['{"a":nan,"v":null}', '{"a":null,"v":null}', null, null],
  ['{"a":nan}', '{"a":null}', null, null],
  ['{"a":nan,"v":"\\":nan,"}', '{"a":null,"v":"\\":nan,"}', '":nan,', INVALID],
  ['{"a":nan,"v":9007199254740993}\0', '{"a":null,"v":9007199254740993}', '9007199254740993', INVALID],
  ['{"v":1700000000.123456789}', '{"v":1700000000.123456789}', '1700000000.123456789', 1700000000.1234567],
  ['{"v":0.30000000000000004}', '{"v":0.30000000000000004}', 0.1 + 0.2, 0.1 + 0.2],
  ['{"v":"0012345678"}', '{"v":"0012345678"}', '0012345678', 12_345_678],
  ['{"v":"21.5"}', '{"v":"21.5"}', '21.5', 21.5],
  ['{"v":""}', '{"v":""}', '', INVALID],
  ['{"v":true}', '{"v":true}', true, 1],
  ['{"v":"Off"}', '{"v":"Off"}', 'Off', 0],
  ['{"v":1,"a":nano}', null, null, null],
  ['{"v":1,nan:2}', null, null, null],
  ['{"v":nan,"a', null, null, null],
  ['{"v":1}\0{"v":2}', null, null, null],
  ['21.5\0', '21.5', 21.5, 21.5],
  ['1\0', '1', 1, 1],
  ['1\0\0\0', null, 'base64:MQAAAA==', INVALID],
  ['A\0', null, 'base64:QQA=', INVALID],
  ['\0', null, 'base64:AA==', INVALID],
  ['ON\0', null, 'ON', 1],
  ['nan', null, 'nan', INVALID],
  ['+021.50', null, 21.5, 21.5],
  ['00012345', null, '00012345', 12_345],
  ['00000000\r\n', null, '00000000', 0],
  ['+00012345', null, '+00012345', 12_345],
  ['-00012345', null, -12_345, -12_345],
  ['00012345.678', null, 12_345.678, 12_345.678],
  ['00000000000000012345', null, '00000000000000012345', 12_345],
  ['12345e3', null, '12345e3', 12_345_000],
  ['012345E-3', null, 12.345, 12.345],
  ['04512E19', null, '04512E19', INVALID],
  ['14512E19\r\n', null, '14512E19', INVALID],
  ['04A2B3C4\0', null, '04A2B3C4', INVALID],
  ['+4915112345678', null, '+4915112345678', 4_915_112_345_678],
  ['89490200001234567891', '89490200001234567891', '89490200001234567891', INVALID],
  ['', null, null, null],
]

test.each(PAYLOADS)('every reader agrees on %j', (payload, json, listed, counted) => {
  const name = payload.includes('{') ? 'v' : 'payload'
  const history = new FieldReader(parseFields(name), 'acme', () => ({}), true)
  const numbers: (number | null)[] = []
  history.readNumbers(messageOf('t', payload), numbers)
  const values = history.readValues(messageOf('t', payload), [{ name, missing: 0, invalid: 0, truncated: 0 }])
  expect([values, numbers]).toEqual([[listed], [counted]])

  expect(ruleOutput('json(payload)', payload)).toBe(json)
  expect(JsonText.parse(Buffer.from(payload))?.text ?? null).toBe(json)

  const { last, invalid } = aggregate([{ time: '2026-01-01', topic: 't', payload }], [name], 1000)[0]!.fields[0]!
  expect(invalid > 0 ? INVALID : last).toBe(counted)
  // What may be an id is charted only on request.
  expect(findFields(payload).has(name)).toBe(Number.isFinite(counted) && !mayBeId(String(listed)))
  expect(indentJson(payload) !== null).toBe(json !== null)
})

test('merge alters no field that it passes on', () => {
  const long = '1.00000000000000000001'
  expect(ruleOutput("merge(payload, {'b': 1})", `\ufeff{"a":${long},"b":${long},"c":[${long}]}`)).toBe(
    `{"a":${long},"b":1,"c":[${long}]}`,
  )
})

test.each<[TypeGroup, string, string]>([
  ['number', '\ufeff21.5\0', '21.5'],
  ['json', '{"a":nan}\0', '{"a":null}'],
  ['text', '0012345678\0', '0012345678'],
  ['bytes', '\ufeff1\0', '\ufeff1\0'],
])('a %s column gets the whole payload %j', (group, payload, cell) => {
  expect(String(cellOf(Buffer.from(payload), { group, timeType: null, zone: null }))).toBe(cell)
})

test('valid JSON is never changed, and no text hangs the reader', async () => {
  const part = fc.constantFrom(...'{}[]:,"\\\0 1', 'nan', '-inf', '\ufeff')
  await fc.assert(
    fc.property(fc.string({ unit: part }), fc.jsonValue(), (text, value) => {
      const json = JSON.stringify([text, value])
      expect(readJson(json).text).toBe(json)
      const read = tryReadJson(`[nan,${text}`)
      if (read !== null) expect(JSON.parse(read.text)).toEqual(read.value)
    }),
  )
})

test.each([
  ['21.100000000000001', true],
  ['21.50000000000000000000', true],
  ['1.5E+300', true],
  ['9007199254740993.0', false],
  ['1e-400', false],
  ['0.1234567890123456789', false],
])('a double holds %s: %s', (text, expected) => expect(isExact(text)).toBe(expected))
