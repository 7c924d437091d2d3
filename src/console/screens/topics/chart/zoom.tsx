/** Zooming changes the link, and each step is an entry in the browser's history. */
import type { VNode } from 'preact'
import { navigate, route } from '../../../router.ts'
import { Button } from '../../../ui/index.ts'
import type { TimeRange } from '../../stream/range.ts'
import { moved, type Span, scaled } from './intervals.ts'
import { unzoomQuery, ZOOM_MS_MIN, zoomQuery } from './link.ts'

export function zoomTo(range: TimeRange, span: Span, shown: Span): void {
  const { path, query } = route.value
  // The browser's clock can be behind the node's.
  const nowMs = Math.max(Date.now(), shown.toMs)
  navigate(path, { ...query, ...zoomQuery(query, range, span, nowMs) })
}

export function resetZoom(): void {
  const { path, query } = route.value
  if (query.unzoomed !== undefined) navigate(path, { ...query, ...unzoomQuery(query) })
}

/** `shown` is the span on the screen. A range with both bounds replaces it, so that quick clicks add up. */
export function ZoomButtons({ range, shown }: { range: TimeRange; shown: Span | undefined }): VNode {
  const { from, to } = range.bounds
  const span = from !== null && to !== null ? { fromMs: Date.parse(from), toMs: Date.parse(to) } : shown
  const button = (icon: 'left' | 'right' | 'plus' | 'minus', label: string, next: Span | false | undefined) => (
    <Button icon={icon} label={label} disabled={!next} onClick={() => next && zoomTo(range, next, span!)} />
  )
  return (
    <div class="history-zoom">
      {range.isZoomed && (
        <Button icon="streams" onClick={resetZoom}>
          Reset zoom
        </Button>
      )}
      <fieldset aria-label="Zoom">
        {button('left', 'Earlier', span && moved(span, -1 / 2))}
        {button('minus', 'Zoom out', span && scaled(span, 2))}
        {button(
          'plus',
          'Zoom in',
          span && span.toMs - span.fromMs > ZOOM_MS_MIN && scaled(span, 1 / 2, to === null ? span.toMs : undefined),
        )}
        {button('right', 'Later', span && to !== null && moved(span, 1 / 2))}
      </fieldset>
    </div>
  )
}
