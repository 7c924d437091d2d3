import type { VNode } from 'preact'
import { formatCount } from '../../../format.ts'
import { Scrollable, Text } from '../../../ui/index.ts'
import { colourOf, MARKERS } from './canvas.ts'
import { formatMean, formatValue } from './lanes.ts'
import type { Series } from './series.ts'
import { shortNames } from './siblings.ts'

/** Each header with the class by which a narrow legend hides its column. */
const HEADERS = [
  ['Last', ''],
  ['Min', ''],
  ['Mean', ''],
  ['Max', ''],
  ['Values', 'history-count'],
  ['Missing', 'history-count'],
  ['Not numeric', 'history-count'],
] as const

export function Swatch({ style, hasMarker }: { style: number; hasMarker: boolean }): VNode {
  return (
    <svg class="history-swatch" viewBox="-10 -6 20 12" aria-hidden="true" style={{ color: colourOf(style) }}>
      <path d="M-9 0h18" stroke="currentcolor" stroke-width="2" stroke-linecap="round" />
      {hasMarker && <path d={MARKERS[style]} fill="currentcolor" />}
    </svg>
  )
}

interface LegendProps {
  series: readonly Series[]
  topics: readonly string[]
  onFocus(index: number | null): void
}

/** Names each line, with its statistics over the whole range. */
export function Legend({ series, topics, onFocus }: LegendProps): VNode {
  const names = shortNames(topics)
  const problems = (count: number) => (
    <td class={count > 0 ? 'number history-count history-problem' : 'number history-count muted'}>
      {formatCount(count)}
    </td>
  )
  return (
    <Scrollable label="Legend" class="history-legend">
      <table aria-label="Legend">
        <thead>
          <tr>
            <th scope="col">Field</th>
            {HEADERS.map(([header, kind]) => (
              <th key={header} scope="col" class={`number ${kind}`}>
                {header}
              </th>
            ))}
          </tr>
        </thead>
        <tbody onPointerLeave={() => onFocus(null)}>
          {series.map(({ field, topic, style, total }, at) => (
            <tr key={`${field}/${topic}`} onPointerEnter={() => onFocus(at)}>
              <th scope="row">
                <Swatch style={style} hasMarker={topics.length > 1} />
                <Text value={field} max={40} />{' '}
                {topics.length > 1 && (
                  <span class="muted">
                    <Text value={names[topics.indexOf(topic)]!} max={60} />
                  </span>
                )}
                {total.missing + total.invalid > 0 && (
                  <small class="history-problem">
                    {formatCount(total.missing)} missing,{' '}
                    <span class="nowrap">{formatCount(total.invalid)} not numeric</span>
                  </small>
                )}
              </th>
              <td class="number history-last">{formatValue(total.last)}</td>
              <td class="number">{formatValue(total.min)}</td>
              <td class="number">{formatMean(total)}</td>
              <td class="number">{formatValue(total.max)}</td>
              <td class="number history-count">{formatCount(total.count)}</td>
              {problems(total.missing)}
              {problems(total.invalid)}
            </tr>
          ))}
        </tbody>
      </table>
    </Scrollable>
  )
}
