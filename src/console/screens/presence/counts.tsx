import type { VNode } from 'preact'
import { type Result, usePoll } from '../../api/index.ts'
import { formatCount, formatDuration, plural } from '../../format.ts'
import { href } from '../../router.ts'
import { Loaded, Stat } from '../../ui/index.ts'

type Scan = Result<'GET /tenants/{tenant}/presence-counts'>['scan']
type Settings = Result<'GET /tenants/{tenant}/settings'>

/** The age of a scan's result is shown from this age on. */
const AGE_SHOWN_MS = 10_000

/** The numbers of offline and online clients of a tenant that has presence on. Each links to its list. */
export function PresenceCounts({ tenant }: { tenant: string }): VNode {
  const counts = usePoll('GET /tenants/{tenant}/presence-counts', { params: { tenant } })
  const listOf = (state: string) => href(['clients'], { tenant, view: 'presence', state })
  return (
    <Loaded resource={counts}>
      {({ online, offline, scan }) => (
        <div class="clients-counts">
          <a href={listOf('offline')}>
            <Stat label="Offline" value={formatCount(offline)} tone={offline ? 'warn' : 'neutral'} />
          </a>
          <a href={listOf('online')}>
            <Stat label="Online" value={formatCount(online)} />
          </a>
          {(scan.quotaReached || describeScan(scan) !== '') && (
            <small>
              {describeScan(scan)}{' '}
              {scan.quotaReached && (
                <>
                  Clients may be missing: the tenant has reached its{' '}
                  <a href={settingsHref(tenant, 'retain')}>quota of retained messages</a>.
                </>
              )}
            </small>
          )}
        </div>
      )}
    </Loaded>
  )
}

/** Describes the progress of a first scan, or the age of an older result. Returns an empty text for a recent one. */
export function describeScan({ ageMs, scanned }: Scan): string {
  if (ageMs === null) return `Scanning: ${plural(scanned ?? 0, 'state')} read.`
  return ageMs < AGE_SHOWN_MS ? '' : `As of ${formatDuration(ageMs)} ago${scanned === null ? '' : ', updating'}.`
}

export function presenceSettingsOf({ settings }: Settings): { isOn: boolean; patterns: readonly string[] } {
  const setting = (wanted: string) => settings.find(({ name }) => name === wanted)?.value
  return { isOn: setting('presence') === true, patterns: (setting('presenceClientIds') ?? []) as readonly string[] }
}

/** Links to those of a tenant's settings that contain `search`. */
export function settingsHref(tenant: string, search: string): string {
  return href(['tenants', tenant, 'settings'], { search })
}
