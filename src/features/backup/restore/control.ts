import { createHash } from 'node:crypto'
import type { Static } from '@sinclair/typebox'
import { BrokerError } from '../../../base/errors.ts'
import type { Logger } from '../../../base/logging.ts'
import { compareAndSet, RETRY } from '../../../base/scheduling/compare-and-set.ts'
import { civilNow } from '../../../base/time/civil-time.ts'
import type { Clock } from '../../../base/time/clock.ts'
import { isTenantName } from '../../../domain/ids.ts'
import type { CountLimit, MetaSettings } from '../../../kv/controller/meta-settings.ts'
import type { SettingChange } from '../../../kv/meta/index.ts'
import type { Barriers } from '../../../mqtt/index.ts'
import type { RESTORE_STATE } from '../schemas.ts'
import {
  ALL_DONE,
  DONE_SECTION,
  decodeRestore,
  encodeRestore,
  hasLapsed,
  RESTORE_LEASE_MS,
  RESTORES_SECTION,
  type RestoreRecord,
  TENANT_DONE,
} from './state.ts'

export const RESTORE_PHASES = ['checking', 'writing', 'abandoned', 'finished'] as const
export type RestorePhase = (typeof RESTORE_PHASES)[number]

export interface RestoreControlParts {
  meta: MetaSettings
  barriers: Pick<Barriers, 'health'>
  /** Waits until every process has this revision of the metadata. Returns the names of the nodes that did not confirm it. */
  awaitRevision(revision: number): Promise<string[]>
  clock: Clock
  log: Logger
}

export type RestoreState = Static<typeof RESTORE_STATE>

export const RESTORE_TENANTS_MAX = 1_000
const RESTORES_MAX = 32
/** Maximum attempts to change a record that the concurrent batches of its restore change too. */
const ATTEMPTS_MAX = 8
const DONE_TENANTS_MAX = 10_000
const LIMITS: readonly CountLimit[] = [
  {
    section: RESTORES_SECTION,
    prefix: '',
    countMax: RESTORES_MAX,
    refusal: `Cannot begin a restore: ${RESTORES_MAX} are unfinished; finish them, or run \`flockmq restore --cancel\``,
  },
]

/** Records how far each restore is, which decides whose clients and publishes the nodes refuse. Every step may be repeated. */
export class RestoreControl {
  readonly #parts: RestoreControlParts

  constructor(parts: RestoreControlParts) {
    this.#parts = parts
  }

  /** @param tenants null for all. With `finished`, these no longer wait for `node.awaitRestore`. */
  async advance(id: string, phase: RestorePhase, tenants: readonly string[] | null): Promise<RestoreState> {
    const { clock } = this.#parts
    const backup = nameOf(id)
    const invalid = tenants?.find((each) => !isTenantName(each))
    if (invalid !== undefined)
      throw new BrokerError('INVALID_ARGUMENT', `"${invalid.slice(0, 80)}" is not a tenant name`)
    return await this.#change({ backup, phase }, async () => {
      const { record, set } = await this.#read(backup)
      const removal = record === null ? [] : [set(null)]
      const before = record !== null && !hasLapsed(record, clock.now()) ? record : null
      // An earlier run has written a part of this backup, so only its end or a cancellation lifts the barrier.
      const hasWritten = before?.phase === 'writing' && before.untilMs === undefined
      // That run may have selected other tenants of the backup, which are still half restored.
      const others =
        hasWritten && tenants?.length ? (before.tenants?.filter((each) => !tenants.includes(each)) ?? []) : []
      if (phase === 'finished')
        return [...(others.length > 0 ? [set({ ...before!, tenants: others })] : removal), ...this.#done(tenants)]
      if (before?.phase === 'writing' && phase !== 'writing')
        return hasWritten || phase === 'abandoned' ? [] : [set({ ...before, untilMs: this.#leaseEnd() })]
      if (phase === 'abandoned') return removal
      const sinceMs = before?.sinceMs ?? Math.floor(civilNow(clock))
      const change = set({
        phase,
        tenants: tenants && [...others, ...tenants],
        sinceMs,
        untilMs: hasWritten ? undefined : this.#leaseEnd(),
      })
      return record === null ? [...this.#makeRoom(), change] : [change]
    })
  }

  /**
   * Must precede each batch. One that writes makes the restore's barrier permanent, even if its lease has just lapsed.
   * Any other renews the lease.
   */
  async beforeBatch(id: string, writes: boolean): Promise<void> {
    const { clock } = this.#parts
    const backup = nameOf(id)
    const changesOf = async () => {
      const { record, set } = await this.#read(backup)
      if (record?.untilMs === undefined) return []
      if (writes && record.phase === 'writing') return [set({ ...record, untilMs: undefined })]
      const leftMs = record.untilMs - clock.now()
      return leftMs > 0 && leftMs < 0.8 * RESTORE_LEASE_MS ? [set({ ...record, untilMs: this.#leaseEnd() })] : []
    }
    const revision = await this.#commit(changesOf)
    if (writes && revision !== null) await this.#parts.awaitRevision(revision)
  }

  /** Gives up every unfinished restore, and the wait for one. What has been restored stays. */
  cancel(): Promise<RestoreState> {
    const { meta } = this.#parts
    return this.#change({ phase: 'cancelled' }, async () => {
      if (!(await meta.catchUp()))
        throw new BrokerError('UNAVAILABLE', "Cannot cancel restores: this node's copy of the metadata is behind")
      const names = [...(meta.state.settings.get(RESTORES_SECTION)?.keys() ?? [])]
      const removals = names.map((name) => ({ section: RESTORES_SECTION, name, value: null, expected: null }))
      return [...removals, ...this.#done(null)]
    })
  }

  async #read(name: string) {
    const stored = await this.#parts.meta.read(RESTORES_SECTION, name)
    const set = (record: RestoreRecord | null): SettingChange => ({
      section: RESTORES_SECTION,
      name,
      value: record && encodeRestore(record),
      expected: stored?.version ?? 0,
    })
    return { record: stored && decodeRestore(stored.value), set }
  }

  #leaseEnd(): number {
    return Math.floor(this.#parts.clock.now()) + RESTORE_LEASE_MS
  }

  /** Lapsed records stay until their room is needed, because their command may only be stalled. */
  #makeRoom(): SettingChange[] {
    const { meta, clock } = this.#parts
    const stored = [...(meta.state.settings.get(RESTORES_SECTION)?.values() ?? [])]
    if (stored.length < RESTORES_MAX) return []
    return stored
      .filter(({ value }) => hasLapsed(decodeRestore(value), clock.now()))
      .map(({ name, version }) => ({ section: RESTORES_SECTION, name, value: null, expected: version }))
  }

  #done(tenants: readonly string[] | null): SettingChange[] {
    const done = this.#parts.meta.state.settings.get(DONE_SECTION)
    if (done?.has(ALL_DONE)) return []
    const names = tenants === null ? [ALL_DONE] : [...new Set(tenants)].map((tenant) => TENANT_DONE + tenant)
    // Beyond the limit, further tenants keep waiting until the wait is cancelled.
    const kept = tenants === null ? names : names.slice(0, Math.max(0, DONE_TENANTS_MAX - (done?.size ?? 0)))
    return kept.map((name) => ({ section: DONE_SECTION, name, value: new Uint8Array(0), expected: null }))
  }

  async #change(fields: object, changesOf: () => Promise<SettingChange[]>): Promise<RestoreState> {
    const { meta, barriers, awaitRevision, log } = this.#parts
    const refusals = () => barriers.health().flatMap(({ part, message }) => (part === 'restore' ? message : []))
    await meta.requireFormed('Cannot restore yet')
    const revision = await this.#commit(changesOf)
    if (revision !== null) log.info(fields, 'Restore changed its phase')
    return { isEnabled: true, unreachable: await awaitRevision(revision ?? meta.state.revision), refusals: refusals() }
  }

  /** Returns the new revision of the metadata, or null if there is nothing to change. */
  #commit(changesOf: () => Promise<SettingChange[]>): Promise<number | null> {
    const contended = () => new BrokerError('UNAVAILABLE', 'Another request is changing this restore: retry')
    return compareAndSet(ATTEMPTS_MAX, contended, async () => {
      const changes = await changesOf()
      if (changes.length === 0) return null
      return (await this.#parts.meta.commit('restore', changes, LIMITS)) ?? RETRY
    })
  }
}

/** The id comes from a file. It names a setting and is shown to operators, so an unusual one is replaced. */
function nameOf(id: string): string {
  return /^[\w-]{1,64}$/.test(id) ? id : createHash('sha256').update(id).digest('hex')
}
