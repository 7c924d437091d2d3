import * as fc from 'fast-check'
import { expect, test, vi } from 'vitest'
import { globMatches } from '../../../../src/base/text/glob.ts'

test('a star matches any run of characters, like the equivalent regular expression', async () => {
  const texts = fc.string({ unit: fc.constantFrom('a', 'b', '.'), maxLength: 8 })
  const patterns = fc.string({ unit: fc.constantFrom('a', 'b', '.', '*', '*'), maxLength: 6 })
  await fc.assert(
    fc.property(patterns, texts, (pattern, text) => {
      const expression = new RegExp(`^${pattern.replaceAll('.', '\\.').replaceAll('*', '.*')}$`, 's')
      expect(globMatches(pattern, text)).toBe(expression.test(text))
    }),
    { numRuns: 2_000 },
  )
})

test('a star matches the empty name of anonymous clients, and names with line breaks', () => {
  expect(globMatches('*', '')).toBe(true)
  expect(globMatches('a*', 'a\nb')).toBe(true)
  expect(globMatches('', 'a')).toBe(false)
})

test('many stars against a long text that does not match search it once, from left to right', () => {
  const text = new String('a'.repeat(65_535))
  const indexOf = vi.fn((part: string, from?: number) => String(text).indexOf(part, from))
  text.indexOf = indexOf
  expect(globMatches('*a*aa*a*aab*', text as string)).toBe(false)
  expect(indexOf.mock.calls.map(([, from]) => from)).toEqual([0, 1, 3, 4])
})
