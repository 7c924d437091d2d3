/**
 * The steps that change a stream. Each is idempotent, so any node can finish a change that another began.
 *
 *     create, update   store the record as `starting`; configure the partitions; add the routes, and then remove the
 *                      obsolete ones; store the record as `recording`
 *     delete           replace the record with a tombstone; remove the routes; remove the partitions; remove the tombstone
 *
 * A route's incarnation is the version of the definition, so a late step of an older version never removes a newer route.
 * It can add an obsolete route, which {@link StreamChanges.removeIfStale} removes when a publish matches it.
 */

import { isDeepStrictEqual } from 'node:util'
import { BrokerError } from '../../base/errors.ts'
import { RETRY } from '../../base/scheduling/compare-and-set.ts'
import { type Clock, type Random, randomName } from '../../base/time/clock.ts'
import type { Dist, MatchedStream } from '../../dist/index.ts'
import { streamInbox } from '../../domain/stream-inbox.ts'
import { NO_SIZE_LIMIT } from '../../domain/stream-size-limit.ts'
import { CatalogChanges, ID_LENGTH } from '../../kv/catalog/changes.ts'
import { type MetaAccess, MetaSettings } from '../../kv/controller/meta-settings.ts'
import { type CountQuotas, countQuotaOf } from '../../tenant/count-quotas.ts'
import type { StreamDefinition, StreamStore } from '../contract.ts'
import { invalidStream, STREAM_FILTER_BYTES_MAX } from '../definition.ts'
import type { LocalCopy } from './local-copy.ts'
import { type CatalogRecord, keyOf } from './records.ts'

export interface ChangeParts {
  store: Pick<StreamStore, 'configure' | 'repair' | 'remove'>
  dist: Pick<Dist, 'change'>
  settings?: CountQuotas
  clock: Clock
  random: Random
}

export const ROUTE_OPTIONS = { qos: 2, noLocal: false, retainAsPublished: true, subscriptionId: 0 } as const

export class StreamChanges extends CatalogChanges<CatalogRecord> {
  readonly #parts: ChangeParts
  readonly #copy: LocalCopy

  constructor(parts: ChangeParts, copy: LocalCopy, access: MetaAccess) {
    super(copy, new MetaSettings(access, parts.clock))
    this.#parts = parts
    this.#copy = copy
  }

  /** Builds the record of a new stream, for the `edit` callback of {@link change}. */
  created(definition: StreamDefinition): CatalogRecord {
    const id = randomName(this.#parts.random, ID_LENGTH)
    const createdMs = Math.floor(this.#parts.clock.now())
    return { ...definition, id, version: 1, createdMs, state: 'starting', declaredBy: [], removedFilters: [] }
  }

  apply(first: CatalogRecord): Promise<CatalogRecord | null> {
    let record = first
    return this.retrying(keyOf(first), async () => {
      const { id, version, state, filters } = record
      if (state === 'recording') return record
      // An earlier version may have recorded, so a partition that is absent now must not start at offset 0 again.
      const step = state === 'starting' && version > 1 ? 'repair' : 'configure'
      await this.#parts.store[step](this.#copy.streamOf(record))
      const routed = state === 'starting' ? filters : []
      // Add before removing, so that a topic that matches an old and a new filter is never without a route.
      await this.#changeRoutes('add', record, routed)
      await this.#changeRoutes('remove', record, record.removedFilters)
      const latest = await this.change<CatalogRecord | null>(keyOf(record), (stored) =>
        stored?.id === id && stored.version === version && stored.state === 'starting'
          ? { ...stored, state: 'recording', removedFilters: [] }
          : stored,
      )
      // The steps above may have overtaken those of a concurrent delete or update.
      if (latest?.id !== id) {
        await this.#removeData(record, routed)
        return null
      }
      if (latest.version === version) return latest
      await this.#changeRoutes('remove', record, without(routed, latest.filters))
      record = latest
      return RETRY
    })
  }

  protected quotaFor({ tenant, name, state, partitions }: CatalogRecord): number {
    if (state === 'restoring') return Number.POSITIVE_INFINITY
    const partitionsMax = countQuotaOf(this.#parts.settings, tenant, 'partitionsPerStreamMax')
    if (partitions <= partitionsMax) return countQuotaOf(this.#parts.settings, tenant, 'streamsMax')
    const cause = `the quota partitionsPerStreamMax of tenant "${tenant}" is ${partitionsMax}`
    throw new BrokerError('QUOTA_EXCEEDED', `Cannot create stream "${name}" with ${partitions} partitions: ${cause}`)
  }

  protected override withCurrentDefaults(record: CatalogRecord): CatalogRecord {
    return redefined(record, { ...record, retentionBytes: NO_SIZE_LIMIT })
  }

  protected deleteData(tombstone: CatalogRecord): Promise<void> {
    return this.#removeData(tombstone, [...tombstone.filters, ...tombstone.removedFilters])
  }

  /** Removes matched routes that the metadata's leader does not list, and the partitions if the stream is deleted. */
  async removeIfStale(matched: MatchedStream): Promise<void> {
    const record = await this.read(keyOf(matched))
    if (record?.id !== matched.id) await this.#removeData(matched, matched.filters)
    else if (record.state === 'recording')
      await this.#changeRoutes('remove', record, without(matched.filters, record.filters))
  }

  async #removeData(stream: RouteOwner, filters: readonly string[]): Promise<void> {
    const { tenant, id, partitions } = stream
    await this.#changeRoutes('remove', stream, filters)
    await this.#parts.store.remove({ tenant, id, partitions })
  }

  #changeRoutes(op: 'add' | 'remove', stream: RouteOwner, filters: readonly string[]): Promise<unknown> {
    const { tenant, version: incarnation } = stream
    const receiver = { kind: 'inbox', inbox: streamInbox(stream), options: ROUTE_OPTIONS } as const
    return Promise.all(filters.map((filter) => this.#parts.dist.change({ op, tenant, filter, receiver, incarnation })))
  }
}

type RouteOwner = Pick<CatalogRecord, 'tenant' | 'name' | 'id' | 'partitions' | 'version'>

/** Returns a record with a new definition, or the same record if nothing changes. Throws if `partitions` differs. */
export function redefined(record: CatalogRecord, definition: StreamDefinition): CatalogRecord {
  if (record.partitions !== definition.partitions) {
    const problem = `cannot be changed from ${record.partitions} to ${definition.partitions}; create a stream with another name`
    throw invalidStream([{ key: 'partitions', problem }])
  }
  if (isDeepStrictEqual(record, { ...record, ...definition })) return record
  const next = { ...record, ...definition, version: record.version + 1 }
  if (record.state === 'restoring') return next
  const removedFilters = without([...record.filters, ...record.removedFilters], definition.filters)
  // Unfinished updates must not grow the record without bound. A forgotten route is removed when a publish matches it.
  while (Buffer.byteLength(JSON.stringify(removedFilters)) > 2 * STREAM_FILTER_BYTES_MAX) removedFilters.pop()
  return { ...next, state: 'starting', removedFilters }
}

function without(filters: readonly string[], others: readonly string[]): string[] {
  return filters.filter((filter) => !others.includes(filter))
}
