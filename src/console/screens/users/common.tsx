import type { VNode } from 'preact'
import { Badge, Text, Time } from '../../ui/index.ts'

export const PAGE_SIZE = 50

/**
 * The choices for how long a ban or a token lasts, as pairs of seconds and label. An empty string instead of the
 * seconds means that it never expires.
 */
export const LIFETIMES = [
  ['3600', '1 hour'],
  ['86400', '1 day'],
  ['604800', '7 days'],
  ['2592000', '30 days'],
  ['31536000', '1 year'],
  ['', 'Never'],
] as const

export function Expiry({ at }: { at: number | null }): VNode {
  if (at === null) return <span class="muted">Never</span>
  return at <= Date.now() ? <Badge tone="warn">Expired</Badge> : <Time at={at} />
}

export function Effect({ effect }: { effect: 'allow' | 'deny' }): VNode {
  return effect === 'allow' ? <Badge tone="ok">Allow</Badge> : <Badge tone="bad">Deny</Badge>
}

/** Marks a ban, role or user that probably holds a typing error. */
export function Warnings({ of: { warnings = [] } }: { of: { warnings?: string[] } }): VNode {
  return (
    <>
      {warnings.map((warning) => (
        <small key={warning}>
          <Badge tone="warn">Check</Badge> <Text value={warning} />
        </small>
      ))}
    </>
  )
}
