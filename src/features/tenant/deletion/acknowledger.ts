import { errorMessage } from '../../../base/errors.ts'
import type { Logger } from '../../../base/logging.ts'
import { BackgroundTask } from '../../../base/scheduling/background-task.ts'
import type { Clock } from '../../../base/time/clock.ts'
import type { TenantId } from '../../../domain/ids.ts'
import type { MetaSettings } from '../../../kv/controller/meta-settings.ts'
import { META_LIMITS, type MetaObserver, type Setting } from '../../../kv/meta/index.ts'
import { decodeNotice, hasNotices, noticesTo, parseNoticeName } from '../../../kv/meta/tenant-deletions.ts'
import { removeSettings } from './metadata.ts'

export interface AcknowledgerParts {
  self: string
  meta: MetaSettings
  /** Returns a test of whether this process now has clients, requests or writes of a tenant. */
  busyTenants(): (tenant: TenantId) => boolean
  forget(tenant: TenantId): void
  clock: Clock
  log: Logger
}

const POLL_MS = 20
const RETRY_MS = 1_000

/** Acknowledges each notice to this process, once its work for that tenant has ended. No timer runs without a notice. */
export class NoticeAcknowledger {
  readonly #parts: AcknowledgerParts
  readonly #unfollow: () => void
  readonly #polls: BackgroundTask

  constructor(parts: AcknowledgerParts, local: Pick<MetaObserver, 'follow'>) {
    this.#parts = parts
    this.#polls = new BackgroundTask(
      parts.clock,
      () => this.#poll(),
      (error, failures) => {
        if (failures === 1)
          parts.log.warn({ reason: errorMessage(error) }, "Cannot acknowledge a tenant's deletion yet: retrying")
        return this.#hasNotices ? RETRY_MS : null
      },
    )
    this.#unfollow = local.follow(() => this.#start())
    this.#start()
  }

  stop(): void {
    this.#polls.stop()
    this.#unfollow()
  }

  get #hasNotices(): boolean {
    return hasNotices(this.#parts.meta.state, this.#parts.self)
  }

  #start(): void {
    if (this.#hasNotices) this.#polls.wake(0)
  }

  async #poll(): Promise<number | null> {
    const { self, meta, busyTenants, forget } = this.#parts
    const isBusy = busyTenants()
    const idle: Setting[] = []
    for (const notice of noticesTo(meta.state, self)) {
      if (!isBusy(tenantOf(notice)) && idle.push(notice) === META_LIMITS.changesMax) break
    }
    for (const notice of idle) if (decodeNotice(notice).isFinal) forget(tenantOf(notice))
    await removeSettings(meta, idle)
    return this.#hasNotices ? POLL_MS : null
  }
}

function tenantOf({ name }: Setting): TenantId {
  return parseNoticeName(name).tenant as TenantId
}
