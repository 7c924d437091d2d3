import type { VNode } from 'preact'
import { call, type Result, useLoad } from '../../api/index.ts'
import { Text } from '../../ui/index.ts'
import { PresenceCounts, presenceSettingsOf, settingsHref } from '../presence/counts.tsx'

/** Checking a tenant costs a request for its settings, and showing it costs a scan, so both numbers are limited. */
const CHECKED_MAX = 8
const SHOWN_MAX = 3
const SETTINGS_POLL_MS = 15_000

/** Returns the tenants, those with the most retained messages first, because each presence state is one. */
export function largestFirst({ tenants }: Result<'GET /tenants'>): string[] {
  const names = [...tenants].sort((a, b) => b.retained - a.retained).map(({ tenant }) => tenant)
  return names.length === 0 ? ['default'] : names
}

/** The offline and online clients of the first tenants that have presence on. Counts are never added across tenants. */
export function Fleets({ tenants }: { tenants: readonly string[] }): VNode | null {
  const checked = tenants.slice(0, CHECKED_MAX).sort()
  const loadEnabled = async (signal: AbortSignal) => {
    const enabled = new Set<string>()
    for (const tenant of checked) {
      const settings = await call('GET /tenants/{tenant}/settings', { params: { tenant } }, signal)
      if (presenceSettingsOf(settings).isOn) enabled.add(tenant)
    }
    return enabled
  }
  const enabled = useLoad(JSON.stringify(checked), loadEnabled, { everyMs: SETTINGS_POLL_MS, keep: true }).data
  if (enabled === undefined) return null
  const shown = tenants.filter((tenant) => enabled.has(tenant)).slice(0, SHOWN_MAX)
  const hasMore = tenants.length > checked.length || enabled.size > shown.length
  return (
    <section class="overview-fleets" aria-label="Presence">
      {shown.sort().map((tenant) => (
        <div key={tenant}>
          <h2>
            Clients of <Text value={tenant} />
          </h2>
          <PresenceCounts tenant={tenant} />
        </div>
      ))}
      {(hasMore || shown.length === 0) && (
        <small>
          {shown.length === 0 && (
            <>
              Presence is off{hasMore && ` in the ${CHECKED_MAX} tenants that were checked`}. To count offline and
              online clients, turn on the tenant setting <a href={settingsHref(tenants[0]!, 'presence')}>presence</a>.{' '}
            </>
          )}
          {hasMore && 'Select a tenant above to see the clients of another.'}
        </small>
      )}
    </section>
  )
}
