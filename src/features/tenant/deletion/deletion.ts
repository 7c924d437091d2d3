import { BrokerError, errorMessage } from '../../../base/errors.ts'
import type { Logger } from '../../../base/logging.ts'
import { civilNow } from '../../../base/time/civil-time.ts'
import { type Clock, sleep } from '../../../base/time/clock.ts'
import type { NodeId, TenantId } from '../../../domain/ids.ts'
import type { MetaSettings } from '../../../kv/controller/meta-settings.ts'
import { META_LIMITS, type Setting, type SettingChange } from '../../../kv/meta/index.ts'
import {
  DELETIONS_SECTION,
  ERASURE_REQUIRED,
  encodeNotice,
  NOTICES_SECTION,
  noticeName,
} from '../../../kv/meta/tenant-deletions.ts'
import { STATE_SECTION } from '../state-records.ts'
import type { DeletionHistory } from './history.ts'
import { awaitedMembers, type DeletionProgress, encodeProgress, QUEUED } from './progress.ts'
import type { TenantData } from './tenant-data.ts'

export interface DeletionParts {
  meta: MetaSettings
  /** Everything that a tenant can have, in the order of removal. */
  data: readonly TenantData[]
  work: TenantWork
  history: Pick<DeletionHistory, 'add'>
  /** Whether this process leads the meta range. */
  isLeader(): boolean
  /** Whether gossip reports a process as stopped or dead. */
  isDown(member: NodeId): boolean
  clock: Clock
  log: Logger
}

/** The pause after each step of a removal, which leaves the ranges to the other tenants. */
const PAUSE_MS = 5
const RETRY_MS = 1_000
/** Interval at which a round checks whether a process that it waits for is down. */
const DOWN_CHECK_MS = 250
const PROBLEM_CHARS_MAX = 500

/**
 * One attempt to delete a tenant. It owns the deletion while the stored progress has the version that it last wrote, so an
 * attempt that another has replaced takes no further step.
 */
export class Deletion {
  readonly #parts: DeletionParts
  readonly #tenant: TenantId
  #version: number
  #progress = QUEUED

  constructor(parts: DeletionParts, { name, version }: Setting) {
    this.#parts = parts
    this.#tenant = name as TenantId
    this.#version = version
  }

  /** Throws if the attempt has lost the deletion or cannot write the metadata. */
  async run(): Promise<void> {
    await this.#notifyAll('disconnecting')
    await this.#store({ step: 'removing', problem: null }, [
      { ...ERASURE_REQUIRED, value: Buffer.from('true'), expected: null },
    ])
    await this.#removeAll()
    await this.#notifyAll('finishing')
    // A removal can cause writes of its own, such as the presence of an ended session.
    await this.#removeAll()
    this.#checkOwned()
    await this.#parts.history.add(this.#tenant, Math.ceil(civilNow(this.#parts.clock)))
    await this.#store(null, [{ section: STATE_SECTION, name: this.#tenant, value: null, expected: null }])
  }

  /** Returns when every process has acknowledged or is fenced. A new fence needs a new round, so that all know of it. */
  async #notifyAll(step: 'disconnecting' | 'finishing'): Promise<void> {
    const { meta, isDown } = this.#parts
    const awaited = (): NodeId[] => awaitedMembers(meta.state, this.#tenant)
    do {
      // The fences come first, so a process that acknowledges its notice enforces them.
      const members = [...meta.state.members.values()].sort((a, b) => Number(isDown(b.host)) - Number(isDown(a.host)))
      const notices = members.map(({ host }): SettingChange => {
        const value = encodeNotice({ isFenced: isDown(host), isFinal: step === 'finishing' })
        return { section: NOTICES_SECTION, name: noticeName(host, this.#tenant), value, expected: null }
      })
      while (notices.length > 0)
        await this.#store({ step, problem: null }, notices.splice(0, META_LIMITS.changesMax - 1))
      while (awaited().length > 0 && !awaited().some(isDown)) {
        await meta.until(() => awaited().length === 0, DOWN_CHECK_MS)
        this.#checkOwned()
      }
    } while (awaited().length > 0)
  }

  async #removeAll(): Promise<void> {
    for (const data of this.#parts.data) {
      while (!(await this.#removeSome(data)))
        await sleep(this.#parts.clock, this.#progress.problem === null ? PAUSE_MS : RETRY_MS)
    }
  }

  async #removeSome(data: TenantData): Promise<boolean> {
    const [{ work, log }, tenant] = [this.#parts, this.#tenant]
    let isDone = false
    let problem: string | null = null
    this.#checkOwned()
    try {
      isDone = await work.run(tenant, () => data.remove(tenant))
    } catch (error) {
      problem = errorMessage(error).slice(0, PROBLEM_CHARS_MAX)
    }
    if (problem === this.#progress.problem) return isDone
    await this.#store({ ...this.#progress, problem })
    if (problem !== null) log.warn({ tenant, reason: problem }, "Cannot remove a tenant's data yet: retrying")
    return isDone
  }

  /** @param progress null ends the deletion */
  async #store(progress: DeletionProgress | null, others: readonly SettingChange[] = []): Promise<void> {
    this.#checkOwned()
    const value = progress && encodeProgress(progress)
    const change = { section: DELETIONS_SECTION, name: this.#tenant, value, expected: this.#version }
    const version = await this.#parts.meta.commit('the deletion of tenant', [change, ...others], [])
    if (version === null) throw replaced()
    if (progress === null) return
    this.#version = version
    this.#progress = progress
    this.#checkOwned()
  }

  #checkOwned(): void {
    const { meta, isLeader } = this.#parts
    if (!isLeader() || meta.state.setting(DELETIONS_SECTION, this.#tenant)?.version !== this.#version) throw replaced()
  }
}

function replaced(): BrokerError {
  return new BrokerError('CONFLICT', 'The leader of the cluster metadata has changed')
}

/** Counts the API requests and deletion steps that this process is running for each tenant. */
export class TenantWork {
  readonly #counts = new Map<string, number>()

  has(tenant: string): boolean {
    return this.#counts.has(tenant)
  }

  async run<Result>(tenant: string, work: () => Result | Promise<Result>): Promise<Result> {
    this.#counts.set(tenant, (this.#counts.get(tenant) ?? 0) + 1)
    try {
      return await work()
    } finally {
      const left = this.#counts.get(tenant)! - 1
      if (left === 0) this.#counts.delete(tenant)
      else this.#counts.set(tenant, left)
    }
  }
}
