import type { VNode } from 'preact'
import { useMemo, useRef } from 'preact/hooks'
import type { Result } from '../../api/index.ts'
import { formatBytes, formatDateTime, formatDuration, UNKNOWN } from '../../format.ts'
import { Badge, Time, useNow } from '../../ui/index.ts'

export type Found = Result<'GET /tenants/{tenant}/clients'>
export type Session = Found['sessions'][number]

/** Identifies a client in the URL path of an API request. */
export interface ClientKey {
  tenant: string
  client: string
}

/** Bytes per second, received from and sent to a client. */
export interface Rate {
  in: number
  out: number
}

/**
 * Minimum time between two readings of a client's byte counters. A shorter interval gives no meaningful traffic rate.
 */
const INTERVAL_MS_MIN = 500

export function StateBadge({ state, connectedAt }: Session): VNode {
  // Show "Unknown" if the stored session says that the client is connected, but its node did not report the connection.
  if (state === 'online' && connectedAt === null) return <Badge tone="warn">Unknown</Badge>
  return <OnlineBadge online={state === 'online'} />
}

/** Offline is the state that needs attention, so only it has a colour. */
export function OnlineBadge({ online }: { online: boolean }): VNode {
  return online ? <Badge>Online</Badge> : <Badge tone="warn">Offline</Badge>
}

/** Shows when a client was last connected. `since` is the time at which it came online or went offline. */
export function LastSeen({ online, since }: { online: boolean; since: number | string | null }): VNode {
  const now = useNow(5000)
  if (!online || since === null) {
    return (
      <span class="nowrap">
        <Time at={since} />
      </span>
    )
  }
  const seconds = Math.max(1, Math.round((now - new Date(since).getTime()) / 1000))
  return (
    <span class="nowrap" title={`Connected since ${formatDateTime(since)}`}>
      Now<span class="muted">, for {formatDuration(seconds * 1000)}</span>
    </span>
  )
}

export function formatTraffic(bytesPerSecond: number | null | undefined): string {
  return typeof bytesPerSecond === 'number' ? `${formatBytes(bytesPerSecond)}/s` : UNKNOWN
}

/** Computes each client connection's traffic rate from its byte counters in two successive API responses. */
export function useRates(found: Found | undefined): ReadonlyMap<string, Rate> {
  const last = useRef<{ found: Found; rates: Map<string, Rate> } | null>(null)
  return useMemo(() => {
    const rates = new Map<string, Rate>()
    if (found === undefined) return rates
    const ms =
      last.current === null ? Number.POSITIVE_INFINITY : Date.parse(found.time) - Date.parse(last.current.found.time)
    if (ms < INTERVAL_MS_MIN) return last.current!.rates
    const earlier = new Map(last.current?.found.sessions.map((session) => [session.client, session]))
    for (const { client, bytesIn, bytesOut } of found.sessions) {
      const before = earlier.get(client)
      if (bytesIn === null || before === undefined || before.bytesIn === null) continue
      const rate = { in: ((bytesIn - before.bytesIn) * 1000) / ms, out: ((bytesOut! - before.bytesOut!) * 1000) / ms }
      // A client's byte counters restart at zero when it reconnects. That gives a negative traffic rate, which is
      // ignored.
      if (rate.in >= 0 && rate.out >= 0) rates.set(client, rate)
    }
    last.current = { found, rates }
    return rates
  }, [found])
}
