import { expect, test } from 'vitest'
import { baselineText, type Series } from '../../../bench/comparisons/baseline.ts'

function series(name: Series['name'], build: Series['build'], rates: number[], problems: string[] = []): Series {
  return { name, build, runs: rates.map((perSecond) => ({ perSecond })), problems }
}

function rowsOf(results: Series[]): string[][] {
  return baselineText(results)
    .split('\n')
    .map((line) => line.trim().split(/ {2,}/))
}

test('the ratios divide the median of the current build by that of each other build', () => {
  const rows = rowsOf([
    series('connects', 'current', [9000, 100, 400, 500, 300]),
    series('connects', 'baseline', [150, 250]),
    series('connects', 'mosquitto', [800]),
  ])
  expect(rows).toContainEqual(['connects', 'current', '5/5', '400'])
  expect(rows.slice(-2)).toEqual([
    ['connects', 'baseline', '2'],
    ['connects', 'mosquitto', '0.5'],
  ])
})

test('failed runs are counted, and a build without a result gets no ratio', () => {
  const rows = rowsOf([series('persistent', 'current', [400]), series('persistent', 'baseline', [], ['no start'])])
  expect(rows).toContainEqual(['persistent', 'baseline', '0/1'])
  expect(rows.at(-1)).toEqual(['persistent', 'baseline'])
})
