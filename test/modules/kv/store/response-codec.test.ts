import { serialize } from 'node:v8'
import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { RESPONSE_CODEC } from '../../../../src/kv/store/transport/response-codec.ts'

const again = (values: readonly unknown[]) => RESPONSE_CODEC.decode(RESPONSE_CODEC.encode(values))
const V8 = 0xff

describe('response codec', () => {
  test('plain values round-trip in the custom format', async () => {
    const plain = fc.anything({ withNullPrototype: false, withBigInt: false, withSparseArray: false, maxDepth: 3 })
    await fc.assert(
      fc.property(fc.array(plain), (values) => {
        expect(again(values)).toEqual(values)
      }),
    )
  })

  test.each([
    ['numbers', [0, -0, 1, -1, 2 ** 53 - 1, 2 ** 60, 0.5, Number.NaN, Number.NEGATIVE_INFINITY]],
    ['words', ['', 'ä€😀', true, false, null, undefined]],
    ['lists and objects', [[], [[1], {}], { a: { b: [undefined] } }, JSON.parse('{"__proto__":1}')]],
    ['bytes', [Uint8Array.of(1, 2), new Uint8Array(0)]],
  ])('%s', (_what, values) => {
    expect(RESPONSE_CODEC.encode(values)[0]).not.toBe(V8)
    const read = again(values)
    expect(read).toEqual(values)
    expect(read.every((value, i) => Object.is(value, values[i]) || typeof value === 'object')).toBe(true)
  })

  test.each([
    ['a lone surrogate', ['\ud800']],
    ['a lone surrogate in a key', [{ '\udfff': 1 }]],
    ['a map', [new Map([[1, 2]])]],
    ['a date', [[new Date(5)]]],
    ['a bigint', [5n]],
  ])('%s falls back to V8', (_what, values) => {
    expect(RESPONSE_CODEC.encode(values)[0]).toBe(V8)
    expect(again(values)).toEqual(values)
  })

  test('a Buffer uses the custom format, because an older Node.js may reject the output of V8', () => {
    const written = RESPONSE_CODEC.encode([{ key: Buffer.of(1, 2) }])
    expect(written[0]).not.toBe(V8)
    expect(RESPONSE_CODEC.decode(written)).toEqual([{ key: Uint8Array.of(1, 2) }])
  })

  test('data written by the V8 serializer can be read', () => {
    expect(RESPONSE_CODEC.decode(serialize([1, { a: 'b' }]))).toEqual([1, { a: 'b' }])
  })

  test('corrupt bytes cause an error', () => {
    for (const bytes of [[1], [1, 1], [1, 1, 99], [1, 1, 5, 1, 0], [1, 0, 0], [1, 200, 1]]) {
      expect(() => RESPONSE_CODEC.decode(Uint8Array.from(bytes)), String(bytes)).toThrow(/corrupt/)
    }
  })
})
