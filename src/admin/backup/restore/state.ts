/**
 * Which restores are unfinished, and the barriers that follow from that. The cluster metadata holds:
 *
 *     restores        <backup id>   {"phase":"writing","tenants":["acme"],"sinceMs":0}; null stands for all tenants
 *     restores-done   all           empty: a cluster's backup has been restored, or the wait for one was cancelled
 *     restores-done   tenant/NAME   empty: that tenant's backup has been restored
 *
 * A record never expires, because admitting devices to half restored data loses messages without anyone noticing.
 */
import { asBuffer } from '../../../base/binary.ts'
import { isMapping } from '../../../base/mapping.ts'
import type { MetaAccess } from '../../../kv/controller/meta-settings.ts'
import { GATE_HOLD, type MetaState } from '../../../kv/meta/index.ts'
import type { Barrier, Barriers } from '../../../mqtt/index.ts'
import { isKeptClosed } from '../../tenants/prefix-gates.ts'

export const RESTORE_GATE = 'restore-barrier'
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
}

const CAUSE = 'a backup is being restored'
const TENANTS_NAMED_MAX = 3

export function encodeRestore({ phase, tenants, sinceMs }: RestoreRecord): Uint8Array {
  return Buffer.from(JSON.stringify({ phase, tenants, sinceMs }))
}

/** An unreadable record counts as a restore of all tenants, which an operator can cancel. */
export function decodeRestore(value: Uint8Array): RestoreRecord {
  let fields: unknown
  try {
    fields = JSON.parse(asBuffer(value).toString())
  } catch {
    fields = null
  }
  const { phase, tenants, sinceMs } = isMapping(fields) ? fields : ({} as Record<string, unknown>)
  return {
    phase: phase === 'checking' ? phase : 'writing',
    tenants: Array.isArray(tenants) ? tenants.map(String) : null,
    sinceMs: Number.isNaN(new Date(sinceMs as number).getTime()) ? 0 : (sinceMs as number),
  }
}

/** @param awaitsRestore the configuration key `node.awaitRestore` */
export function restoreBarriers(state: MetaState, awaitsRestore: boolean): Barrier[] {
  const records = [...(state.settings.get(RESTORES_SECTION)?.values() ?? [])]
  const barriers = records.map(({ name, value }) => barrierOf(name, decodeRestore(value)))
  // While an upgrade keeps the gate closed, nothing could end the wait.
  if (!awaitsRestore || state.setting(DONE_SECTION, ALL_DONE) !== null || isKeptClosed(state, RESTORE_GATE))
    return barriers
  const except = [...(state.settings.get(DONE_SECTION)?.keys() ?? [])].map((name) => name.slice(TENANT_DONE.length))
  const whose = except.length === 0 ? '' : ` of all but ${nameTenants(except)}`
  const notice = `Waiting for a restore (node.awaitRestore): clients and publishes${whose} are refused. Run \`flockmq restore FILE\`, or \`flockmq restore --cancel\` to serve without one`
  return [
    ...barriers,
    { kind: 'restore', tenants: { except }, filters: null, refusesClients: true, cause: CAUSE, notice },
  ]
}

/** Keeps a process's barriers in step with its copy of the metadata. */
export function followRestores(local: MetaAccess['local'], barriers: Barriers, awaitsRestore: boolean): void {
  const update = () => barriers.set('restores', restoreBarriers(local.state, awaitsRestore))
  update()
  local.watch((change) => {
    const section = change.type === 'setting' ? change.setting.section : 'section' in change ? change.section : null
    if (section === null || section === RESTORES_SECTION || section === DONE_SECTION || section === GATE_HOLD.section)
      update()
  })
}

function barrierOf(backup: string, { phase, tenants, sinceMs }: RestoreRecord): Barrier {
  const what = phase === 'checking' ? 'new clients' : 'new clients and publishes'
  return {
    kind: 'restore',
    tenants: tenants ?? { except: [] },
    filters: phase === 'checking' ? [] : null,
    refusesClients: true,
    cause: CAUSE,
    notice: `Restoring backup ${backup} since ${new Date(sinceMs).toISOString()}: ${what} of ${nameTenants(tenants)} are refused. If \`flockmq restore\` is no longer running, run it again, or give up with \`flockmq restore --cancel\``,
  }
}

function nameTenants(tenants: readonly string[] | null): string {
  if (tenants === null) return 'all tenants'
  const named = tenants.slice(0, TENANTS_NAMED_MAX).map((each) => `"${each}"`)
  const more = tenants.length - named.length
  return `${tenants.length === 1 ? 'tenant' : 'tenants'} ${named.join(', ')}${more > 0 ? ` and ${more} more` : ''}`
}
