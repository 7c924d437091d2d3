import { BackgroundTask } from '../base/scheduling/background-task.ts'
import { isPromise } from '../base/scheduling/is-promise.ts'
import type { Clock } from '../base/time/clock.ts'
import { STATEFUL_ROLES } from '../cluster/roles.ts'
import { filterStart } from '../dist/index.ts'
import { DEFAULT_TENANT, type InboxId, isTenantName, type TenantId } from '../domain/ids.ts'
import { isShared, isValidTopicFilter, isValidTopicName } from '../domain/topic.ts'
import { inboxStart } from '../inbox/index.ts'
import { SPLIT_KEYS_BYTES_MAX, SPLIT_KEYS_MAX } from '../kv/controller/split-points.ts'
import { LAZY_KEY_SPACE_NAMES } from '../kv/key-spaces.ts'
import { CUT_BYTES_MAX } from '../kv/range/boundary.ts'
import type { SplitPointsPlugin, SplitService } from '../plugin/contract.ts'
import type { PluginGuard } from '../plugin/guard.ts'
import { topicKey } from '../retain/index.ts'
import type { RangeNode } from './range-node.ts'

export interface GuardedSplitPoints {
  plugin: SplitPointsPlugin
  guard: PluginGuard
}

interface Layout {
  /** The field of a split point that divides a tenant's data. */
  field: string
  accepts(value: string): boolean
  keyOf(tenant: TenantId, value: string): Uint8Array
}

/** A key space that is not listed here can be split only between tenants. */
const LAYOUTS: Partial<Record<SplitService, Layout>> = {
  dist: { field: 'filter', accepts: (filter) => isValidTopicFilter(filter) && !isShared(filter), keyOf: filterStart },
  inbox: {
    field: 'clientId',
    accepts: (id) => id !== '' && !id.includes('\0'),
    keyOf: (tenant, id) => inboxStart(tenant, id as InboxId),
  },
  retain: { field: 'topic', accepts: isValidTopicName, keyOf: topicKey },
}

const KEY_SPACES: readonly SplitService[] = [...STATEFUL_ROLES, ...LAZY_KEY_SPACE_NAMES]
const REFRESH_MS = 60_000
const CALLER = { tenant: DEFAULT_TENANT, clientId: '' }

/**
 * Polls the plugin for each key space's split points, and passes them to the balancers. After a failure, the previous
 * points stay. Returns a function that stops polling.
 */
export function followSplitPoints(
  { plugin, guard }: GuardedSplitPoints,
  ranges: Pick<RangeNode, 'splitPoints' | 'splitKeyNear'>,
  clock: Clock,
): () => void {
  const refresh = async (keySpace: SplitService): Promise<void> => {
    const invoke = () => {
      const points = plugin.splitPoints(keySpace)
      const convert = (result: unknown) => splitKeysOf(keySpace, result)
      return isPromise(points) ? Promise.resolve(points).then(convert) : convert(points)
    }
    const keys = await guard.call<Uint8Array[] | null>(
      'splitPoints',
      CALLER,
      invoke,
      () => true,
      () => null,
    )
    if (keys === null || polls.isStopped) return
    const aligned = keys.flatMap((key) => ranges.splitKeyNear(keySpace, key) ?? [])
    ranges.splitPoints.publish(keySpace, { keys: aligned, pending: false })
  }
  const polls = new BackgroundTask(clock, async () => {
    await Promise.all(KEY_SPACES.map(refresh))
    return REFRESH_MS
  })
  for (const keySpace of KEY_SPACES) ranges.splitPoints.publish(keySpace, { keys: [], pending: true })
  polls.run()
  return () => polls.stop()
}

/** Converts a plugin's result to storage keys. Throws a TypeError that names the first invalid point. */
export function splitKeysOf(keySpace: SplitService, points: unknown): Uint8Array[] {
  const invalid = (problem: string) => new TypeError(`Invalid split points for "${keySpace}": ${problem}`)
  if (points === null || points === undefined) return []
  if (!Array.isArray(points)) throw invalid('expected an array or null')
  if (points.length > SPLIT_KEYS_MAX) throw invalid(`${points.length} points exceed the limit of ${SPLIT_KEYS_MAX}`)
  const keys = Array.from(points, (point, at) => {
    const key = keyOf(LAYOUTS[keySpace], point)
    if (typeof key === 'string') throw invalid(`the point at index ${at} ${key}`)
    return key
  })
  const bytes = keys.reduce((sum, key) => sum + key.length, 0)
  if (bytes > SPLIT_KEYS_BYTES_MAX) throw invalid(`${bytes} bytes exceed the limit of ${SPLIT_KEYS_BYTES_MAX}`)
  return keys
}

/** Returns the point's key, or what is wrong with the point. */
function keyOf(layout: Layout | undefined, point: unknown): Uint8Array | string {
  if (typeof point !== 'object' || point === null) return 'is not an object'
  const { tenant, ...rest } = point as Record<string, unknown>
  if (typeof tenant !== 'string' || !isTenantName(tenant)) return 'has no valid "tenant"'
  const other = Object.keys(rest).find((name) => name !== layout?.field && rest[name] !== undefined)
  if (other !== undefined) return `has "${other}", but may have only "tenant"${layout ? ` and "${layout.field}"` : ''}`
  const value = layout && rest[layout.field]
  // The keys of every key space start with the tenant's name.
  if (layout === undefined || value === undefined) return Buffer.from(tenant)
  if (typeof value !== 'string' || !layout.accepts(value)) return `has an invalid "${layout.field}"`
  const key = layout.keyOf(tenant as TenantId, value)
  return key.length <= CUT_BYTES_MAX ? key : `is longer than ${CUT_BYTES_MAX} bytes`
}
