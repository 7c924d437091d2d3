import { expect, expectTypeOf, test } from 'vitest'
import type { OptionTable, OptionValues, ScalarOption } from '../../../../src/base/options/option.ts'
import { describeAllowed, formatInteger, parseOption } from '../../../../src/base/options/option-value.ts'

const bytes = { type: 'integer', default: 1, min: 0, max: 2 ** 40, unit: 'bytes', sentence: '' } as const
const seconds = { type: 'integer', default: 1, min: 1, max: 86_400, unit: 'seconds', sentence: '' } as const
const ms = { type: 'integer', default: 1, min: 1, max: 10_000, unit: 'ms', sentence: '' } as const
const count = { type: 'integer', default: 1, min: -5, max: 1_000_000, sentence: '' } as const
const amount = { ...count, max: 1e9, unit: 'count' } as const
const rate = { ...bytes, unit: 'bytes per second' } as const
const boolean = { type: 'boolean', default: false, sentence: '' } as const
const choice = { type: 'choice', default: 'a', choices: ['a', 'off'], sentence: '' } as const
const level = { type: 'choice', default: 2, choices: [0, 1, 2], sentence: '' } as const
const text = { type: 'string', default: null, sentence: '' } as const
const path = { type: 'string', default: '/', pattern: '^/.*$', allowed: 'a path', sentence: '' } as const
const secret = { type: 'secret', default: null, sentence: '' } as const
const list = { type: 'list', default: [], sentence: '' } as const
const roles = { type: 'list', default: [], choices: ['mqtt', 'dist'], sentence: '' } as const

const good: [ScalarOption, unknown, unknown][] = [
  [bytes, 1024, 1024],
  [bytes, '1024', 1024],
  [bytes, '1MiB', 1_048_576],
  [bytes, '64 KiB', 65_536],
  [bytes, '1.5kib', 1536],
  [bytes, '1.1kB', 1100],
  [bytes, '2MB', 2_000_000],
  [bytes, '1GiB', 2 ** 30],
  [bytes, '12b', 12],
  [seconds, '10s', 10],
  [seconds, '2m', 120],
  [seconds, '1h', 3600],
  [seconds, '1d', 86_400],
  [seconds, '3000ms', 3],
  [ms, '5', 5],
  [ms, '1.5s', 1500],
  [bytes, '10M', 10_000_000],
  [bytes, '10Mi', 10_485_760],
  [bytes, '100k', 100_000],
  [rate, '2MB/s', 2_000_000],
  [amount, '100k', 100_000],
  [amount, '1.5M', 1_500_000],
  [amount, '64Ki', 65_536],
  [seconds, '10MIN', 600],
  [seconds, '1m30s', 90],
  [seconds, '1h 30min', 5400],
  [ms, '1s500ms', 1500],
  [boolean, 'Yes', true],
  [boolean, 'ON', true],
  [boolean, '1', true],
  [boolean, 'no', false],
  [boolean, 'Off', false],
  [boolean, 0, false],
  [choice, 'A', 'a'],
  [choice, false, 'off'],
  [choice, 'yes', 'a'],
  [roles, 'MQTT, Dist', ['mqtt', 'dist']],
  [text, 'No', 'No'],
  [count, '1_000', 1000],
  [count, -5, -5],
  [boolean, true, true],
  [boolean, 'true', true],
  [boolean, 'false', false],
  [choice, 'off', 'off'],
  [level, '1', 1],
  [level, 0, 0],
  [text, 'a b', 'a b'],
  [text, 5, '5'],
  [path, '/x', '/x'],
  [secret, 's', 's'],
  [list, ['a', 'b'], ['a', 'b']],
  [list, 'a, b', ['a', 'b']],
  [list, '[a, "b"]', ['a', 'b']],
  [list, '', []],
  [list, '[]', []],
  [roles, 'mqtt,dist', ['mqtt', 'dist']],
]
test.each(good)('%j parses %j as %j', (spec, raw, value) => {
  expect(parseOption(spec, raw)).toEqual({ ok: true, value })
})

const bad: [ScalarOption, unknown, string][] = [
  [bytes, '1.0001KiB', 'bytes from 0 to 1024GiB'],
  [bytes, '1s', 'bytes'],
  [bytes, -1, 'bytes'],
  [bytes, '2000GiB', 'bytes'],
  [seconds, '1KiB', 'an integer from 1 to 86400 seconds'],
  [seconds, '500ms', 'an integer'],
  [seconds, 0, 'an integer'],
  [count, '1s', 'an integer from -5 to 1000000'],
  [count, '1__000', 'an integer'],
  [count, '0x10', 'an integer'],
  [count, 1.5, 'an integer'],
  [count, Number.NaN, 'an integer'],
  [count, '', 'an integer'],
  [count, true, 'an integer'],
  [count, [1], 'an integer'],
  [boolean, 'maybe', 'true or false'],
  [boolean, 2, 'true or false'],
  [count, '1k', 'an integer'],
  [seconds, '1m30', 'an integer'],
  [seconds, '30s1m', 'an integer'],
  [seconds, '1k', 'an integer'],
  [seconds, '-1m30s', 'an integer'],
  [bytes, '1constructor', 'bytes'],
  [bytes, '10Mbit', 'bytes'],
  [bytes, '1,5M', 'bytes'],
  [level, true, 'one of 0, 1, 2'],
  [choice, 'b', 'one of a, off'],
  [level, 3, 'one of 0, 1, 2'],
  [text, '', 'a text on one line, not empty'],
  [text, 'a\nb', 'a text on one line'],
  [text, {}, 'a text on one line'],
  [path, 'x', 'a path'],
  [path, 'x\n/y', 'a path'],
  [secret, '', 'a text on one line'],
  [list, [''], 'a list'],
  [list, {}, 'a list'],
  [roles, 'mqtt,x', 'a list of mqtt, dist'],
]
test.each(bad)('%j refuses %j', (spec, raw, allowed) => {
  const parsed = parseOption(spec, raw)
  expect(parsed.ok ? parsed.value : parsed.allowed).toContain(allowed)
  expect(describeAllowed(spec)).toContain(allowed)
})

test.each([
  [bytes, '10Mx', 'unknown number format or unit; write 4096, 64k, 10M, 10MB, 10Mi or 10MiB'],
  [bytes, '2T', 'it is 2000000000000 bytes'],
  [seconds, '1500ms', 'it is 1.5 seconds, not a whole number'],
  [secret, 'hush\n', 'it holds a line break or another control character'],
  [text, true, 'put it in quotes if it is text'],
])('%j names the cause for %j', (spec, raw, cause) => {
  expect(parseOption(spec, raw)).toMatchObject({ ok: false, cause })
})

test('bytes are written with the largest unit that divides them', () => {
  expect([0, 1, 1024, 1536, 1_048_576, 2 ** 30, 3 * 2 ** 40].map((value) => formatInteger(bytes, value))).toEqual([
    '0',
    '1',
    '1KiB',
    '1536',
    '1MiB',
    '1GiB',
    '3072GiB',
  ])
})

test('the type of the values follows from the table', () => {
  const table = {
    flag: boolean,
    size: bytes,
    name: text,
    choice,
    level,
    list,
    group: { type: 'group', sentence: '', options: { path } },
    map: { type: 'map', sentence: '', entryName: 'x', default: {}, entries: { flag: boolean } },
    sparse: { type: 'map', sentence: '', entryName: 'x', default: {}, sparse: true, entries: { flag: boolean } },
  } as const satisfies OptionTable
  expectTypeOf<OptionValues<typeof table>>().toEqualTypeOf<{
    flag: boolean
    size: number
    name: string | null
    choice: 'a' | 'off'
    level: 0 | 1 | 2
    list: readonly string[]
    group: { path: string }
    map: { [name: string]: { flag: boolean } }
    sparse: { [name: string]: { flag?: boolean } }
  }>()
})
