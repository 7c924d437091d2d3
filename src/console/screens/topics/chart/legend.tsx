import type { VNode } from 'preact'
import { formatCount } from '../../../format.ts'
import { Scrollable, Text } from '../../../ui/index.ts'
import { colourOf, MARKERS } from './canvas.ts'
import { formatValue } from './lanes.ts'
import type { Series } from './series.ts'
import { shortNames } from './siblings.ts'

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
    <td class={count > 0 ? 'number history-problem' : 'number muted'}>{formatCount(count)}</td>
  )
  return (
    <Scrollable label="Legend" class="history-legend">
      <table aria-label="Legend">
        <thead>
          <tr>
            <th scope="col">Field</th>
            {['Last', 'Min', 'Mean', 'Max', 'Values', 'Missing', 'Not numeric'].map((header) => (
              <th key={header} scope="col" class="number">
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
              </th>
              <td class="number history-last">{formatValue(total.last)}</td>
              <td class="number">{formatValue(total.min)}</td>
              <td class="number">{formatValue(total.mean, total.min !== total.max)}</td>
              <td class="number">{formatValue(total.max)}</td>
              <td class="number">{formatCount(total.count)}</td>
              {problems(total.missing)}
              {problems(total.invalid)}
            </tr>
          ))}
        </tbody>
      </table>
    </Scrollable>
  )
}
