import type { TenantId } from '../../domain/ids.ts'
import { TenantWalk } from '../../kv/client/tenant-walk.ts'
import { compareBytes } from '../../kv/engine/bytes.ts'
import type { Span } from '../../kv/engine/engine.ts'
import type { StepResponse } from '../../kv/range/tenant-removal.ts'
import type { InboxObserver } from '../observer.ts'
import type { InboxRanges } from '../ranges.ts'
import { pageBounds } from '../store/schema.ts'
import type { TenantCountResult } from './store/tenant-removal.ts'

/** Counts and removes all inboxes of a tenant (since 0.6.0). It leaves their routes. */
export class TenantInboxes {
  readonly #ranges: InboxRanges
  readonly #observer: Pick<InboxObserver, 'backlogs' | 'dropThrottledWills'>
  readonly #walk = new TenantWalk<Uint8Array>(
    (tenant, key) => this.#step('remove-tenant', key ?? spanOf(tenant).start),
    // A split leaves timers in its left half, so any range up to the tenant's last one may still name its clients.
    async (tenant, key) => {
      const next = await this.#step('prune-timers', key ?? new Uint8Array(0))
      return next !== null && compareBytes(next, spanOf(tenant).end) < 0 ? next : null
    },
  )

  constructor(ranges: InboxRanges, observer: Pick<InboxObserver, 'backlogs' | 'dropThrottledWills'>) {
    this.#ranges = ranges
    this.#observer = observer
  }

  /** The messages include dead letters, and those in the queues of groups and connectors. */
  async count(tenant: TenantId): Promise<{ sessions: number; queuedMessages: number }> {
    const counts = { sessions: 0, queuedMessages: 0 }
    for (let key: Uint8Array | null = spanOf(tenant).start; key !== null;) {
      const page = (await this.#ranges.query(key, { type: 'count-tenant', key })) as TenantCountResult
      counts.sessions += page.sessions
      counts.queuedMessages += page.messages
      key = page.next
    }
    return counts
  }

  remove(tenant: TenantId): Promise<boolean> {
    return this.#walk.advance(tenant)
  }

  forget(tenant: TenantId): void {
    this.#walk.forget(tenant)
    this.#observer.backlogs.deleteTenant(tenant)
    this.#observer.dropThrottledWills(spanOf(tenant))
  }

  async #step(type: 'remove-tenant' | 'prune-timers', key: Uint8Array): Promise<Uint8Array | null> {
    return ((await this.#ranges.mutate(key, { type, key })) as StepResponse).next
  }
}

function spanOf(tenant: TenantId): Span {
  return pageBounds(tenant, '', null)
}
