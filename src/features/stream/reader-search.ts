import type { Static } from '@sinclair/typebox'
import type { Clock } from '../../base/time/clock.ts'
import type { InboxSubscription } from '../../inbox/index.ts'
import { pageOfSubscriptions, positionOf, subscriptionMatcher } from '../../mqtt/subscription-page.ts'
import { parseStreamFilter, type Stream, type StreamPosition, type StreamStore } from '../../stream/index.ts'
import { firstEnd, NODE_DEADLINE_MS, type StoredSessions, scanOffline } from '../clients/subscription-search.ts'
import { LagMeter } from './lag.ts'
import type { StreamReadersClient } from './readers-rpc.ts'
import type { READERS } from './schemas.ts'

/** A page ends once measuring its readers' lag has taken this many store reads. */
const LAG_READS_MAX = 512
/** Maximum concurrent store reads. After starting this many, the search waits for all of them. */
const LAG_READS_CONCURRENT = 32

export type ReaderView = Static<typeof READERS>['readers'][number]

interface Row extends Pick<ReaderView, 'node' | 'missed'> {
  clientId: string
  subscription: { filter: string }
  position: StreamPosition
}

export interface ReaderSearchParts {
  nodes: StreamReadersClient
  inbox: StoredSessions
  store: Pick<StreamStore, 'read' | 'status'>
  clock: Clock
}

/** Lists a stream's readers. Each node reports its connected clients, and this node scans the offline sessions. */
export class ReaderSearch {
  readonly #parts: ReaderSearchParts

  constructor(parts: ReaderSearchParts) {
    this.#parts = parts
  }

  /** Returns one page, which may be short or empty and still have a next one. */
  async list(
    stream: Stream,
    page: { after: string; limit: number },
    checkpoint: () => Promise<void>,
  ): Promise<Static<typeof READERS>> {
    const { tenant, name } = stream
    const request = { tenant, name, limit: page.limit, after: Buffer.from(page.after, 'base64url').toString() }
    const { answers, silent } = await this.#parts.nodes.all((stub) => stub.listLocalReaders(request), {
      deadlineMs: NODE_DEADLINE_MS,
    })
    const connected = answers.flatMap(({ node, answer }) =>
      answer.readers.map(({ clientId, filter, streamId, offsets, missed }): Row => {
        return { clientId, subscription: { filter }, position: { id: streamId, offsets }, node: node.name, missed }
      }),
    )
    const connectedUntil = firstEnd(answers.map(({ answer }) => answer.until))
    const isNext = subscriptionMatcher({ ...request, text: '' })
    const select = (clientId: string, { filter, position }: InboxSubscription): Row | null =>
      position && parseStreamFilter(filter)?.name === name && isNext(clientId, filter)
        ? { clientId, subscription: { filter }, position, node: null, missed: null }
        : null
    const offline = await scanOffline(this.#parts.inbox, { ...request, until: connectedUntil, select, checkpoint })
    const found = pageOfSubscriptions(
      [...offline.found, ...connected],
      page.limit,
      firstEnd([offline.until, connectedUntil]),
    )
    const readers = await this.#measure(stream, found.subscriptions, checkpoint)
    const isCut = readers.length < found.subscriptions.length
    const until = isCut ? positionOf(found.subscriptions[readers.length - 1]!) : found.until
    return { readers, next: until === null ? null : Buffer.from(until).toString('base64url'), silent }
  }

  /** Measures the lag of the first rows, as many as {@link LAG_READS_MAX} allows. */
  async #measure(stream: Stream, rows: readonly Row[], checkpoint: () => Promise<void>): Promise<ReaderView[]> {
    if (rows.length === 0) return []
    const { store, clock } = this.#parts
    const meter = new LagMeter(store, stream, await store.status(stream))
    const describe = async ({ clientId, subscription, position, node, missed }: Row): Promise<ReaderView> => {
      const { messages, oldestMs } = await meter.measure(
        position,
        parseStreamFilter(subscription.filter)?.filter ?? null,
      )
      const lagMs = oldestMs === null ? 0 : Math.max(0, clock.now() - oldestMs)
      return { client: clientId, subscription: subscription.filter, node, lagMessages: messages, lagMs, missed }
    }
    const readers: ReaderView[] = []
    while (readers.length < rows.length && meter.reads < LAG_READS_MAX) {
      const batch: Promise<ReaderView>[] = []
      const readsMax = meter.reads + LAG_READS_CONCURRENT
      for (let i = readers.length; i < rows.length && meter.reads < readsMax; i++) batch.push(describe(rows[i]!))
      readers.push(...(await Promise.all(batch)))
      await checkpoint()
    }
    return readers
  }
}
