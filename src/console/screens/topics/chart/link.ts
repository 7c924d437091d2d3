/** The part of a chart's state that is in its link, besides the time range. */
import { topicProblem } from '../../../name-problems.ts'
import { type LinkQuery, PRESETS, type Preset, type TimeRange } from '../../stream/range.ts'
import { splitFields } from './fields.ts'
import type { Span } from './intervals.ts'

export const FIELDS_MAX = 4
/** Includes the page's own topic. Each topic has a colour and a marker of its own. */
export const TOPICS_MAX = 6
export const ZOOM_MS_MIN = 1000

/** A topic cannot contain `#`, so in a list of topics it stands for a comma. */
const COMMA = '#'

type Changes = Record<string, string | null>

interface Choice {
  /** Empty if the link names none. */
  fields: string[]
  /** The page's topic, then those that are compared with it. */
  topics: string[]
  /** Null if the link does not say how to draw the values. */
  draw: 'lines' | 'steps' | null
  ignored: string[]
}

export function parseChoice(query: LinkQuery, topic: string): Choice {
  const ignored: string[] = []
  const fields = [...new Set(splitFields(query.fields ?? ''))]
  const compared = (query.compare ?? '').split(',').map((each) => each.replaceAll(COMMA, ','))
  const valid = compared.filter((each) => topicProblem(each) === null && !each.includes('\0'))
  const topics = [...new Set([topic, ...valid.filter((each) => each !== '')])]
  if (valid.length < compared.length) ignored.push('A topic to compare cannot contain a wildcard or U+0000.')
  if (fields.length > FIELDS_MAX) ignored.push(`A chart shows at most ${FIELDS_MAX} fields.`)
  if (topics.length > TOPICS_MAX) ignored.push(`A chart shows at most ${TOPICS_MAX} topics.`)
  const draw = query.draw === 'lines' || query.draw === 'steps' ? query.draw : null
  if (query.draw && draw === null) ignored.push('A chart is drawn as “lines” or “steps”.')
  return { draw, fields: fields.slice(0, FIELDS_MAX), topics: topics.slice(0, TOPICS_MAX), ignored }
}

export function fieldsQuery(fields: readonly string[]): Changes {
  return { fields: fields.join(',') }
}

export function topicsQuery([, ...compared]: readonly string[]): Changes {
  return { compare: compared.map((each) => each.replaceAll(',', COMMA)).join(',') }
}

/** Adds an item to a list, or removes it if it is there. */
export function toggled(list: readonly string[], item: string): string[] {
  return list.includes(item) ? list.filter((each) => each !== item) : [...list, item]
}

/** Shows a span, in whole seconds and not past `nowMs`. `unzoomed` keeps the range from before the first zoom. */
export function zoomQuery(query: LinkQuery, range: TimeRange, span: Span, nowMs: number): Changes {
  const lengthMs = Math.max(span.toMs - span.fromMs, ZOOM_MS_MIN)
  const toMs = Math.round(Math.min((span.fromMs + span.toMs + lengthMs) / 2, nowMs) / 1000) * 1000
  const fromMs = Math.max(0, toMs - Math.round(lengthMs / 1000) * 1000)
  const { choice, bounds } = range
  const unzoomed = query.unzoomed ?? (choice === 'custom' ? `${bounds.from ?? ''}~${bounds.to ?? ''}` : choice)
  const [from, to] = [fromMs, toMs].map((ms) => new Date(ms).toISOString())
  return { range: 'custom', from: from!, to: to!, unzoomed, after: null }
}

export function unzoomQuery({ unzoomed = '' }: LinkQuery): Changes {
  const [from = null, to] = unzoomed.split('~')
  const range = to === undefined ? { range: unzoomed, from: null, to: null } : { range: 'custom', from, to }
  return { ...range, unzoomed: null, after: null }
}

/**
 * Chooses the range of a link that names none. It is the last 24 hours, or less for a younger stream, or more for a
 * topic that has been silent for longer.
 */
export function defaultRange(streamAgeMs: number, silenceMs: number): Preset | 'all' {
  const neededMs = Math.max(Math.min(streamAgeMs, PRESETS['24h'][1]), silenceMs)
  return (Object.keys(PRESETS) as Preset[]).find((name) => PRESETS[name][1] >= neededMs) ?? 'all'
}
