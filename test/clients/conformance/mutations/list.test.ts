/**
 * Checks that the mutation list matches the sources and the tests. `run.ts` runs the mutations, which takes minutes.
 */
import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { listTests, plainTitle } from '../coverage.ts'
import { MUTATIONS } from './list.ts'

test('there are at least 50 distinct mutations', () => {
  expect(MUTATIONS.length).toBeGreaterThanOrEqual(50)
  expect(new Set(MUTATIONS.map(({ file, before }) => `${file}: ${before}`)).size).toBe(MUTATIONS.length)
})

test('each mutated line occurs exactly once in its file', () => {
  const counts = MUTATIONS.map(({ file, before }) => {
    const lines = readFileSync(`src/${file}`, 'utf8').split('\n')
    return { file, before, count: lines.filter((line) => line.trim() === before).length }
  })
  expect(counts.filter(({ count }) => count !== 1)).toEqual([])
})

test('each mutation names an existing test', () => {
  const titles = new Set(listTests('test/clients/conformance').map(({ title }) => plainTitle(title)))
  expect(MUTATIONS.map(({ caughtBy }) => caughtBy).filter((title) => !titles.has(title))).toEqual([])
})
