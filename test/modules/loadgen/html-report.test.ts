import { expect, test } from 'vitest'
import { htmlPage, type Mark, type Plot } from '../../../src/loadgen/remote/html-report.ts'

const RUN = { scenario: 'fleet', urls: [], startedAt: '', settings: {}, topicPrefix: '', clientIdPrefix: '' }
const SAMPLES = [50, 100].map((at) => ({ at, seconds: 50 }))
const PLOT: Plot<object> = { title: 'Devices', lines: { online: () => 1 }, format: String }
const MARK = /<line class="mark" x1="(.+?)".*?<text x=".+?" y="(.+?)" text-anchor="(\w+)">(.*?)<\/text>/g

const render = (marks?: Mark[]): string => htmlPage(RUN, [], [PLOT, PLOT], SAMPLES, marks)

test('every plot shows each mark at its time, with the labels of neighbours in different rows', () => {
  const html = render([
    { at: 0, label: 'start' },
    { at: 50, label: 'cut' },
    { at: 101, label: 'late' },
  ])
  // The time axis runs from 76 to 856. A mark after the last sample stays on the plot.
  const marks = [
    ['76', '-4', 'start', 'start'],
    ['466', '-20', 'start', 'cut'],
    ['856', '-4', 'end', 'late'],
  ]
  expect([...html.matchAll(MARK)].map((match) => match.slice(1))).toEqual([...marks, ...marks])
  expect(html).toContain('viewBox="0 -32 880 282"')
  expect(html).toContain('<th>events</th><td>0 s: start; 50 s: cut; 101 s: late</td>')
})

test('a label stays text', () => {
  const html = render([{ at: 1, label: '<script>' }])
  expect(html).not.toContain('<script>')
  expect(html.match(/&#60;script&#62;/g)).toHaveLength(3)
})

test('a page without marks has no space or row for them', () => {
  expect(render()).toContain('viewBox="0 0 880 250"')
  expect(render()).not.toMatch(/class="mark"|<th>events/)
})
