import fc from 'fast-check'
import { expect, test } from 'vitest'
import { globMatches } from '../../src/auth/glob.ts'

test('a star matches any run of characters, like the equivalent regular expression', () => {
  const texts = fc.string({ unit: fc.constantFrom('a', 'b', '.'), maxLength: 8 })
  const patterns = fc.string({ unit: fc.constantFrom('a', 'b', '.', '*', '*'), maxLength: 6 })
  fc.assert(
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

test('many stars against a long text that does not match take at most pattern length times text length steps', () => {
  const [pattern, length] = ['*a*a*a*a*a*a*a*b', 65_535]
  let reads = 0
  const read = (_target: object, key: string | symbol) => {
    if (key === 'length') return length
    if (++reads > pattern.length * length) throw new Error('Too many characters were read')
    return 'a'
  }
  expect(globMatches(pattern, new Proxy({}, { get: read }) as string)).toBe(false)
  expect(reads).toBeGreaterThanOrEqual(length)
})
