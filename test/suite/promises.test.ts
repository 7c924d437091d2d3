import { existsSync, readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { FEATURES, GUARANTEES, PROMISED_TESTS } from './promises.ts'
import { isLong, pathOf } from './stages.ts'

test('every guarantee names its CI tests in promises.ts', () => {
  const titles = readFileSync('docs/start/guarantees.md', 'utf8').match(/(?<=^- \*\*\[?)\w[^\].]*/gm)!
  expect(Object.keys(GUARANTEES).sort()).toEqual(titles.sort())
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
