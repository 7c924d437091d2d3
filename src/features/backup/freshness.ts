/**
 * Stores when the cluster was last backed up. Only the client knows whether a backup reached its disk, so the client
 * reports it. The times are settings in the cluster metadata, which a backup does not include.
 */

import { BrokerError } from '../../base/errors.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import { asCivil, civilNow, formatCivil } from '../../base/time/civil-time.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { MetaSettings } from '../../kv/controller/meta-settings.ts'
import type { Setting } from '../../kv/meta/index.ts'
import type { BackupStatus } from '../../rpc/generated/node.ts'

/** The section has the settings `attempt` and `success`. Each is a civil time in Unix ms, as decimal text. */
const SECTION = 'backup-times'
const WRITES_MAX = 5

type BackupEvent = 'attempt' | 'success'

export class BackupFreshness implements MetricSource {
  readonly #meta: MetaSettings
  readonly #clock: Clock

  constructor(meta: MetaSettings, clock: Clock) {
    this.#meta = meta
    this.#clock = clock
  }

  /** Records that a scheduled backup is starting, so that an alert can detect a schedule that has never succeeded. */
  recordAttempt(): Promise<void> {
    return this.#record('attempt', 0)
  }

  /**
   * Records a verified backup of the whole cluster, unless a later one is recorded.
   * @param ageMs the time since the backup began. Unlike a timestamp, it does not depend on the offset of the client's clock.
   */
  async recordSuccess(cluster: string, ageMs: number): Promise<void> {
    const own = this.#meta.state.cluster?.id
    if (own !== undefined && own !== cluster) {
      throw new BrokerError('CONFLICT', `The backup is of the cluster ${cluster}, but this is the cluster ${own}`)
    }
    await this.#record('success', ageMs)
  }

  status(): BackupStatus {
    const [lastSuccess = null, lastAttempt = null] = (['success', 'attempt'] as const).map((event) => {
      const timeMs = this.#timeOf(event)
      return timeMs === null ? null : formatCivil(asCivil(timeMs))
    })
    return { lastSuccess, lastAttempt }
  }

  collect(sink: MetricSink): void {
    const successMs = this.#timeOf('success')
    if (successMs !== null) {
      sink.gauge(
        'flockmq_backup_last_success_timestamp_seconds',
        'Unix time at which the last verified backup of the whole cluster began. Absent until there is one.',
        successMs / 1_000,
      )
    }
    const attemptMs = this.#timeOf('attempt')
    if (attemptMs !== null) {
      sink.gauge(
        'flockmq_backup_last_attempt_timestamp_seconds',
        'Unix time at which `flockmq backup --keep` last began to back up the whole cluster. Absent until it has.',
        attemptMs / 1_000,
      )
    }
  }

  #timeOf(event: BackupEvent): number | null {
    return timeIn(this.#meta.state.setting(SECTION, event))
  }

  async #record(name: BackupEvent, ageMs: number): Promise<void> {
    const timeMs = Math.max(0, Math.round(civilNow(this.#clock) - ageMs))
    const value = Buffer.from(String(timeMs))
    for (let writes = 0; writes < WRITES_MAX; writes++) {
      const stored = await this.#meta.read(SECTION, name)
      const storedMs = timeIn(stored)
      // A time in the future comes from a wrong clock. It is replaced, because it would hide failing backups.
      if (storedMs !== null && storedMs >= timeMs && storedMs <= civilNow(this.#clock)) return
      if (await this.#meta.write('backup time', [{ section: SECTION, name, value, expected: stored?.version ?? 0 }]))
        return
    }
    throw new BrokerError('UNAVAILABLE', 'Other backups are being recorded at the same time: retry')
  }
}

/** Returns null if the setting is absent or damaged. */
function timeIn(setting: Setting | null): number | null {
  const text = setting === null ? '' : Buffer.from(setting.value).toString()
  return /^\d{1,15}$/.test(text) ? Number(text) : null
}
