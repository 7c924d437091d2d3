/** Field names, the values that they select, and their CSV. */
import { parse } from 'csv-parse/sync'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { parseSource } from '../../../../src/connectors/postgres/sources.ts'
import { ExactJson } from '../../../../src/domain/payload/exact-json.ts'
import { decodeForwarded, encodeForwarded } from '../../../../src/mqtt/codec/index.ts'
import { FieldsCsv } from '../../../../src/stream/fields/csv.ts'
import {
  FieldReader,
  PARSED_BYTES_MAX,
  PARSED_NODES_MAX,
  VALUE_LENGTH_MAX,
} from '../../../../src/stream/fields/field-reader.ts'
import { parseFields } from '../../../../src/stream/fields/names.ts'
import { messageOf } from '../store/harness.ts'

const TIME = '2026-10-25T02:00:00.250+01:00'
const INVALID = Number.NaN
const csvOf = (list: string, query = {}) => new FieldsCsv(parseFields(list), query)

function read(list: string, payload: string | Buffer) {
  const fields = parseFields(list)
  const reader = new FieldReader(fields, 'acme', decodeForwarded)
  const properties = encodeForwarded({ contentType: 'text/plain', userProperties: [['a,b', 'v']] })
  const message = { ...messageOf('site/7'), payload: Buffer.from(payload), properties }
  const totals = fields.map(({ name }) => ({ name, missing: 0, invalid: 0, truncated: 0 }))
  const numbers: (number | null)[] = []
  reader.readNumbers(message, numbers)
  return { numbers, values: reader.readValues(message, totals), totals }
}

test('a list is split at commas outside brackets, and other names are short for payload.NAME', () => {
  const list = ` a.b[0] ,payload["x],y"],['q"'],[1],payloadSize,payload.topic,id,payload`
  expect(parseFields(list).map((field) => [field.name, 'path' in field && field.path])).toEqual([
    ['a.b[0]', ['a', 'b', '0']],
    ['payload["x],y"]', ['x],y']],
    [`['q"']`, ['q"']],
    ['[1]', ['1']],
    ['payloadSize', ['payloadSize']],
    ['payload.topic', ['topic']],
    ['id', ['id']],
    ['payload', []],
  ])
})

test.each([
  ['', 'a name is empty'],
  ['a,', 'a name is empty'],
  ['a,a', 'listed twice'],
  ['time', 'write payload.time'],
  ['a,topic', 'write payload.topic'],
  ['any name', 'payload["any name"]'],
  ['a[', 'use a name such as'],
  ['topic[-1]', 'use a name such as'],
  ['a'.repeat(257), 'at most 256 characters'],
  [Array.from({ length: 33 }, (_, i) => `f${i}`).join(), 'at most 32'],
  ['['.repeat(100_000), 'at most 32 names'],
])('a bad list is refused: %#', (list, advice) => {
  expect(() => parseFields(list)).toThrow(advice)
})

test('a PostgreSQL connector accepts no single quotes, which an earlier release could not read', () => {
  expect(parseSource('message', 'payload["a b"]')).not.toBeNull()
  expect(parseSource('message', "payload['a b']")).toBeNull()
})

test('the parts of a message outside its payload are fields', () => {
  const list = 'topic[1],topic[2],clientId,tenant,qos,retain,contentType,responseTopic,userProperty[a,b]'
  expect(read(list, '').values).toEqual(['7', null, 'p', 'acme', 1, false, 'text/plain', null, 'v'])
})

test.each<[string, string | Buffer, number | null, unknown]>([
  ['payload', '21.5', 21.5, 21.5],
  ['payload', ' +021.50\r\n', 21.5, 21.5],
  ['payload', '\ufeff7', 7, 7],
  ['payload', '007', 7, '007'],
  ['payload', '12E3', 12_000, '12E3'],
  ['payload', '1e3', 1000, 1000],
  ['payload', '1.5E19', 1.5e19, 1.5e19],
  ['payload', 'ON', INVALID, 'ON'],
  ['payload', '-0', 0, 0],
  ['payload', '', null, null],
  ['payload', 'null', null, null],
  ['payload', ' ', INVALID, ' '],
  ['payload', '0x10', INVALID, '0x10'],
  ['payload', 'Infinity', INVALID, 'Infinity'],
  ['payload', '21,5', INVALID, '21,5'],
  ['payload', '+18446744073709551615', INVALID, '+18446744073709551615'],
  ['payload', Buffer.from([0x08, 0xff, 0x31]), INVALID, 'base64:CP8x'],
  ['payload', Buffer.from([0x0c, 0x31]), INVALID, 'base64:DDE='],
  ['t', Buffer.from([0x08, 0xff]), null, null],
  ['t', '\ufeff{"t":1}', 1, 1],
  ['t', '{"t":1', null, null],
  ['t', '{"t":null}', null, null],
  ['t', '{"t":"1"}', INVALID, '1'],
  ['t', '{"t":false}', INVALID, false],
  ['t', '{"t":1e308}', 1e308, 1e308],
  ['t', '{"t":1e999}', INVALID, '1e999'],
  ['t', '{"t":1,"t":-9007199254740993}', INVALID, '-9007199254740993'],
  ['t', '{"t": [9007199254740993, "]"] }', INVALID, '[9007199254740993, "]"]'],
  ['t.length', '{"t":[1]}', null, null],
  ['t[0]', '{"t":"ab"}', null, null],
  ['constructor', '{}', null, null],
  ['__proto__', '{}', null, null],
  ['__proto__.t', '{"__proto__":{"t":3}}', 3, 3],
])('%s of %j', (name, payload, number, value) => {
  expect(read(name, payload)).toMatchObject({ numbers: [number], values: [value] })
})

test('a deeply nested value is truncated, and a payload above a limit is not parsed', () => {
  const nested = (depth: number) => read('[0][0]', '['.repeat(depth) + ']'.repeat(depth))
  expect(nested(PARSED_NODES_MAX + 1)).toMatchObject({ numbers: [INVALID], values: [null] })
  const deep = nested(PARSED_NODES_MAX)
  expect(deep.values).toEqual([`${'['.repeat(VALUE_LENGTH_MAX - 1)}…`])
  expect(deep.totals).toMatchObject([{ truncated: 1 }])
  expect(read('t,qos', `{"t":1}${' '.repeat(PARSED_BYTES_MAX)}`)).toMatchObject({
    numbers: [INVALID, 1],
    values: [null, 1],
    totals: [{ invalid: 1, missing: 0 }, { invalid: 0 }],
  })
})

test('truncation does not split a surrogate pair', () => {
  expect(read('payload', '😀'.repeat(VALUE_LENGTH_MAX)).values).toEqual([`${'😀'.repeat(VALUE_LENGTH_MAX / 2 - 1)}…`])
})

test('the exact text of every path parses to the value at that path', async () => {
  const pathsOf = (value: unknown, path: string[]): [string[], unknown][] => [
    [path, value],
    ...Object.entries(typeof value === 'object' ? (value ?? {}) : {}).flatMap(([key, child]) =>
      pathsOf(child, [...path, key]),
    ),
  ]
  await fc.assert(
    fc.property(fc.jsonValue(), fc.constantFrom(0, 2), fc.integer({ min: 1, max: 3 }), (value, indent, stride) => {
      const wanted = pathsOf(value, []).filter((_, at) => at % stride === 0)
      const exact = new ExactJson(wanted.map(([path]) => path))
      const text = ` ${JSON.stringify(value, null, indent)} `
      for (const [index, [, expected]] of wanted.entries())
        expect(JSON.stringify(JSON.parse(exact.textAt(text, index)))).toBe(JSON.stringify(expected))
    }),
  )
})

test("in CSV, users' text stays text, and an absent value is an empty cell", () => {
  const values = ['=A1', 'a;@b', 'x,"y"\nz', '\u001b[2J', -1, '-9007199254740993', false, null]
  expect(parse(csvOf('a,b,c,d,e,f,g,h').rows([{ time: TIME, topic: '+cmd', values }]))).toEqual([
    [
      '2026-10-25 02:00:00',
      "'+cmd",
      "'=A1",
      "a;'@b",
      'x,"y"\nz',
      '\\u001b[2J',
      '-1',
      '-9007199254740993',
      'false',
      '',
      TIME,
    ],
  ])
  const fields = [{ count: 0, min: null, mean: null, max: null, last: null, missing: 2, invalid: 1 }]
  expect(csvOf('a', { every: '1h' }).rows([{ time: TIME, topic: 't', messages: 3, fields }])).toBe(
    `2026-10-25 02:00:00,t,3,0,,,,,2,1,${TIME}\n`,
  )
  expect(parse(csvOf('-x,["a,b"]').header())).toEqual([['time', 'topic', "'-x", '["a,b"]', 'time_iso']])
  expect(csvOf('time_iso').header()).toBe('time,topic,payload.time_iso,time_iso\n')
  expect(csvOf('=x', { every: '1h' }).header()).toMatch(/^time,topic,messages,'=x_count,'=x_min,/)
})

test.each([
  [{ decimalComma: true }, `;1.5;-1242,654;1242,654;1.2.3;[1.5,-2];"a;b,'=c";1.10;`],
  [{ delimiter: 'semicolon' }, `;1.5;-1242.654;1242.654;1.2.3;[1.5,-2];"a;b,'=c";1.10;`],
  [{ decimalComma: true, delimiter: 'comma' }, ',1.5,"-1242,654","1242,654",1.2.3,"[1.5,-2]","a;b,=c",1.10,'],
])('CSV with %j changes only the numbers of payloads', (options, cells) => {
  const values = [-1242.654, '1242.654', '1.2.3', '[1.5,-2]', 'a;b,=c', '1.10']
  expect(csvOf('a,b,c,d,e,clientId', options).rows([{ time: TIME, topic: '1.5', values }])).toBe(
    `2026-10-25 02:00:00${cells}${TIME}\n`,
  )
})
