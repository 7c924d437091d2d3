import { setBounded } from '../../base/collections/bounded-map.ts'
import type { Clock } from '../../base/time/clock.ts'
import { rangeStarts } from '../backlog/client.ts'
import type { InboxHead } from '../contract.ts'
import type { InboxRanges } from '../ranges.ts'
import { inboxStart, nameOf } from '../store/schema.ts'
import { CONSUMERS_MAX, type FillingConsumer, type FillingResult, mostUrgent } from './ranking.ts'

const QUERY_OPTIONS = { deadlineMs: 3_000 }
/** Maximum sessions that one listing reads for their address, and how long it remembers each. */
const LOOKUPS_MAX = 32
const ADDRESS_MS = 60_000

/** Lists the consumers of the cluster's filling queues, from any node or worker. */
export class FillingQueues {
  readonly #ranges: Pick<InboxRanges, 'locate' | 'query'>
  readonly #clock: Pick<Clock, 'monotonic'>
  readonly #addresses = new Map<string, { address: string | null; untilMs: number }>()

  constructor(ranges: Pick<InboxRanges, 'locate' | 'query'>, clock: Pick<Clock, 'monotonic'>) {
    this.#ranges = ranges
    this.#clock = clock
  }

  /** Leaves out the ranges that do not respond. Rejects if none does, or if this node does not know the ranges yet. */
  async consumers(): Promise<FillingConsumer[]> {
    const starts = rangeStarts(this.#ranges, null)
    const queries = starts.map((key) => this.#ranges.query(key, { type: 'filling' }, QUERY_OPTIONS))
    await Promise.any(queries)
    const found = (await Promise.allSettled(queries)).flatMap((result) =>
      result.status === 'fulfilled' ? (result.value as FillingResult).consumers : [],
    )
    return this.#withAddresses(mostUrgent(found))
  }

  #withAddresses(consumers: readonly FillingConsumer[]): Promise<FillingConsumer[]> {
    const nowMs = this.#clock.monotonic()
    let lookups = 0
    const complete = async (consumer: FillingConsumer): Promise<FillingConsumer> => {
      if (consumer.address !== null) return consumer
      const key = inboxStart(consumer.tenant, consumer.inbox)
      const name = nameOf(key)
      if ((this.#addresses.get(name)?.untilMs ?? nowMs) <= nowMs && lookups++ < LOOKUPS_MAX) {
        const head = await this.#ranges.query(key, { type: 'head', key }, QUERY_OPTIONS).catch(() => undefined)
        const known = { address: (head as InboxHead | null)?.address ?? null, untilMs: nowMs + ADDRESS_MS }
        if (head !== undefined) setBounded(this.#addresses, name, known, CONSUMERS_MAX)
      }
      return { ...consumer, address: this.#addresses.get(name)?.address ?? null }
    }
    return Promise.all(consumers.map(complete))
  }
}
