import { expect, test } from 'vitest'
import { jsonFields, jsonOrNull } from '../../../../src/base/text/json.ts'

test.each([
  ['{"é":1}', { é: 1 }, { é: 1 }],
  ['[1]', [1], {}],
  ['"a"', 'a', {}],
  ['null', null, {}],
  ['{"a":', null, {}],
  ['', null, {}],
])('reads %j as text and as bytes', (text, value, fields) => {
  for (const json of [text, new TextEncoder().encode(`x${text}`).subarray(1)]) {
    expect([jsonOrNull(json), jsonFields(json)]).toEqual([value, fields])
  }
})
