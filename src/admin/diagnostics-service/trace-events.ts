import type { TraceEvent } from '../../rpc/generated/diagnostics.ts'
import type { TracedEvent } from '../sessions/trace.ts'

export function toTraceEvent({ detail, ...event }: TracedEvent): TraceEvent {
  const fields = Object.entries(detail).map(([name, value]) => ({
    name,
    text: typeof value === 'string' ? value : null,
    number: typeof value === 'number' ? value : null,
    flag: typeof value === 'boolean' ? value : null,
  }))
  return { ...event, detail: fields }
}

/** Skips a field without a value, which is how a value type of a newer version appears. */
export function fromTraceEvent({ type, detail, ...event }: TraceEvent): TracedEvent {
  const fields = detail.flatMap(({ name, text, number, flag }) => {
    const value = text ?? number ?? flag
    return value === null ? [] : [[name, value] as const]
  })
  return { type: type as TracedEvent['type'], ...event, detail: Object.fromEntries(fields) }
}
