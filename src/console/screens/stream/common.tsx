import type { VNode } from 'preact'
import type { Result } from '../../api/index.ts'
import { Badge, Text } from '../../ui/index.ts'

export type Stream = Result<'GET /tenants/{tenant}/streams'>['streams'][number]

export function State({ stream: { state, error } }: { stream: Stream }): VNode {
  if (error) return <Badge tone="bad">Unavailable</Badge>
  if (state === 'recording') return <Badge tone="ok">Recording</Badge>
  return state === 'starting' ? <Badge tone="info">Starting</Badge> : <Badge tone="warn">Restoring</Badge>
}

export function Filters({ filters, max = filters.length }: { filters: readonly string[]; max?: number }): VNode {
  return (
    <span class="streams-filters">
      {filters.slice(0, max).map((filter) => (
        <Text key={filter} mono value={filter} max={120} />
      ))}
      {filters.length > max && <span class="muted">and {filters.length - max} more</span>}
    </span>
  )
}

/** True if the stream records a topic, or any of the topics that match a filter. */
export function records({ filters }: Stream, filter: string): boolean {
  return filters.some((each) => overlap(each.split('/'), filter.split('/')))
}

function overlap(a: readonly string[], b: readonly string[]): boolean {
  // A leading wildcard does not match a topic that begins with `$` [MQTT-4.7.2-1].
  if (a[0]!.startsWith('$') !== b[0]!.startsWith('$')) return false
  for (let at = 0; at < Math.max(a.length, b.length); at++) {
    if (a[at] === '#' || b[at] === '#') return true
    if (a[at] === undefined || b[at] === undefined) return false
    if (a[at] !== b[at] && a[at] !== '+' && b[at] !== '+') return false
  }
  return true
}
