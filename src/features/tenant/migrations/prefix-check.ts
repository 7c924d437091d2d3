import { BrokerError } from '../../../base/errors.ts'
import type { Logger } from '../../../base/logging.ts'
import { BackgroundTask } from '../../../base/scheduling/background-task.ts'
import { compareAndSet, RETRY } from '../../../base/scheduling/compare-and-set.ts'
import { RetriedTasks, type WantedTask } from '../../../base/scheduling/retried-tasks.ts'
import type { Clock } from '../../../base/time/clock.ts'
import type { DistService } from '../../../dist/index.ts'
import type { TenantId } from '../../../domain/ids.ts'
import { type MetaAccess, MetaSettings } from '../../../kv/controller/meta-settings.ts'
import { isKeptClosed } from '../../../kv/meta/index.ts'
import type { TenantSettings } from '../../../plugin/index.ts'
import type { RetainExporter } from '../../../retain/index.ts'
import {
  finishCheck,
  isOpening,
  ordinaryPrefixes,
  PREFIX_GATES,
  recordChecks,
  unrecordedChecks,
} from '../../../runtime/migrations/gate-checks.ts'
import { decodeSettings, encodeSettings, recordOf } from '../../../runtime/settings/tenant-records.ts'
import {
  DEFAULT_PREFIXES,
  type DefaultPrefix,
  PREFIX_LEVELS,
  SETTING_SOURCES,
  type SettingsSource,
} from '../../../tenant/index.ts'

export interface PrefixCheckParts extends MetaAccess {
  dist: Pick<DistService, 'tenantsUnder'>
  retain: Pick<RetainExporter, 'tenantsUnder'>
  settings: Pick<SettingsSource, 'layers'>
  clock: Clock
  log: Logger
}

const RECONCILE_MS = 250
/** Maximum compare-and-set attempts when a tenant's settings are changed concurrently. */
const TRIES_MAX = 5

/**
 * When the gate of `$delayed/` or `$stream/` opens, turns the feature off for the tenants that have subscriptions or retained
 * messages there, and only then lets it take effect. Every node that has all routes runs the check, and repeating it is safe.
 */
export class PrefixCheck {
  readonly #parts: PrefixCheckParts
  readonly #meta: MetaSettings
  readonly #checks: BackgroundTask
  readonly #tasks: RetriedTasks
  #unwatch: (() => void) | null = null

  constructor(parts: PrefixCheckParts) {
    const { clock, log } = parts
    this.#parts = parts
    this.#meta = new MetaSettings(parts, clock)
    this.#checks = new BackgroundTask(clock, () => this.#reconcile())
    this.#tasks = new RetriedTasks({
      clock,
      blocked: () => null,
      warn: (task, reason) => log.warn({ task, reason }, 'Cannot check which tenants use a topic prefix yet: retrying'),
      owner: this.#checks,
    })
  }

  start(): void {
    this.#unwatch = this.#parts.local.watch(() => {
      if (this.#wanted().size > 0) this.#checks.hurry()
    })
  }

  stop(): void {
    this.#unwatch?.()
    this.#checks.stop()
  }

  /** If the start of node `self` opens a gate, waits until the feature has taken effect, for at most `msMax`. */
  settled(self: string, msMax: number): Promise<void> {
    const isSettled = () => {
      const { state } = this.#meta
      return ordinaryPrefixes(state).every((name) => isKeptClosed(state, PREFIX_GATES[name], self))
    }
    return this.#meta.until(isSettled, msMax)
  }

  #wanted(): Map<string, WantedTask> {
    const { state } = this.#meta
    const wanted = new Map<string, WantedTask>()
    if (unrecordedChecks(state).length > 0) wanted.set('record', { delayMs: 0, run: () => recordChecks(this.#meta) })
    for (const name of DEFAULT_PREFIXES) {
      if (isOpening(state, PREFIX_GATES[name])) wanted.set(name, { delayMs: 0, run: () => this.#check(name) })
    }
    return wanted
  }

  #reconcile(): number | null {
    const wanted = this.#wanted()
    this.#tasks.reconcile(wanted)
    return wanted.size > 0 ? RECONCILE_MS : null
  }

  async #check(setting: DefaultPrefix): Promise<void> {
    const { dist, retain, settings, log } = this.#parts
    const gate = PREFIX_GATES[setting]
    const level = PREFIX_LEVELS[setting]
    const checked = new Set<TenantId>()
    // The prefix stays ordinary during the check, so more tenants may begin to use it. Search until none is new.
    for (;;) {
      const found = [...(await retain.tenantsUnder(level)), ...(await dist.tenantsUnder(level))]
      const tenants = new Set(found.filter((tenant) => !checked.has(tenant)))
      if (tenants.size === 0) return await finishCheck(this.#meta, gate)
      await this.#meta.catchUp()
      for (const tenant of tenants) {
        if (!isOpening(this.#meta.state, gate)) return
        const fields = { tenant, setting, prefix: `${level}/` }
        if (await storeUnlessExplicit(this.#meta, settings, tenant, setting, false)) {
          log.warn(
            fields,
            'Turned a feature off for a tenant that has subscriptions or retained messages under its prefix',
          )
        } else if (explicitValue(settings, tenant, setting) === true) {
          log.warn(fields, 'A tenant has subscriptions or retained messages under a prefix that its setting reserves')
        }
        checked.add(tenant)
      }
    }
  }
}

/** Returns the value that the configuration, the API or a plugin gives a setting, or undefined if the default applies. */
export function explicitValue<Name extends keyof TenantSettings>(
  settings: Pick<SettingsSource, 'layers'>,
  tenant: TenantId,
  setting: Name,
): TenantSettings[Name] | undefined {
  const layers = settings.layers(tenant)
  const source = SETTING_SOURCES.findLast((each) => each !== 'default' && layers[each]?.[setting] !== undefined)
  return source && layers[source]![setting]
}

/** Stores a tenant's setting, unless it has an explicit value. Returns true if this call stored it. */
export async function storeUnlessExplicit<Name extends keyof TenantSettings>(
  meta: MetaSettings,
  settings: Pick<SettingsSource, 'layers'>,
  tenant: TenantId,
  setting: Name,
  given: TenantSettings[Name],
): Promise<boolean> {
  const { section, name } = recordOf(tenant)
  const contended = () =>
    new BrokerError('UNAVAILABLE', `Cannot set "${setting}" for tenant "${tenant}": too many concurrent changes`)
  return compareAndSet(TRIES_MAX, contended, async () => {
    if (explicitValue(settings, tenant, setting) !== undefined) return false
    const record = meta.state.setting(section, name)
    const value = encodeSettings({ ...decodeSettings(record).settings, [setting]: given })
    if (await meta.write('the settings of tenant', [{ section, name, value, expected: record?.version ?? 0 }]))
      return true
    await meta.catchUp()
    return RETRY
  })
}
