import { sortsAfter, TopKStrings } from '../../base/collections/top-k.ts'
import { firstPage } from '../../mqtt/paging.ts'
import { positionOf } from '../../mqtt/subscription-page.ts'
import { checkLimit, checkTenant } from '../../mqtt/validation.ts'
import { STREAMREADERS_PROTO, type StreamReadersRpc } from '../../rpc/generated/stream-readers.ts'
import type { ServiceClient, ServiceDefinition } from '../../rpc/index.ts'
import type { ReaderStatus, StreamReaders } from '../../stream/index.ts'

export const STREAM_READERS_SERVICE: ServiceDefinition<StreamReadersRpc> = {
  proto: STREAMREADERS_PROTO,
  role: 'mqtt',
  methods: { listLocalReaders: { access: 'node', idempotent: true } },
}

export type StreamReadersClient = ServiceClient<StreamReadersRpc>

/** Serves flockmq.node.v1.StreamReaders. Every response covers only this process. */
export function streamReadersServer(readers: Pick<StreamReaders, 'list'>): StreamReadersRpc {
  return {
    listLocalReaders: async ({ tenant, name, after, limit }) => {
      const first = new TopKStrings(checkLimit(limit))
      const isNext = sortsAfter(after)
      const byCursor = new Map<string, ReaderStatus>()
      for (const reader of readers.list(checkTenant(tenant), name)) {
        const cursor = positionOf({ clientId: reader.clientId, subscription: { filter: reader.subscription } })
        if (!isNext(cursor)) continue
        byCursor.set(cursor, reader)
        first.add(cursor)
      }
      const { texts, more } = first.finish()
      const page = firstPage(texts, texts.length, (cursor) => cursor)
      return {
        readers: page.map((cursor) => {
          const { clientId, subscription, position, missed } = byCursor.get(cursor)!
          return { clientId, filter: subscription, streamId: position.id, offsets: [...position.offsets], missed }
        }),
        until: more || page.length < texts.length ? page.at(-1)! : null,
      }
    },
  }
}
