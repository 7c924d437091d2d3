import { expect, test } from 'vitest'
import type { OptionUnit } from '../../../../src/base/options/option.ts'
import { findAmbiguity } from '../../../../src/base/options/quantity.ts'
import { findStray, findStrayInPattern, markStray } from '../../../../src/domain/stray-characters.ts'

test.each([
  ['dev1 ', 'ends with a space'],
  [' dev1', 'begins with a space'],
  ['dev1\r', 'U+000D'],
  ['dev\u00a01', 'U+00A0'],
  ['de\u200bv1', 'U+200B'],
  ['de\u200dv1', 'U+200D'],
  ['\ufeffdev1', 'U+FEFF'],
  ['dev\u00ad1', 'U+00AD'],
  ['dev1\u3000', 'U+3000'],
  ['dev1\u3164', 'U+3164'],
  ['dev1\ufe0f', 'U+FE0F'],
  ['"dev1"', 'quotation mark'],
  ['“dev1”', 'quotation mark'],
  ['`dev1`', 'quotation mark'],
  ["dev1'", 'quotation mark'],
  ['door/ unlock', 'next to a /'],
])('%j has a stray character', (text, problem) => {
  expect(findStray(text)).toContain(problem)
  expect(findStrayInPattern(text)).toContain(problem)
  expect(markStray(text)).toMatch(/^"[ -~“”]+"$/)
})

test.each([
  'dev1',
  'living room/lamp',
  "o'brien",
  'zoë',
  '温度/+',
  '$SYS/#',
  'a*b',
  'at/48.1,11.5',
  '$delayed/+/a',
  '$stream/t@earliest;prefix/#',
  '❤️',
  '👩🏽‍🔬',
  'خانه\u200cها',
  '1️⃣',
])('%j has none', (text) => {
  expect(findStrayInPattern(text)).toBeNull()
  expect(markStray(text)).toBe(text)
})

test.each([
  ['door/*', '+ and #'],
  ['door/＃', '+ and #'],
  [`d/\${clientid}/#`, '%c'],
  ['a/b, c/d', 'not a list'],
  ['a/1,a/2', 'not a list'],
  ['dev-*/state', '+ and #'],
  ['site.*.state', '+ and #'],
  ['site/{id}/state', '+ and #'],
  ['site/>', '+ and #'],
  ['$delayed/door/#', '$delayed/+/TOPIC'],
])('the pattern %j would match only itself', (pattern, advice) => {
  expect(findStrayInPattern(pattern)).toContain(advice)
})

test.each<[string, OptionUnit, string | null]>([
  ['1M', 'seconds', '1m for minutes, or 30d for months'],
  ['6 M', 'ms', '6m for minutes, or 180d for months'],
  ['1M15S', 'seconds', '1m for minutes, or 30d for months'],
  ['8Mb', 'bytes', '8MB for bytes, or 1MB for bits'],
  ['8mb/s', 'bytes per second', '8MB/s for bytes, or 1MB/s for bits'],
  ['5m', 'per second', '5M for millions, or a plain number; m is not minutes here'],
  ['10.000', 'count', '10000 or 10'],
  ...['1m', '1Min', '1MIN', '500MS', '1H', '1.5h', '0.000'].map((text): [string, OptionUnit, null] => [
    text,
    'ms',
    null,
  ]),
  ...['10M', '10m', '10mb', '10MB', '10MiB', '64kb'].map((text): [string, OptionUnit, null] => [text, 'bytes', null]),
  ['2M', 'count', null],
])('the choices for %s in %s are: %s', (text, unit, choices) => {
  expect(findAmbiguity(text, unit)).toBe(choices && `${text} is ambiguous: write ${choices}`)
})
