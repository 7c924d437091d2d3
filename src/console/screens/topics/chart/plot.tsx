/** The plot of a chart, with its cursor and its zoom by pointer, touch and keyboard. */
import type { ComponentChildren, VNode } from 'preact'
import { useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks'
import { theme } from '../../../shell/theme.ts'
import { useStore } from '../../../store.ts'
import { Text } from '../../../ui/index.ts'
import { createCanvas, RIGHT_PIXELS, type Scene, TIME_AXIS_PIXELS, xOf } from './canvas.ts'
import { moved, type Span, scaled } from './intervals.ts'
import { heightOf, lanesOf } from './lanes.ts'
import { Readout } from './readout.tsx'
import type { Series } from './series.ts'
import type { Snapshot } from './snapshot.ts'

/** A shorter drag is a click or a tap. */
const DRAG_PIXELS_MIN = 8
const CHARACTER_PIXELS = 6.4

interface PlotProps {
  snapshot: Snapshot
  series: readonly Series[]
  focused: Series | undefined
  zone: string
  width: number
  onZoom(span: Span): void
  onReset(): void
  /** A message in the middle of the plot. */
  children?: ComponentChildren
}

export function Plot({ snapshot, series, focused, zone, width, onZoom, onReset, children }: PlotProps): VNode {
  const scene = useMemo((): Scene => {
    const lanes = lanesOf(snapshot.fields, series)
    const longest = Math.max(3, ...lanes.flatMap(({ ticks }) => ticks.map(({ label }) => label.length)))
    const left = Math.ceil(12 + longest * CHARACTER_PIXELS)
    const area = { left, width: Math.max(width - left - RIGHT_PIXELS, 40), height: heightOf(lanes.length) }
    const span = { fromMs: snapshot.fromMs, toMs: Math.max(snapshot.toMs, snapshot.fromMs + 1) }
    const stepMs = snapshot.steps ? snapshot.interval.ms : null
    return { span, zone, lanes, series, focused, stepMs, hasMarkers: snapshot.topics.length > 1, area }
  }, [snapshot, series, focused, zone, width])
  const { span, area } = scene
  const [cursorMs, setCursor] = useState<number | null>(null)
  const [anchorMs, setAnchor] = useState<number | null>(null)
  const isInside = cursorMs !== null && cursorMs >= span.fromMs - snapshot.interval.ms && cursorMs <= span.toMs
  const selection =
    anchorMs === null || cursorMs === null || Math.abs(xOf(scene, cursorMs) - xOf(scene, anchorMs)) < DRAG_PIXELS_MIN
      ? null
      : { fromMs: Math.min(anchorMs, cursorMs), toMs: Math.max(anchorMs, cursorMs) }

  const timeAt = ({ clientX, currentTarget }: PointerEvent) => {
    const share = (clientX - (currentTarget as Element).getBoundingClientRect().left) / area.width
    return span.fromMs + Math.min(Math.max(share, 0), 1) * (span.toMs - span.fromMs)
  }
  const clear = () => {
    setAnchor(null)
    setCursor(null)
  }
  const begin = (event: PointerEvent) => {
    if (event.button !== 0) return
    ;(event.currentTarget as Element).setPointerCapture(event.pointerId)
    setAnchor(timeAt(event))
    setCursor(timeAt(event))
  }
  const finish = () => {
    if (selection === null) return setAnchor(null)
    clear()
    onZoom(selection)
  }
  const press = (event: KeyboardEvent) => {
    const step = (direction: number) => {
      if (event.shiftKey) return onZoom(moved(span, direction / 2))
      const times = series.flatMap(({ runs }) => runs.flat().map(({ timeMs }) => timeMs)).sort((a, b) => a - b)
      if (!isInside) return setCursor(times.at(-1) ?? null)
      setCursor((direction > 0 ? times.find((ms) => ms > cursorMs) : times.findLast((ms) => ms < cursorMs)) ?? cursorMs)
    }
    const zoomIn = () => onZoom(scaled(span, 1 / 2, isInside ? cursorMs : undefined))
    const actions: Record<string, () => void> = {
      ArrowLeft: () => step(-1),
      ArrowRight: () => step(1),
      '+': zoomIn,
      '=': zoomIn,
      '-': () => onZoom(scaled(span, 2)),
      '0': onReset,
      Escape: clear,
    }
    if (!Object.hasOwn(actions, event.key) || event.altKey || event.ctrlKey || event.metaKey) return
    event.preventDefault()
    actions[event.key]!()
  }
  const input = {
    role: 'application',
    tabIndex: 0,
    'aria-label':
      'Chart. The arrow keys read values, and move the range with Shift. Plus and minus zoom, and 0 resets.',
    onPointerDown: begin,
    onPointerMove: (event: PointerEvent) => setCursor(timeAt(event)),
    onPointerUp: finish,
    onPointerCancel: clear,
    // A finger leaves when it is lifted, and the values that it tapped must stay.
    onPointerLeave: ({ pointerType }: PointerEvent) => pointerType === 'mouse' && clear(),
    onDblClick: onReset,
    onKeyDown: press,
    onBlur: clear,
  } as const
  const box = { left: `${area.left}px`, width: `${area.width}px`, height: `${area.height}px` }
  return (
    <div class="history-plot" style={{ height: `${area.height + TIME_AXIS_PIXELS}px` }}>
      <Canvas scene={scene} />
      {scene.lanes.map(({ field, top }) => (
        <div key={field} class="history-lane" style={{ top: `${top}px`, paddingLeft: box.left }}>
          <Text value={field} max={80} />
        </div>
      ))}
      <div class="history-area" style={box} {...input}>
        {selection && (
          <div
            class="history-selection"
            style={{ left: `${xOf(scene, selection.fromMs)}px`, right: `${area.width - xOf(scene, selection.toMs)}px` }}
          />
        )}
        <div aria-live="polite">
          {isInside && !children && (
            <Readout scene={scene} snapshot={snapshot} cursorMs={cursorMs} selection={selection} />
          )}
        </div>
      </div>
      {children && (
        <div class="history-message" style={box}>
          <div>{children}</div>
        </div>
      )}
    </div>
  )
}

function Canvas({ scene }: { scene: Scene }): VNode {
  const element = useRef<HTMLDivElement>(null)
  const canvas = useRef<ReturnType<typeof createCanvas> | null>(null)
  const latest = useRef(scene)
  latest.current = scene
  useLayoutEffect(() => {
    canvas.current = createCanvas(element.current!, () => latest.current)
    return canvas.current.destroy
  }, [useStore(theme)])
  useLayoutEffect(() => canvas.current!.draw(), [scene])
  return <div ref={element} class="history-canvas" />
}
