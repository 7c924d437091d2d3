import type { TraceEvent } from '../../../rpc/generated/diagnostics.ts'
import type { TracedEvent } from '../trace.ts'

export function toTraceEvent({ detail, ...event }: TracedEvent): TraceEvent {
  const fields = Object.entries(detail).map(([name, value]) => ({
    name,
    text: typeof value === 'string' ? value : null,
    number: typeof value === 'number' ? value : null,
    flag: typeof value === 'boolean' ? value : null,
  }))
  return { ...event, detail: fields }
}

/**
 * Converts a trace event from protobuf. A detail field without a value is skipped: it comes from a newer release, and
 * has a value type that this release does not know.
 */
export function fromTraceEvent({ type, detail, ...event }: TraceEvent): TracedEvent {
  const fields = detail.flatMap(({ name, text, number, flag }) => {
    const value = text ?? number ?? flag
    return value === null ? [] : [[name, value] as const]
  })
  return { type: type as TracedEvent['type'], ...event, detail: Object.fromEntries(fields) }
}
