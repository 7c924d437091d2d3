/** The rows of a chart whose topic no stream records. They come from the messages that the page has seen. */
import { useMemo } from 'preact/hooks'
import { useNow } from '../../../ui/index.ts'
import type { TimeRange } from '../../stream/range.ts'
import type { Message } from '../message.ts'
import { chooseInterval } from './intervals.ts'
import { aggregate, aggregateSteps, type Snapshot } from './snapshot.ts'

const LENGTH_MS_MIN = 60_000
const STRETCH_MS_MAX = 900_000

/** `messages` is null while the chart has another source. The chart shows all of the messages, unless it is zoomed. */
export function useLive(
  topic: string,
  messages: readonly Message[] | null,
  { fields, steps }: Pick<Snapshot, 'fields' | 'steps'>,
  { bounds, isZoomed: hasZoom }: TimeRange,
  width: number,
): Snapshot | undefined {
  const second = Math.floor(useNow(messages === null ? 60_000 : 1000) / 1000)
  return useMemo(() => {
    if (messages === null || fields.length === 0) return undefined
    const times = messages.map(({ time }) => Date.parse(time))
    // An old retained message would stretch the axis, and squeeze the new values into a corner.
    const isRecent = (ms: number, i: number) => i > 0 || (times[1] ?? ms) - ms < STRETCH_MS_MAX
    const isZoomed = hasZoom && bounds.from !== null && bounds.to !== null
    const nowMs = Math.max(Date.now(), ...times) + 1
    const toMs = isZoomed ? Date.parse(bounds.to!) : nowMs
    const fromMs = isZoomed ? Date.parse(bounds.from!) : Math.min(toMs - LENGTH_MS_MIN, ...times.filter(isRecent))
    const interval = chooseInterval(toMs - fromMs, width)
    const rows = steps
      ? aggregateSteps(messages, fields, interval.ms, { fromMs, toMs: Math.min(toMs, nowMs) })
      : aggregate(
          messages.filter((_, i) => times[i]! >= fromMs && times[i]! < toMs),
          fields,
          interval.ms,
        )
    return { fromMs, countedFromMs: fromMs, toMs, topics: [topic], fields, interval, steps, rows }
  }, [messages, fields.join(), steps, bounds.from, bounds.to, hasZoom, width, messages && second])
}
