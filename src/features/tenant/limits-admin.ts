import type { Static } from '@sinclair/typebox'
import { BrokerError, invalidArgument } from '../../base/errors.ts'
import { quoted } from '../../base/options/option-mapping.ts'
import { parseOption } from '../../base/options/option-value.ts'
import {
  CLUSTER_LIMIT_NAMES,
  CLUSTER_LIMITS,
  type ClusterLimitName,
  clusterLimitOf,
  encodeLimit,
  LIMITS_SECTION,
} from '../../kv/catalog/cluster-limits.ts'
import type { MetaSettings } from '../../kv/controller/meta-settings.ts'
import type { LIMITS } from './schemas.ts'

export type LimitList = Static<typeof LIMITS>

/** The section of the cluster metadata that each limit bounds. */
type Sections = Readonly<Record<ClusterLimitName, string>>

/** Shows and changes the limits on the definitions of all tenants together. */
export class LimitsAdmin {
  readonly #meta: MetaSettings
  readonly #sections: Sections

  constructor(meta: MetaSettings, sections: Sections) {
    this.#meta = meta
    this.#sections = sections
  }

  list(): LimitList {
    const limits = CLUSTER_LIMIT_NAMES.map((name) => ({
      name,
      used: this.#used(name),
      limit: clusterLimitOf(this.#meta.state, name),
      default: CLUSTER_LIMITS[name].default,
      max: CLUSTER_LIMITS[name].max,
    }))
    return { limits }
  }

  /** Changes several limits atomically. Null restores a default. */
  async change(given: Readonly<Record<string, unknown>>): Promise<LimitList> {
    const parsed = Object.entries(given).map(([name, raw]) => parseLimit(name, raw))
    await this.#meta.catchUp()
    const changes = parsed.map(({ name, value }) => {
      const used = this.#used(name)
      // A backup of a cluster that is above its own limit could not be restored.
      if ((value ?? CLUSTER_LIMITS[name].default) < used)
        throw new BrokerError('CONFLICT', `Cannot lower "${name}" below the ${used} in use: delete some first`)
      return { section: LIMITS_SECTION, name, value: value === null ? null : encodeLimit(value), expected: null }
    })
    await this.#meta.write('limit', changes)
    return this.list()
  }

  #used(name: ClusterLimitName): number {
    const section = this.#meta.state.settings.get(this.#sections[name])
    if (CLUSTER_LIMITS[name].unit === 'count') return section?.size ?? 0
    return [...(section?.values() ?? [])].reduce((sum, { value }) => sum + value.length, 0)
  }
}

function parseLimit(given: string, raw: unknown): { name: ClusterLimitName; value: number | null } {
  const name = CLUSTER_LIMIT_NAMES.find((each) => each === given)
  if (name === undefined)
    throw invalidArgument(`Unknown limit ${quoted(given)}: expected one of ${CLUSTER_LIMIT_NAMES.join(', ')}`)
  if (raw === null) return { name, value: null }
  const parsed = parseOption(CLUSTER_LIMITS[name], raw)
  if (!parsed.ok) {
    const cause = parsed.cause === null ? '' : ` (${parsed.cause})`
    throw invalidArgument(`Limit "${name}" must be ${parsed.allowed}, not ${quoted(String(raw))}${cause}`)
  }
  return { name, value: Number(parsed.value) }
}
