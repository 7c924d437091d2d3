/**
 * The stored states of tenants. An active tenant has no record. The cluster metadata holds:
 *
 *     tenant-states   <tenant>   {"state":"suspended","reason":"unpaid","by":"ops","sinceMs":0}
 */

import { jsonFields } from '../../base/text/json.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { MetaObserver } from '../../kv/meta/index.ts'
import { NOTICES_SECTION, noticeOf, parseNoticeName } from '../../kv/meta/tenant-deletions.ts'
import { type TenantState, TenantStates } from '../../tenant/index.ts'

export const STATE_SECTION = 'tenant-states'
export const REASON_CHARS_MAX = 256

export interface StateRecord {
  state: Exclude<TenantState, 'active'>
  /** A note for operators. The tenant's clients never see it. */
  reason: string
  /** The name of the token that set the state. */
  by: string
  /** In civil time. */
  sinceMs: number
}

export function encodeState({ state, reason, by, sinceMs }: StateRecord): Uint8Array {
  return Buffer.from(JSON.stringify({ state, reason, by, sinceMs }))
}

/** An unreadable record counts as a suspension, which admits no client, deletes nothing, and can be lifted. */
export function decodeState(value: Uint8Array): StateRecord {
  const { state, reason, by, sinceMs } = jsonFields(value)
  return {
    state: state === 'deleting' ? state : 'suspended',
    reason: typeof reason === 'string' ? reason : '',
    by: typeof by === 'string' ? by : '',
    sinceMs: typeof sinceMs === 'number' && !Number.isNaN(new Date(sinceMs).getTime()) ? sinceMs : 0,
  }
}

/**
 * Returns states that follow a process's copy of the cluster metadata. If the process has missed a deletion, the tenant
 * is `deleting` there until the process has acknowledged its notice.
 */
export function followStates(
  meta: Pick<MetaObserver, 'watch'>,
  self: string,
  catchUp?: TenantStates['catchUp'],
): TenantStates {
  const states = new TenantStates(catchUp)
  meta.watch((change, state) => {
    if (change.type !== 'setting' && change.type !== 'setting-removed') return
    const { section, name } = change.type === 'setting' ? change.setting : change
    if (section !== STATE_SECTION && section !== NOTICES_SECTION) return
    const tenant = (section === STATE_SECTION ? name : parseNoticeName(name).tenant) as TenantId
    const stored = state.setting(STATE_SECTION, tenant)
    if (noticeOf(state, self, tenant) !== null) states.set(tenant, 'deleting')
    else states.set(tenant, stored === null ? 'active' : decodeState(stored.value).state)
  })
  return states
}
