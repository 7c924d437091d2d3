import { expect, test } from 'vitest'
import { compareUtf8, sortsAfter, TopKStrings } from '../../../../src/base/collections/top-k.ts'
import { seededRandom } from '../../../../src/base/time/clock.ts'

const TEXTS = [
  '',
  'a',
  'a\u0000',
  'aa',
  'ab',
  'b',
  'é',
  '\ud7ff',
  '\ue000',
  '\uffff',
  '\u{10000}',
  '\u{1f426}',
  'a\u{1f426}',
]

test('strings are ordered by their UTF-8 bytes', () => {
  for (const a of TEXTS) {
    for (const b of TEXTS) {
      const bytes = Buffer.compare(Buffer.from(a), Buffer.from(b))
      expect(Math.sign(compareUtf8(a, b)), JSON.stringify([a, b])).toBe(bytes)
      expect(sortsAfter(b)(a), JSON.stringify([a, b])).toBe(bytes > 0)
    }
  }
})

test.each([1, 3, 100])('returns the %d smallest strings for any input order', (limit) => {
  const random = seededRandom(7)
  const all = Array.from({ length: 500 }, (_, i) => `c${String(i).padStart(3, '0')}`)
  const shuffled = all.map((text) => ({ text, at: random.below(1e9) })).sort((a, b) => a.at - b.at)
  for (const texts of [all, all.toReversed(), shuffled.map(({ text }) => text)]) {
    const first = new TopKStrings(limit)
    for (const text of texts) first.add(text)
    expect(first.finish()).toEqual({ texts: all.slice(0, limit), more: true })
  }
})

test('reports whether strings were dropped', () => {
  const first = new TopKStrings(2)
  first.add('b')
  first.add('a')
  expect(first.finish()).toEqual({ texts: ['a', 'b'], more: false })
  first.add('c')
  expect(first.finish()).toEqual({ texts: ['a', 'b'], more: true })
})
