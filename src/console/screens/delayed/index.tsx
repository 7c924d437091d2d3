import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { call, can, type Result, useLoad, usePoll, useTenant } from '../../api/index.ts'
import { formatBytes, formatCount, plural } from '../../format.ts'
import { setQuery, useRoute } from '../../router.ts'
import {
  Button,
  Card,
  type Column,
  confirmAction,
  Dialog,
  Empty,
  Loaded,
  Pager,
  SearchField,
  Table,
  Text,
  Time,
  toast,
  visible,
} from '../../ui/index.ts'
import { DeadLetters } from '../dead-letters/dead-letters.tsx'
import { MessageView } from '../topics/payload.tsx'

type Pending = Result<'GET /tenants/{tenant}/delayed/{id}'>

const PAGE_SIZE = 50
const CANCEL_PAGE_SIZE = 500
/** Maximum requests for one page. A response is empty if none of the messages that it examined matches. */
const REQUESTS_MAX = 10

/** The tenant's pending delayed messages, and its dead letters among them. */
export function Delayed(): VNode {
  return (
    <>
      <PendingList />
      <DeadLetters
        path="/tenants/{tenant}/delayed-dead-letters"
        tenant={useTenant()}
        description="Messages that fell due between a backup and its restore, or could not be published. A retry publishes them now."
      />
    </>
  )
}

function PendingList(): VNode {
  const tenant = useTenant()
  const { filter: typed = '', after = '' } = useRoute().query
  const filter = typed || '#'
  const load = async (signal: AbortSignal) => {
    const read = (from: string) =>
      call(
        'GET /tenants/{tenant}/delayed',
        { params: { tenant }, query: { filter, after: from, limit: PAGE_SIZE } },
        signal,
      )
    let found = await read(after)
    for (let i = 1; i < REQUESTS_MAX && found.messages.length === 0 && found.next !== null; i++)
      found = await read(found.next)
    return found
  }
  const page = useLoad(JSON.stringify([tenant, filter, after]), load, { keep: true })
  const usage = usePoll('GET /tenants/{tenant}/delayed-usage', { params: { tenant } }).data
  const [opened, setOpened] = useState<Pending | null>(null)
  const mayCancel = can('DELETE /tenants/{tenant}/delayed')
  const columns: Column<Pending>[] = [
    { header: 'Due', cell: ({ dueAt }) => <Time at={dueAt} /> },
    { header: 'Topic', cell: ({ topic }) => <Text mono value={topic} /> },
    { header: 'Publisher', wide: true, cell: ({ clientId = '' }) => <Text mono value={clientId} /> },
    { header: 'QoS', wide: true, cell: ({ qos }) => qos },
    {
      header: 'Size',
      kind: 'number',
      wide: true,
      cell: ({ bytes }) => <span class="nowrap">{formatBytes(bytes)}</span>,
    },
    {
      header: 'Actions',
      kind: 'actions',
      cell: (message) => (
        <>
          <Button small label={`View the message for ${visible(message.topic)}`} onClick={() => setOpened(message)}>
            View
          </Button>
          {mayCancel && (
            <Button
              small
              label={`Cancel the message for ${visible(message.topic)}`}
              onClick={() => confirmCancel(tenant, message)}
            >
              Cancel
            </Button>
          )}
        </>
      ),
    },
  ]
  return (
    <Card flush>
      <div class="toolbar">
        <SearchField
          label="Topic filter"
          placeholder="Topic or filter, such as a/#"
          value={typed}
          onChange={(text) => setQuery({ filter: text || null, after: null })}
        />
        {mayCancel && (
          <Button disabled={!page.data?.messages.length} onClick={() => confirmCancelMatching(tenant, filter)}>
            Cancel all matching
          </Button>
        )}
      </div>
      <Loaded resource={page}>
        {({ messages, next }) => (
          <>
            <Table
              label="Delayed messages"
              rows={messages}
              rowKey={({ id }) => id}
              columns={columns}
              empty={
                next !== null ? (
                  <Empty title="No match so far">
                    The search has not reached the last message. Choose Next to continue.
                  </Empty>
                ) : (
                  <Empty icon="topics" title={typed === '' ? 'No delayed messages' : 'No matching delayed messages'}>
                    A message that is published to <span class="mono">$delayed/SECONDS/TOPIC</span> waits here until it
                    is due.
                  </Empty>
                )
              }
            />
            <Pager rows={messages} next={next}>
              {usage && describeUsage(usage)}
            </Pager>
          </>
        )}
      </Loaded>
      {opened && <PendingDialog listed={opened} onClose={() => setOpened(null)} />}
    </Card>
  )
}

function describeUsage({
  messages,
  messagesMax,
  bytes,
  bytesMax,
}: Result<'GET /tenants/{tenant}/delayed-usage'>): string {
  const count =
    messagesMax === null ? plural(messages, 'message') : `${formatCount(messages)} of ${plural(messagesMax, 'message')}`
  return `Pending in this tenant: ${count}, ${formatBytes(bytes)}${bytesMax === null ? '' : ` of ${formatBytes(bytesMax)}`}`
}

/** The list has no payloads, so this loads the message if the caller may read it. */
function PendingDialog({ listed, onClose }: { listed: Pending; onClose(): void }): VNode {
  const params = { tenant: useTenant(), id: listed.id }
  const mayRead = can('GET /tenants/{tenant}/delayed/{id}')
  const whole = usePoll('GET /tenants/{tenant}/delayed/{id}', mayRead ? { params } : null, { everyMs: null })
  const view = (message: Pending) => (
    <MessageView
      message={message}
      origin={[
        ['Id', <Text key="id" mono value={message.id} />],
        ['Due', <Time key="due" at={message.dueAt} />],
        ['Accepted', <Time key="accepted" at={message.time} />],
        ['Publisher', message.clientId ? <Text key="client" mono value={message.clientId} /> : 'API'],
      ]}
    />
  )
  return (
    <Dialog wide title={<Text mono value={listed.topic} />} onClose={onClose}>
      {mayRead ? <Loaded resource={whole}>{view}</Loaded> : view(listed)}
    </Dialog>
  )
}

function confirmCancel(tenant: string, { id, topic }: Pending): void {
  confirmAction({
    title: 'Cancel this delayed message?',
    message: (
      <>
        It is deleted, and never published to <Text mono value={topic} />.
      </>
    ),
    action: 'Delete message',
    run: () => call('DELETE /tenants/{tenant}/delayed/{id}', { params: { tenant, id } }),
    done: 'Delayed message cancelled',
  })
}

function confirmCancelMatching(tenant: string, filter: string): void {
  confirmAction({
    title: 'Cancel all matching delayed messages?',
    message: (
      <>
        Every pending message that matches <Text mono value={filter} /> is deleted, on all pages.
      </>
    ),
    action: 'Delete messages',
    typed: 'delete',
    run: async () => {
      let total = 0
      for (let after: string | null = ''; after !== null;) {
        const query: { filter: string; after: string; limit: number } = { filter, after, limit: CANCEL_PAGE_SIZE }
        const { cancelled, next } = await call('DELETE /tenants/{tenant}/delayed', { params: { tenant }, query })
        total += cancelled
        after = next
      }
      toast(`Cancelled ${plural(total, 'delayed message')}`)
    },
  })
}
