import type { Static } from '@sinclair/typebox'
import { BrokerError } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import { compareAndSet, RETRY } from '../../base/scheduling/compare-and-set.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { MetaSettings } from '../../kv/controller/meta-settings.ts'
import type { SettingChange } from '../../kv/meta/index.ts'
import type { STATE } from './schemas.ts'
import { decodeState, encodeState, STATE_SECTION, type StateRecord } from './state-records.ts'

export type StateInfo = Static<typeof STATE>

/** Maximum compare-and-set attempts when a tenant's state is changed concurrently. */
const TRIES_MAX = 5

/** Shows and changes the states of tenants. Every change can be repeated. */
export class StateAdmin {
  readonly #meta: MetaSettings
  readonly #clock: Clock
  readonly #log: Logger

  /** @param clock a civil clock */
  constructor(meta: MetaSettings, clock: Clock, log: Logger) {
    this.#meta = meta
    this.#clock = clock
    this.#log = log
  }

  /** Returns the state that this node enforces. It reads the local copy, so it needs no quorum. */
  show(tenant: TenantId): StateInfo {
    const stored = this.#meta.state.setting(STATE_SECTION, tenant)
    return infoOf(tenant, stored && decodeState(stored.value))
  }

  /** If the tenant is already suspended, this only replaces the reason, if one is given. */
  suspend(tenant: TenantId, by: string, reason?: string): Promise<StateInfo> {
    return this.change(tenant, 'suspend', (current) => {
      refuseIfDeleting(tenant, 'suspend', current)
      if (current !== null) return reason === undefined ? current : { ...current, reason }
      return { state: 'suspended', reason: reason ?? '', by, sinceMs: Math.floor(this.#clock.now()) }
    })
  }

  resume(tenant: TenantId): Promise<StateInfo> {
    return this.change(tenant, 'resume', (current) => {
      refuseIfDeleting(tenant, 'resume', current)
      return null
    })
  }

  /**
   * Changes a state by compare-and-set. Null stands for an active tenant.
   * @param verb what the change does, for error messages
   * @param next returns the new record, or its argument if nothing is to be written
   * @param alongside other settings to change in the same atomic write
   */
  async change(
    tenant: TenantId,
    verb: string,
    next: (current: StateRecord | null) => StateRecord | null,
    alongside: readonly SettingChange[] = [],
  ): Promise<StateInfo> {
    const meta = this.#meta
    const contended = () =>
      new BrokerError('CONFLICT', `Cannot ${verb} tenant "${tenant}": too many concurrent changes; try again`)
    return compareAndSet(TRIES_MAX, contended, async () => {
      const stored = await meta.read(STATE_SECTION, tenant)
      const current = stored && decodeState(stored.value)
      const record = next(current)
      const info = infoOf(tenant, record)
      if (record === current) return info
      const value = record && encodeState(record)
      const change = { section: STATE_SECTION, name: tenant, value, expected: stored?.version ?? 0 }
      if (!(await meta.write('the state of tenant', [change, ...alongside]))) return RETRY
      this.#log.info({ tenant, state: info.state }, 'Changed tenant state')
      return info
    })
  }
}

function refuseIfDeleting(tenant: TenantId, verb: string, current: StateRecord | null): void {
  if (current?.state === 'deleting')
    throw new BrokerError('CONFLICT', `Cannot ${verb} tenant "${tenant}": it is being deleted, which cannot be stopped`)
}

function infoOf(tenant: TenantId, record: StateRecord | null): StateInfo {
  return { tenant, ...(record ?? { state: 'active', reason: '', by: null, sinceMs: null }) }
}
