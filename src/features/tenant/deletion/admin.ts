import type { Static } from '@sinclair/typebox'
import { BrokerError, errorMessage } from '../../../base/errors.ts'
import { civilNow } from '../../../base/time/civil-time.ts'
import { type Clock, within } from '../../../base/time/clock.ts'
import type { NodeNames } from '../../../cluster/node-names.ts'
import type { TenantId } from '../../../domain/ids.ts'
import type { RecordStore } from '../../../kv/client/record-store.ts'
import type { MetaSettings } from '../../../kv/controller/meta-settings.ts'
import { DELETIONS_SECTION } from '../../../kv/meta/tenant-deletions.ts'
import { activeRestores } from '../../backup/restore/state.ts'
import type { DELETION } from '../schemas.ts'
import type { StateAdmin } from '../state-admin.ts'
import { awaitedMembers, decodeProgress, encodeProgress, QUEUED } from './progress.ts'
import type { TenantCounts, TenantData } from './tenant-data.ts'

export type DeletionInfo = Static<typeof DELETION>

export interface DeletionAdminParts {
  meta: MetaSettings
  records: Pick<RecordStore, 'sync'>
  states: StateAdmin
  data: readonly Pick<TenantData, 'count'>[]
  /** Returns one sentence for each thing that a file or an outside provider would bring back. */
  comesBack(tenant: TenantId): string[]
  names: Pick<NodeNames, 'of' | 'replaceIds'>
  clock: Clock
}

/** A range without a quorum must not keep the operator from seeing the progress. */
const COUNT_MS_MAX = 3_000

/** Previews and starts the deletion of a tenant, and reports its progress. */
export class DeletionAdmin {
  readonly #parts: DeletionAdminParts

  constructor(parts: DeletionAdminParts) {
    this.#parts = parts
  }

  async show(tenant: TenantId): Promise<DeletionInfo> {
    const { meta, records, comesBack } = this.#parts
    const [isCurrent] = await Promise.all([meta.catchUp(), records.sync()])
    if (!isCurrent)
      throw new BrokerError('UNAVAILABLE', "This node's copy of the cluster metadata is behind; try again")
    // The status is read first, so that a finished deletion never shows counts from before its end.
    return { tenant, ...this.#statusOf(tenant), ...(await this.#count(tenant)), comesBack: comesBack(tenant) }
  }

  /** Stores the deletion, unless it is running already, and returns what the tenant had. */
  async start(tenant: TenantId, by: string): Promise<DeletionInfo> {
    const { meta, states, clock } = this.#parts
    const before = await this.show(tenant)
    if (before.progress !== null) return before
    if (activeRestores(meta.state, clock.now()).some(([, { tenants }]) => tenants?.includes(tenant) ?? true)) {
      const advice = 'wait for its end, or give up with `flockmq restore --cancel`'
      throw new BrokerError('CONFLICT', `Cannot delete tenant "${tenant}" while a backup is being restored: ${advice}`)
    }
    const record = { state: 'deleting', reason: '', by, sinceMs: Math.floor(civilNow(clock)) } as const
    const isStarted = (): boolean => meta.state.setting(DELETIONS_SECTION, tenant) !== null
    await states.change(tenant, 'delete', (current) => (isStarted() ? current : record), [
      { section: DELETIONS_SECTION, name: tenant, value: encodeProgress(QUEUED), expected: null },
    ])
    return { ...before, state: 'deleting', progress: { ...QUEUED, waitingFor: [] } }
  }

  #statusOf(tenant: TenantId): Pick<DeletionInfo, 'state' | 'progress'> {
    const { meta, states, names } = this.#parts
    const { state } = states.show(tenant)
    const stored = meta.state.setting(DELETIONS_SECTION, tenant)
    if (stored === null) return { state, progress: null }
    const { step, problem } = decodeProgress(stored.value)
    const waitingFor = [...new Set(awaitedMembers(meta.state, tenant).map((member) => names.of(member)))].sort()
    return { state, progress: { step, problem: problem && names.replaceIds(problem), waitingFor } }
  }

  async #count(tenant: TenantId): Promise<Pick<DeletionInfo, 'counts' | 'uncounted'>> {
    const { data, names, clock } = this.#parts
    const results = data.map((): TenantCounts | string => `A service did not respond within ${COUNT_MS_MAX / 1_000} s`)
    const counting = data.map(async (each, at) => {
      results[at] = await each.count(tenant).catch((error: unknown) => names.replaceIds(errorMessage(error)))
    })
    await within(clock, COUNT_MS_MAX, Promise.all(counting))
    const counts = results.flatMap((result) => (typeof result === 'string' ? [] : Object.entries(result)))
    return {
      counts: Object.fromEntries(counts.filter(([, count]) => count > 0)),
      uncounted: [...new Set(results.filter((result) => typeof result === 'string'))],
    }
  }
}
