import type { VNode } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import { formatDateTime, formatDuration, UNKNOWN } from '../format.ts'

/**
 * Matches the characters that are shown as escapes: control, bidirectional and invisible characters, and all spaces
 * except U+0020.
 */
const HIDDEN = /((?! )[\p{Cc}\p{Cf}\p{Cs}\p{Z}\p{Default_Ignorable_Code_Point}])/gu
/** In a name or topic, a space at either end is hidden too. */
const HIDDEN_IN_NAME = new RegExp(`(^ | $|${HIDDEN.source.slice(1)}`, 'gu')
const NAMED: Readonly<Record<string, string>> = { '\n': '\\n', '\r': '\\r', '\t': '\\t' }

function escapeOf(character: string): string {
  const hex = character.codePointAt(0)!.toString(16).toUpperCase()
  return NAMED[character] ?? (hex.length > 4 ? `\\u{${hex}}` : `\\u${hex.padStart(4, '0')}`)
}

/** Replaces hidden characters with escapes. For places that take only a string, such as a label or an option. */
export function visible(text: string): string {
  return text.replace(HIDDEN, escapeOf)
}

interface TextProps {
  value: string
  /** If true, the text is shown in a monospace font. Use it for ids, topics and payloads. */
  mono?: boolean
  /** If true, line breaks and tabs are shown as they are instead of being escaped. */
  multiline?: boolean
  /** Maximum characters shown (default: 256, or 16,384 with `multiline`). */
  max?: number
}

/** Shows text that a user or a client chose. Hidden characters become marked escapes, so that no name can mimic another. */
export function Text({ value, mono, multiline, max = multiline ? 16_384 : 256 }: TextProps): VNode {
  const parts = value.slice(0, max).split(mono && !multiline ? HIDDEN_IN_NAME : HIDDEN)
  const isEscaped = (part: string, index: number) => index % 2 === 1 && !(multiline && /[\n\t]/.test(part))
  return (
    <bdi class={mono ? 'text mono' : 'text'}>
      {parts.map((part, index) => (isEscaped(part, index) ? <span class="escape">{escapeOf(part)}</span> : part))}
      {value.length > max && <span class="muted">… ({(value.length - max).toLocaleString('en-US')} more)</span>}
    </bdi>
  )
}

/** Returns the current time, and renders the component again at an interval. */
export function useNow(everyMs = 1000): number {
  const [, setTick] = useState(0)
  useEffect(() => {
    const timer = setInterval(() => setTick((tick) => tick + 1), everyMs)
    return () => clearInterval(timer)
  }, [everyMs])
  return Date.now()
}

/** Shows a time as `5 min ago` or `in 2 h`, with the exact time as a tooltip. */
export function Time({ at }: { at: number | string | null | undefined }): VNode {
  const now = useNow(5000)
  const date = new Date(at ?? Number.NaN)
  const ms = date.getTime()
  if (Number.isNaN(ms)) return <span class="muted">{UNKNOWN}</span>
  const distance = formatDuration(Math.round(Math.abs(now - ms) / 1000) * 1000)
  return (
    <time dateTime={date.toISOString()} title={formatDateTime(ms)}>
      {Math.abs(now - ms) < 2000 ? 'just now' : ms < now ? `${distance} ago` : `in ${distance}`}
    </time>
  )
}
