import type { ComponentChildren, VNode } from 'preact'
import { useMemo, useState } from 'preact/hooks'
import { plural } from '../../../format.ts'
import { formatZoned } from '../../../time-zone.ts'
import type { Span } from './intervals.ts'
import { Legend } from './legend.tsx'
import { Plot } from './plot.tsx'
import { seriesOf } from './series.ts'
import { messagesIn, type Snapshot } from './snapshot.ts'

interface FigureProps {
  snapshot: Snapshot
  zone: string
  width: number
  /** Shown in the plot if the snapshot has no message. */
  empty: ComponentChildren
  onZoom(span: Span): void
  onReset(): void
}

/** A snapshot as a plot, with its caption and legend. */
export function Figure({ empty, ...props }: FigureProps): VNode {
  const { snapshot, zone } = props
  const { countedFromMs, toMs, interval, topics } = snapshot
  const series = useMemo(() => seriesOf(snapshot), [snapshot])
  const [focused, setFocused] = useState<number | null>(null)
  const messages = messagesIn(snapshot)
  const hasNumbers = series.some(({ total }) => total.mean !== null)
  const unit = interval.ms < 60_000 ? 'second' : 'minute'
  return (
    <div class="history-figure">
      <Plot {...props} series={series} focused={series[focused ?? -1]}>
        {!hasNumbers && (messages === 0 ? empty : <strong>These fields have no numbers in this time range</strong>)}
      </Plot>
      <p class="history-caption">
        <span>
          {formatZoned(countedFromMs, zone, unit)} to {formatZoned(toMs, zone, unit)} ·{' '}
          <span class="nowrap">{plural(messages, 'message')}</span>
        </span>
        <span>
          {snapshot.steps ? 'Time-weighted mean' : 'Mean'} per <strong>{interval.label}</strong>, with a band from min
          to max
        </span>
      </p>
      <Legend series={series} topics={topics} onFocus={setFocused} />
    </div>
  )
}
