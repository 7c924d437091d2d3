import { existsSync, readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { FEATURES, GUARANTEES, PROMISED_TESTS } from './promises.ts'
import { isLong, pathOf } from './stages.ts'

test('every guarantee names its CI tests in promises.ts', () => {
  const [, reference] = readFileSync('docs/start/exceptions.md', 'utf8').split(/^## Each promise and its exceptions$/m)
  expect(Object.keys(GUARANTEES).sort()).toEqual(reference!.match(/(?<=^#{2,} ).*/gm)!.sort())
})

test('every feature names its CI tests in promises.ts', () => {
  const sections = readFileSync('README.md', 'utf8').split(/^## /m)
  const features = sections.find((section) => section.startsWith('Features'))!
  expect(Object.keys(FEATURES).sort()).toEqual(features.match(/(?<=^- \*\*).*?(?=:\*\*)/gm)!.sort())
})

test('their files exist, and are not long', () => {
  const paths = PROMISED_TESTS.map(({ file }) => pathOf(file))
  expect(paths.filter((path) => !existsSync(path) || isLong(path))).toEqual([])
})
