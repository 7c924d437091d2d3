/**
 * Which restores are unfinished, and the barriers that follow from that. The cluster metadata holds:
 *
 *     restores        <backup id>   {"phase":"writing","tenants":["acme"],"sinceMs":0}; null stands for all tenants
 *     restores-done   all           empty: a cluster's backup has been restored, or the wait for one was cancelled
 *     restores-done   tenant/NAME   empty: that tenant's backup has been restored
 *
 * Until the restore writes its first batch, its record is a lease with the field `untilMs`, which each request renews.
 * Afterwards it never expires, because admitting devices to half restored data loses messages without anyone noticing.
 */

import { BackgroundTask } from '../../../base/scheduling/background-task.ts'
import { jsonFields } from '../../../base/text/json.ts'
import type { Clock } from '../../../base/time/clock.ts'
import type { MetaAccess } from '../../../kv/controller/meta-settings.ts'
import { GATE_HOLD, type MetaState } from '../../../kv/meta/index.ts'
import type { Barrier, Barriers } from '../../../mqtt/index.ts'

/** How long a restore that has written nothing keeps its barrier after its last request. */
export const RESTORE_LEASE_MS = 15_000
export const RESTORES_SECTION = 'restores'
export const DONE_SECTION = 'restores-done'
export const ALL_DONE = 'all'
export const TENANT_DONE = 'tenant/'

export interface RestoreRecord {
  /** While `checking`, nothing has been written and the restore may yet fail, so connected clients are not disturbed. */
  phase: 'checking' | 'writing'
  tenants: readonly string[] | null
  /** In civil time. */
  sinceMs: number
  /** The end of the lease, in cluster time. Absent once the restore has written. */
  untilMs?: number | undefined
}

const CAUSE = 'a backup is being restored'
const TENANTS_NAMED_MAX = 3
const LEASE_CHECK_MS = 500

export function encodeRestore({ phase, tenants, sinceMs, untilMs }: RestoreRecord): Uint8Array {
  return Buffer.from(JSON.stringify({ phase, tenants, sinceMs, untilMs }))
}

/** An unreadable record counts as a restore of all tenants, which an operator can cancel. */
export function decodeRestore(value: Uint8Array): RestoreRecord {
  const { phase, tenants, sinceMs, untilMs } = jsonFields(value)
  return {
    phase: phase === 'checking' ? phase : 'writing',
    tenants: Array.isArray(tenants) ? tenants.map(String) : null,
    sinceMs: Number.isNaN(new Date(sinceMs as number).getTime()) ? 0 : (sinceMs as number),
    untilMs: typeof untilMs === 'number' ? untilMs : undefined,
  }
}

/** True if a restore has ended without writing. A check that an earlier release has left behind has no lease. */
export function hasLapsed({ phase, untilMs }: RestoreRecord, nowMs: number): boolean {
  return untilMs === undefined ? phase === 'checking' : untilMs <= nowMs
}

/** Returns the restores that refuse clients, by the id of their backup. */
export function activeRestores(state: MetaState, nowMs: number): [string, RestoreRecord][] {
  return [...(state.settings.get(RESTORES_SECTION)?.values() ?? [])]
    .map(({ name, value }): [string, RestoreRecord] => [name, decodeRestore(value)])
    .filter(([, record]) => !hasLapsed(record, nowMs))
}

/** @param awaitsRestore the configuration key `node.awaitRestore` */
function waitBarriers(state: MetaState, awaitsRestore: boolean): Barrier[] {
  if (!awaitsRestore || state.setting(DONE_SECTION, ALL_DONE) !== null) return []
  const except = [...(state.settings.get(DONE_SECTION)?.keys() ?? [])].map((name) => name.slice(TENANT_DONE.length))
  const whose = except.length === 0 ? '' : ` of all but ${nameTenants(except)}`
  const notice = `Waiting for a restore (node.awaitRestore): clients and publishes${whose} are refused. Run \`flockmq restore FILE\`, or \`flockmq restore --cancel\` to serve without one`
  return [{ kind: 'restore', tenants: { except }, filters: null, refusesClients: true, cause: CAUSE, notice }]
}

/** Keeps a process's barriers in step with its copy of the metadata. */
export function followRestores(
  local: MetaAccess['local'],
  barriers: Barriers,
  awaitsRestore: boolean,
  clock: Clock,
): void {
  const update = () => {
    const active = activeRestores(local.state, clock.now())
    const ofRestores = active.map(([backup, record]) => barrierOf(backup, record))
    barriers.set('restores', [...ofRestores, ...waitBarriers(local.state, awaitsRestore)])
    if (active.some(([, { untilMs }]) => untilMs !== undefined)) checks.hurry(LEASE_CHECK_MS)
  }
  const checks = new BackgroundTask(clock, () => void update())
  update()
  local.watch((change) => {
    const section = change.type === 'setting' ? change.setting.section : 'section' in change ? change.section : null
    if (section === null || section === RESTORES_SECTION || section === DONE_SECTION || section === GATE_HOLD.section)
      update()
  })
}

function barrierOf(backup: string, { phase, tenants, sinceMs, untilMs }: RestoreRecord): Barrier {
  const what = phase === 'checking' ? 'new clients' : 'new clients and publishes'
  const advice =
    untilMs === undefined
      ? 'run it again, or give up with `flockmq restore --cancel`'
      : `this ends within ${RESTORE_LEASE_MS / 1000} s, because it has written nothing`
  return {
    kind: 'restore',
    tenants: tenants ?? { except: [] },
    filters: phase === 'checking' ? [] : null,
    refusesClients: true,
    cause: CAUSE,
    notice: `Restoring backup ${backup} since ${new Date(sinceMs).toISOString()}: ${what} of ${nameTenants(tenants)} are refused. If \`flockmq restore\` is no longer running, ${advice}`,
  }
}

function nameTenants(tenants: readonly string[] | null): string {
  if (tenants === null) return 'all tenants'
  const named = tenants.slice(0, TENANTS_NAMED_MAX).map((each) => `"${each}"`)
  const more = tenants.length - named.length
  return `${tenants.length === 1 ? 'tenant' : 'tenants'} ${named.join(', ')}${more > 0 ? ` and ${more} more` : ''}`
}
