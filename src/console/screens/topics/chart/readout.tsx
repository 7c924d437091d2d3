import type { VNode } from 'preact'
import { formatDuration } from '../../../format.ts'
import { formatOffset, formatZoned } from '../../../time-zone.ts'
import { Text } from '../../../ui/index.ts'
import { colourOf, type Scene, xOf } from './canvas.ts'
import { type Span, unitOf } from './intervals.ts'
import { formatMean, formatValue } from './lanes.ts'
import { Swatch } from './legend.tsx'
import { pointNear } from './series.ts'
import { shortNames } from './siblings.ts'
import type { Snapshot } from './snapshot.ts'

const SNAP_PIXELS = 6

interface ReadoutProps {
  scene: Scene
  snapshot: Snapshot
  cursorMs: number
  /** The span that the user is dragging over. */
  selection: Span | null
}

/** The cursor of a plot, and the values at it. */
export function Readout({ scene, snapshot: { topics, interval }, cursorMs, selection }: ReadoutProps): VNode {
  const { span, area, zone, lanes } = scene
  const unit = unitOf(interval)
  const slackMs = ((span.toMs - span.fromMs) / area.width) * SNAP_PIXELS
  const found = scene.series.map((series) => ({ series, point: pointNear(series, cursorMs, slackMs) }))
  const times = found.flatMap(({ point }) => point?.timeMs ?? [])
  const timeMs = times.sort((a, b) => Math.abs(a - cursorMs) - Math.abs(b - cursorMs))[0] ?? cursorMs
  const x = xOf(scene, selection ? cursorMs : timeMs)
  // The share of its own width by which the box is moved left keeps it inside a narrow plot.
  const isRoomy = area.width > 560
  const shift = !isRoomy ? `${(-100 * x) / area.width}%` : x > area.width / 2 ? 'calc(-100% - 14px)' : '14px'
  const place = { left: `${x}px`, translate: shift }
  if (selection) {
    return (
      <div class="history-readout" style={place}>
        <strong>{formatDuration(selection.toMs - selection.fromMs)}</strong> from{' '}
        {formatZoned(selection.fromMs, zone, unit)}
      </div>
    )
  }
  const names = shortNames(topics)
  return (
    <>
      <div class="history-cursor" style={{ left: `${x}px` }} />
      {found.map(
        ({ series: { lane, style }, point }) =>
          point && (
            <div
              key={`${lane}/${style}`}
              class="history-dot"
              style={{
                left: `${xOf(scene, point.timeMs)}px`,
                top: `${lanes[lane]!.yOf(point.mean!)}px`,
                background: colourOf(style),
              }}
            />
          ),
      )}
      <div class="history-readout" style={place}>
        <strong>{formatZoned(timeMs, zone, unit).replace(/ [+-].*/, '')}</strong>{' '}
        <span class="muted">UTC{formatOffset(timeMs, zone)}</span>
        <div class="history-values">
          {found.map(({ series: { field, topic, style }, point }) => (
            <div key={`${field}/${topic}`} class="history-value">
              <Swatch style={style} hasMarker={scene.hasMarkers} />
              <span>
                <Text max={40} value={topics.length > 1 ? `${field} · ${names[topics.indexOf(topic)]}` : field} />
              </span>
              <strong>{point ? formatMean(point) : 'no data'}</strong>
              <span class="muted">
                {point && point.min !== point.max && `${formatValue(point.min)} to ${formatValue(point.max)}`}
                {point &&
                  point.timeMs !== timeMs &&
                  ` at ${formatZoned(point.timeMs, zone, unit).slice(interval.ms < 3_600_000 ? 11 : 5)}`}
              </span>
            </div>
          ))}
        </div>
      </div>
    </>
  )
}
