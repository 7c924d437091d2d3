import { BrokerError } from '../../base/errors.ts'
import { type Clock, within } from '../../base/time/clock.ts'
import { type Gate, gateClosed, NOT_FORMED } from '../../cluster/feature-gates.ts'
import {
  GATE_HOLD,
  type MetaObserver,
  type MetaResponse,
  type MetaState,
  type Setting,
  type SettingChange,
  type SettingLimit,
} from '../meta/index.ts'
import type { MetaRanges } from './bootstrap.ts'

export interface MetaAccess {
  meta: Pick<MetaRanges, 'mutate' | 'query'>
  /** This node's copy of the cluster metadata, which may lag behind the leader's. */
  local: Pick<MetaObserver, 'state' | 'watch'> & Partial<Pick<MetaObserver, 'follow'>>
}

/** One range stores all of the cluster metadata, so any key addresses it. */
export const ANY_KEY = new Uint8Array(1)
/** Maximum time in ms to wait for a stored change to reach this node's copy of the cluster metadata. */
export const CATCH_UP_MS_MAX = 2_000

export interface CountLimit extends SettingLimit {
  /** The message of the error for a change that exceeds the limit. */
  refusal: string
}

/** Changes settings atomically, and throws QUOTA_EXCEEDED if that would exceed one of the limits. */
export async function setWithinLimits(
  meta: Pick<MetaRanges, 'mutate'>,
  changes: readonly SettingChange[],
  limits: readonly CountLimit[],
): Promise<MetaResponse> {
  const response = await meta.mutate(ANY_KEY, { type: 'set', changes, ...(limits.length > 0 && { limits }) })
  if (response.type === 'refused' && response.limit !== undefined)
    throw new BrokerError('QUOTA_EXCEEDED', limits[response.limit]!.refusal)
  return response
}

/** Reads and writes settings in the cluster metadata with compare-and-set. */
export class MetaSettings {
  readonly #access: MetaAccess
  readonly #clock: Clock

  constructor(access: MetaAccess, clock: Clock) {
    this.#access = access
    this.#clock = clock
  }

  /** This node's copy of the cluster metadata. */
  get state(): MetaState {
    return this.#access.local.state
  }

  /** Waits briefly until this node's copy has all changes that the leader has committed. Returns false if it still lags. */
  async catchUp(): Promise<boolean> {
    // Every response has the current revision, so any setting will do.
    const { revision } = await this.#access.meta.query(ANY_KEY, { type: 'setting', ...GATE_HOLD })
    await this.until(() => this.state.revision >= revision)
    return this.state.revision >= revision
  }

  /** Reads a setting from the leader of the metadata range. */
  async read(section: string, name: string): Promise<Setting | null> {
    const result = await this.#access.meta.query(ANY_KEY, { type: 'setting', section, name })
    return result.type === 'setting' ? result.setting : null
  }

  /**
   * Writes changes atomically, and waits briefly for them to reach this node's copy. Returns false if a concurrent change
   * caused a version conflict.
   * @param kind what the settings describe, for the error message
   */
  async write(kind: string, changes: readonly SettingChange[], limits: readonly CountLimit[] = []): Promise<boolean> {
    return (await this.commit(kind, changes, limits)) !== null
  }

  /** Like {@link write}, but returns the revision, which is the new version of the settings, or null after a conflict. */
  async commit(kind: string, changes: readonly SettingChange[], limits: readonly CountLimit[]): Promise<number | null> {
    const response = await setWithinLimits(this.#access.meta, changes, limits)
    if (response.type === 'done') {
      await this.until(() => this.state.revision >= response.revision)
      return response.revision
    }
    if (response.reason === 'conflict') return null
    const code = response.reason === 'full' ? 'QUOTA_EXCEEDED' : 'UNAVAILABLE'
    throw new BrokerError(code, `Cannot store ${kind} "${changes[0]!.name}": ${response.detail}`)
  }

  /** Throws UNAVAILABLE unless the cluster has formed. It waits briefly, because that happens just after start-up. */
  async requireFormed(problem: string): Promise<void> {
    await this.until(() => this.state.isFormed)
    if (!this.state.isFormed) throw new BrokerError('UNAVAILABLE', `${problem}: ${NOT_FORMED}`)
  }

  /** Throws UNAVAILABLE if a feature gate is closed. It waits briefly, because a new cluster opens them after start-up. */
  async requireGate(gate: Gate, problem: string): Promise<void> {
    const isOpen = () => this.#access.local.state.isOpen(gate)
    await this.until(isOpen)
    if (!isOpen()) throw gateClosed(gate, problem)
  }

  /** Waits until this node's copy of the metadata meets the condition, for at most `msMax`. */
  async until(condition: () => boolean, msMax = CATCH_UP_MS_MAX): Promise<void> {
    if (condition()) return
    let unwatch = (): void => {}
    const { local } = this.#access
    // `watch` first replays all of the metadata, which can be large.
    const follow = (local.follow ?? local.watch).bind(local)
    const met = new Promise<void>((resolve) => (unwatch = follow(() => condition() && resolve())))
    await within(this.#clock, msMax, met)
    unwatch()
  }
}
