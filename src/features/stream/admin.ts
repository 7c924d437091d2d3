import { type DefinitionPage, pageOfDefinitions } from '../../api/paging.ts'
import type { Output } from '../../api/schema.ts'
import { BrokerError } from '../../base/errors.ts'
import { formatEventTime } from '../../base/time/civil-time.ts'
import { type Clock, within } from '../../base/time/clock.ts'
import type { NodeNames } from '../../cluster/node-names.ts'
import type { TenantId } from '../../domain/ids.ts'
import {
  offsetsBetween,
  type PartitionStatus,
  parseStreamDefinition,
  type Stream,
  type StreamDefinition,
  type StreamNode,
} from '../../stream/index.ts'
import { quote } from '../messages/dto.ts'
import { filterWarnings, withWarnings } from '../typing-warnings.ts'
import type { STREAM, STREAM_DETAIL, STREAMS, UPDATED } from './schemas.ts'

/** The number of streams whose partitions a listing reads concurrently. */
const LIST_BATCH = 16
/** How long a request may wait for the status of partitions. Streams that take longer are shown without it. */
const STATUS_MS_MAX = 5_000

export interface StreamName {
  tenant: TenantId
  name: string
}

type Changes = Partial<Pick<StreamDefinition, 'filters' | 'retentionMs' | 'retentionBytes' | 'partitions'>>

export type StreamView = Output<typeof STREAM>

type Contents = Pick<
  Output<typeof STREAM_DETAIL>['partitionStatus'][number],
  'messages' | 'bytes' | 'oldestAt' | 'newestAt'
>

export interface StreamAdminParts {
  streams: Pick<StreamNode, 'catalog' | 'store' | 'readers'>
  names: Pick<NodeNames, 'of' | 'replaceIds'>
  clock: Clock
}

/** The HTTP API's operations on stream definitions. */
export class StreamAdmin {
  readonly #parts: StreamAdminParts

  constructor(parts: StreamAdminParts) {
    this.#parts = parts
  }

  /** Throws NOT_FOUND if there is no such stream. */
  async find({ tenant, name }: StreamName): Promise<Stream> {
    const stream = await this.#parts.streams.catalog.find(tenant, name)
    if (stream === null) throw notFound({ tenant, name })
    return stream
  }

  /** Lists one tenant's streams, or all if `tenant` is null. */
  async list(
    tenant: TenantId | null,
    page: DefinitionPage,
    checkpoint: () => Promise<void>,
  ): Promise<Output<typeof STREAMS>> {
    const { clock } = this.#parts
    const { catalog } = this.#parts.streams
    const { entries, next } = pageOfDefinitions(page, (countMax, after) => catalog.list(tenant, countMax, after))
    const deadlineMs = clock.monotonic() + STATUS_MS_MAX
    const describe = async (stream: Stream) =>
      this.#view(stream, await this.#status(stream, deadlineMs - clock.monotonic()))
    const streams: StreamView[] = []
    for (let i = 0; i < entries.length; i += LIST_BATCH) {
      streams.push(...(await Promise.all(entries.slice(i, i + LIST_BATCH).map(describe))))
      await checkpoint()
    }
    return { streams, next }
  }

  async show(target: StreamName): Promise<Output<typeof STREAM_DETAIL>> {
    const stream = await this.find(target)
    const status = await this.#status(stream)
    const partitionStatus = (typeof status === 'string' ? [] : status).map((each, partition) => {
      const leader = this.#parts.streams.store.leader(stream, partition)
      return {
        partition,
        firstOffset: each.firstOffset,
        nextOffset: each.nextOffset,
        ...this.#contents([each]),
        leader: leader === '' ? null : this.#parts.names.of(leader),
      }
    })
    return { ...this.#view(stream, status), partitionStatus }
  }

  async create({ tenant, name, ...options }: StreamName & Changes): Promise<StreamView> {
    const stream = await this.#parts.streams.catalog.create(parseStreamDefinition(tenant, name, options))
    return this.#view(stream, await this.#status(stream))
  }

  /** Changes the given fields. `expiring` estimates what the new retention deletes beyond the old one. */
  async update(
    target: StreamName,
    { version, ...changes }: Changes & { version?: number },
    dryRun: boolean,
  ): Promise<Output<typeof UPDATED>> {
    const old = await this.find(target)
    const definition = parseStreamDefinition(old.tenant, old.name, changes, old)
    const expiring = await this.#expiring(old, definition)
    const { tenant, name } = old
    const stream = dryRun
      ? { ...old, ...definition }
      : await this.#parts.streams.catalog.update({ tenant, name, ...changes }, version)
    return { ...this.#view(stream, await this.#status(stream)), expiring }
  }

  async delete(target: StreamName): Promise<{ deleted: boolean }> {
    if (!(await this.#parts.streams.catalog.delete(target.tenant, target.name))) throw notFound(target)
    return { deleted: true }
  }

  /** This estimate assumes that the records of a partition are of equal size. */
  async #expiring(old: Stream, { retentionMs, retentionBytes }: StreamDefinition) {
    const total = { messages: 0, bytes: 0 }
    if (retentionMs >= old.retentionMs && retentionBytes >= old.retentionBytes) return total
    const { streams, clock } = this.#parts
    const add = async ({ messages, bytes, nextOffset, jumps }: PartitionStatus, partition: number) => {
      if (messages === 0) return
      const firstKept = await streams.store.seek(old, partition, Math.max(0, clock.now() - retentionMs))
      const keptByAge = offsetsBetween(firstKept, nextOffset, jumps)
      const keptBySize = Math.floor((messages * retentionBytes) / old.partitions / bytes)
      const expiring = messages - Math.max(0, Math.min(messages, keptByAge, keptBySize))
      total.messages += expiring
      total.bytes += Math.round((bytes * expiring) / messages)
    }
    await Promise.all((await streams.store.status(old)).map(add))
    return total
  }

  /** Returns the status of each partition, or the reason why it could not be read in time. */
  async #status(stream: Stream, msMax = STATUS_MS_MAX): Promise<PartitionStatus[] | string> {
    const { streams, clock } = this.#parts
    try {
      const status = msMax > 0 ? await within(clock, msMax, streams.store.status(stream)) : null
      return status ?? `The partitions were not read within ${STATUS_MS_MAX / 1_000} s`
    } catch (error) {
      if (error instanceof BrokerError) return this.#parts.names.replaceIds(error.message)
      throw error
    }
  }

  #view(stream: Stream, status: readonly PartitionStatus[] | string): StreamView {
    const { tenant, name, id, version, filters, retentionMs, retentionBytes, partitions, state } = stream
    const view = {
      tenant,
      name,
      id,
      version,
      filters,
      retentionMs,
      retentionBytes,
      partitions,
      state,
      createdAt: this.#civilTime(stream.createdMs),
      declaredBy: stream.declaredBy.map((node) => this.#parts.names.of(node)),
      ...(typeof status === 'string'
        ? { messages: null, bytes: null, oldestAt: null, newestAt: null, error: status }
        : this.#contents(status)),
    }
    return withWarnings(view, filterWarnings(filters))
  }

  #contents(partitions: readonly PartitionStatus[]): Contents {
    const times = partitions.flatMap(({ oldestMs, newestMs }) => [oldestMs, newestMs]).filter((ms) => ms !== null)
    return {
      messages: partitions.reduce((sum, { messages }) => sum + messages, 0),
      bytes: partitions.reduce((sum, { bytes }) => sum + bytes, 0),
      oldestAt: times.length === 0 ? null : this.#civilTime(Math.min(...times)),
      newestAt: times.length === 0 ? null : this.#civilTime(Math.max(...times)),
    }
  }

  #civilTime(timeMs: number): string {
    return formatEventTime(this.#parts.clock, timeMs)
  }
}

function notFound({ tenant, name }: StreamName): BrokerError {
  return new BrokerError('NOT_FOUND', `Tenant ${tenant} has no stream named ${quote(name)}`)
}
