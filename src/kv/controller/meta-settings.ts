import { type Clock, within } from '../../base/clock.ts'
import { BrokerError } from '../../base/errors.ts'
import type { MetaObserver, Setting, SettingChange } from '../meta/index.ts'
import type { MetaRanges } from './bootstrap.ts'

export interface MetaAccess {
  meta: Pick<MetaRanges, 'mutate' | 'query'>
  /** This node's copy of the cluster metadata, which may lag behind the leader's. */
  local: Pick<MetaObserver, 'state' | 'watch'>
}

/** One range stores all of the cluster metadata, so any key addresses it. */
const ANY_KEY = new Uint8Array(1)
/** Maximum time in ms to wait for a stored change to reach this node's copy of the cluster metadata. */
const CATCH_UP_MS_MAX = 2_000

/** Reads and writes settings in the cluster metadata with compare-and-set. */
export class MetaSettings {
  readonly #access: MetaAccess
  readonly #clock: Clock

  constructor(access: MetaAccess, clock: Clock) {
    this.#access = access
    this.#clock = clock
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
  async write(kind: string, changes: readonly SettingChange[]): Promise<boolean> {
    const response = await this.#access.meta.mutate(ANY_KEY, { type: 'set', changes })
    if (response.type === 'done') {
      await this.#until(() => this.#access.local.state.revision >= response.revision)
      return true
    }
    if (response.reason === 'conflict') return false
    const code = response.reason === 'full' ? 'QUOTA_EXCEEDED' : 'UNAVAILABLE'
    throw new BrokerError(code, `Cannot store ${kind} "${changes[0]!.name}": ${response.detail}`)
  }

  /** Throws UNAVAILABLE if a feature gate is closed. It waits briefly, because a new cluster opens them after start-up. */
  async requireGate(gate: string, problem: string): Promise<void> {
    const isOpen = () => this.#access.local.state.isOpen(gate)
    await this.#until(isOpen)
    if (isOpen()) return
    throw new BrokerError(
      'UNAVAILABLE',
      `${problem}: the feature gate "${gate}" opens once the cluster has formed and every node supports it, unless the gates are held (see \`flockmq gates\`)`,
    )
  }

  /** Waits until this node's copy of the metadata meets the condition, for at most {@link CATCH_UP_MS_MAX}. */
  async #until(condition: () => boolean): Promise<void> {
    if (condition()) return
    let unwatch = (): void => {}
    const met = new Promise<void>((resolve) => (unwatch = this.#access.local.watch(() => condition() && resolve())))
    await within(this.#clock, CATCH_UP_MS_MAX, met)
    unwatch()
  }
}
