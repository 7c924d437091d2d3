import { expect, test } from 'vitest'
import { baselineText, type Series } from '../../bench/baseline.ts'

function series(name: Series['name'], build: Series['build'], rates: number[], problems: string[] = []): Series {
  return { name, build, runs: rates.map((perSecond) => ({ perSecond })), problems }
}

function rowsOf(results: Series[]): string[][] {
  return baselineText(results)
    .split('\n')
    .map((line) => line.trim().split(/ {2,}/))
}

test('goals are ratios of medians, against the baseline or against another scenario of the same build', () => {
  const rows = rowsOf([
    series('persistent', 'current', [9000, 100, 400, 500, 300]),
    series('persistent', 'baseline', [150, 250]),
    series('group', 'current', [300]),
    series('group', 'baseline', [60]),
  ])
  expect(rows).toContainEqual(['persistent', 'current', '5/5', '400'])
  expect(rows).toContainEqual(['persistent: per second, relative to baseline', '1', '2', '>= 2', 'met'])
  expect(rows).toContainEqual(['group: per second, relative to persistent', '0.3', '0.75', '>= 0.8', 'missed'])
})

test('failed runs are counted, and a goal without a result gets no verdict', () => {
  const rows = rowsOf([series('persistent', 'current', [400]), series('persistent', 'baseline', [], ['no start'])])
  expect(rows).toContainEqual(['persistent', 'baseline', '0/1'])
  expect(rows.flat().filter((cell) => cell === 'met' || cell === 'missed')).toEqual([])
})
