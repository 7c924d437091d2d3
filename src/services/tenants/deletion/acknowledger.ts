import { errorMessage } from '../../../base/errors.ts'
import type { Logger } from '../../../base/logging.ts'
import { type Clock, sleep } from '../../../base/time/clock.ts'
import type { MetaSettings } from '../../../kv/controller/meta-settings.ts'
import { META_LIMITS, type MetaObserver, type Setting } from '../../../kv/meta/index.ts'
import { decodeNotice, hasNotices, noticesTo, parseNoticeName } from '../../../kv/meta/tenant-deletions.ts'
import type { TenantId } from '../../../model/ids.ts'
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
  #isRunning = false
  #isStopped = false

  constructor(parts: AcknowledgerParts, local: Pick<MetaObserver, 'follow'>) {
    this.#parts = parts
    this.#unfollow = local.follow(() => this.#start())
    this.#start()
  }

  stop(): void {
    this.#isStopped = true
    this.#unfollow()
  }

  get #hasNotices(): boolean {
    return hasNotices(this.#parts.meta.state, this.#parts.self)
  }

  #start(): void {
    if (!this.#isRunning && this.#hasNotices) void this.#run()
  }

  async #run(): Promise<void> {
    const { clock, log } = this.#parts
    this.#isRunning = true
    for (let pauseMs = 0; this.#hasNotices; ) {
      await sleep(clock, pauseMs)
      if (this.#isStopped) return
      try {
        await this.#acknowledgeIdle()
        pauseMs = POLL_MS
      } catch (error) {
        if (this.#isStopped) return
        if (pauseMs !== RETRY_MS)
          log.warn({ reason: errorMessage(error) }, "Cannot acknowledge a tenant's deletion yet: retrying")
        pauseMs = RETRY_MS
      }
    }
    this.#isRunning = false
  }

  async #acknowledgeIdle(): Promise<void> {
    const { self, meta, busyTenants, forget } = this.#parts
    const isBusy = busyTenants()
    const idle: Setting[] = []
    for (const notice of noticesTo(meta.state, self)) {
      if (!isBusy(tenantOf(notice)) && idle.push(notice) === META_LIMITS.changesMax) break
    }
    for (const notice of idle) if (decodeNotice(notice).isFinal) forget(tenantOf(notice))
    await removeSettings(meta, idle)
  }
}

function tenantOf({ name }: Setting): TenantId {
  return parseNoticeName(name).tenant as TenantId
}
