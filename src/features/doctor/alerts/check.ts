import type { MetricSink } from '../../../base/metrics.ts'
import { counted } from '../../../base/text/phrases.ts'
import { type Clock, sleep } from '../../../base/time/clock.ts'
import type { Notice } from '../../../rpc/generated/doctor.ts'
import type { Match, Observation } from './conditions.ts'
import { Reading } from './reading.ts'
import { ALERT_RULES, type AlertRule } from './rules.ts'

/** The time over which rates are measured. */
const SAMPLE_MS = 2_000
/** An event is reported for at least this long, which is the longest window of the alerts on events. */
const EVENTS_MS = 15 * 60_000
/** Maximum notices of one rule on one node. */
const NOTICES_MAX = 10

export const ALERT_METRICS = Object.values(ALERT_RULES).flatMap(({ when }) => when.metrics)

export interface AlertSources {
  read(sink: MetricSink): Promise<void>
  clock: Clock
}

/**
 * Applies the alert rules to this node. It reads the metrics only on request, because that takes time for each tenant.
 * Events are therefore counted from an earlier request, or else from the node's start.
 */
export class AlertCheck {
  readonly #sources: AlertSources
  #baseline: Reading
  /** Becomes the baseline once it is old enough. */
  #nextBaseline: Reading | null = null

  constructor(sources: AlertSources) {
    this.#sources = sources
    this.#baseline = new Reading([], sources.clock.monotonic())
  }

  async notices(): Promise<Notice[]> {
    const { clock } = this.#sources
    const before = await this.#read()
    await sleep(clock, SAMPLE_MS)
    const now = await this.#read()
    this.#nextBaseline ??= now
    if (now.atMs - this.#nextBaseline.atMs >= EVENTS_MS)
      [this.#baseline, this.#nextBaseline] = [this.#nextBaseline, now]
    const seen = { now, before, baseline: this.#baseline, timeMs: clock.now() }
    return Object.values(ALERT_RULES).flatMap((rule) => noticesOf(rule, seen))
  }

  async #read(): Promise<Reading> {
    const reading = new Reading(ALERT_METRICS, this.#sources.clock.monotonic())
    await this.#sources.read(reading)
    return reading
  }
}

export function noticesOf({ part, isCritical, when, message }: AlertRule, seen: Observation): Notice[] {
  const matches = when
    .find(seen)
    .sort((a, b) => Number(a.isUncertain ?? 0) - Number(b.isUncertain ?? 0) || b.value - a.value)
  // The partitions of a connector have the same text.
  const distinct = [...new Map(matches.map((match) => [textOf(message, match), match]))]
  const notices = distinct
    .slice(0, NOTICES_MAX)
    .map(([text, { isUncertain }]) => ({ isError: isCritical === true && !isUncertain, part, message: text }))
  if (distinct.length > NOTICES_MAX)
    notices.at(-1)!.message += ` (and ${distinct.length - NOTICES_MAX} more of this kind)`
  return notices
}

function textOf(template: string, { labels, value, periodMs = 0 }: Match): string {
  const minutes = Math.ceil(periodMs / 60_000)
  const fields: Record<string, string> = {
    value: String(Math.round(value)),
    percent: `${Math.round(100 * value)} %`,
    period: `in the last ${minutes < 120 ? `${minutes} min` : `${Math.ceil(minutes / 60)} h`}`,
    ...labels,
  }
  return template.replaceAll(/\{(\w+)(?::([\w ]+))?\}/g, (placeholder, name: string, noun?: string) =>
    noun === undefined ? (fields[name] ?? placeholder) : counted(Math.round(value), noun),
  )
}
