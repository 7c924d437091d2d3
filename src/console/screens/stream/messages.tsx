import type { VNode } from 'preact'
import { call, type Result, useLoad } from '../../api/index.ts'
import { useRoute } from '../../router.ts'
import { Empty, Loaded, Pager } from '../../ui/index.ts'
import { MessageTable } from '../topics/samples.tsx'
import type { Stream } from './common.tsx'
import type { TimeRange } from './range.ts'

type MessagePage = Result<'GET /tenants/{tenant}/streams/{name}/messages'>

export interface Selection {
  stream: Stream
  /** A topic or filter. Null selects all messages. */
  filter: string | null
  bounds: TimeRange['bounds']
}

const LIST_EVERY_MS = 10_000
const API_PAGE_MAX = 1000
/** Limits of one load. A response may be short or empty without being the last. */
const REQUESTS_MAX = 20
const PAYLOAD_BYTES_MAX = 8 * 2 ** 20

function keyOf({ stream, filter, bounds }: Selection): string {
  return JSON.stringify([stream.tenant, stream.id, filter, bounds])
}

/** Loads up to `count` messages, newest first. `next` is null only if no older message is selected. */
export async function loadNewest(
  { stream: { tenant, name }, filter, bounds }: Selection,
  count: number,
  after: string | null,
  signal: AbortSignal,
): Promise<MessagePage> {
  const found: MessagePage = { messages: [], next: after }
  let bytes = 0
  for (let i = 0; i < REQUESTS_MAX && found.messages.length < count && bytes < PAYLOAD_BYTES_MAX; i++) {
    const limit = Math.min(count - found.messages.length, API_PAGE_MAX)
    const query = { filter, ...bounds, order: 'newest', limit, after: found.next } as const
    const page = await call(
      'GET /tenants/{tenant}/streams/{name}/messages',
      { params: { tenant, name }, query },
      signal,
    )
    found.messages.push(...page.messages)
    found.next = page.next
    if (page.next === null) break
    for (const message of page.messages) bytes += message.bytes
  }
  return found
}

interface StoredMessagesProps {
  selection: Selection
  zone: string
  pageSize: number
  withTopic: boolean
}

/** A paged list of a stream's messages, newest first. */
export function StoredMessages({ selection, zone, pageSize, withTopic }: StoredMessagesProps): VNode {
  const { after = null, range, from, to, tz } = useRoute().query
  const load = (signal: AbortSignal) => loadNewest(selection, pageSize, after, signal)
  const page = useLoad(keyOf(selection) + after, load, { everyMs: LIST_EVERY_MS, keep: true })
  const { partitions } = selection.stream
  return (
    <Loaded resource={page}>
      {({ messages, next }) => (
        <>
          <MessageTable
            label="Stored messages"
            messages={messages
              .map((each) => ({ ...each, serial: each.offset * partitions + each.partition }))
              .reverse()}
            rowsMax={pageSize}
            withTopic={withTopic}
            withDate
            zone={zone}
            linkQuery={{ stream: selection.stream.name, range, from, to, tz }}
            empty={
              next === null ? (
                <Empty icon="streams" title={after === null ? 'No messages in this time range' : 'No older messages'} />
              ) : (
                <Empty title="No match so far">
                  The search has not reached the oldest message. Choose Next to continue.
                </Empty>
              )
            }
          />
          <Pager rows={messages} next={next} />
        </>
      )}
    </Loaded>
  )
}
