import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { can, type Result, usePoll } from '../../api/index.ts'
import { formatBytes, formatCount, plural, UNKNOWN } from '../../format.ts'
import { useRoute } from '../../router.ts'
import { Button, Card, type Column, Dialog, Empty, Loaded, Pager, Table, Text, Time } from '../../ui/index.ts'
import { MessageView, Preview } from '../topics/payload.tsx'
import type { ClientKey, Session } from './session.tsx'

type Entry = Result<'GET /tenants/{tenant}/sessions/{client}/messages'>['messages'][number]
type Message = NonNullable<Entry['message']>

export function Queue({ of, session }: { of: ClientKey; session: Session }): VNode {
  const { after } = useRoute().query
  const payload = can('GET /tenants/{tenant}/retained/message')
  const query = { limit: 25, payload, ...(after !== undefined && { after }) }
  const input = session.persistent ? { params: of, query } : null
  const page = usePoll('GET /tenants/{tenant}/sessions/{client}/messages', input, { keep: true })
  const [opened, setOpened] = useState<Message | null>(null)
  if (!session.persistent) {
    return (
      <Card flush>
        <Empty icon="backup" title="A clean session has no stored queue">
          {formatCount(session.queuedMessages)} messages wait in its node’s memory. Start a trace to see what it
          receives.
        </Empty>
      </Card>
    )
  }
  const columns: (Column<Entry> | false)[] = [
    {
      header: 'Published',
      cell: ({ message }) => (
        <span class="nowrap">
          <Time at={message?.time} />
        </span>
      ),
    },
    {
      header: 'Topic',
      cell: ({ message }) =>
        message ? <Text value={message.topic} mono /> : <span class="muted">Received, waiting for PUBCOMP</span>,
    },
    payload && {
      header: 'Payload',
      wide: true,
      cell: ({ message }) => <span class="clients-preview">{message ? <Preview message={message} /> : UNKNOWN}</span>,
    },
    { header: 'QoS', wide: true, cell: ({ message }) => message?.qos ?? 2 },
    {
      header: 'Size',
      kind: 'number',
      wide: true,
      cell: ({ message }) => <span class="nowrap">{formatBytes(message?.bytes)}</span>,
    },
    payload && {
      header: 'Actions',
      kind: 'actions',
      cell: ({ message }) =>
        message && (
          <Button small onClick={() => setOpened(message)}>
            View
          </Button>
        ),
    },
  ]
  const description = `Oldest first. A message stays until the client acknowledges it.${payload ? '' : ' Payloads need the role publish.'}`
  const empty = (
    <Empty icon="ok" title={after === undefined ? 'The queue is empty' : 'No further messages'}>
      Messages wait here while the client is offline or slow.
    </Empty>
  )
  return (
    <Card flush title="Queued messages" description={description}>
      <Loaded resource={page}>
        {({ messages, next }) => (
          <>
            <Table
              label="Queued messages"
              rows={messages}
              rowKey={({ sequence }) => sequence}
              columns={columns}
              empty={empty}
            />
            <Pager next={next}>
              {!!session.queuedMessages && `${plural(session.queuedMessages, 'message')} in total`}
            </Pager>
          </>
        )}
      </Loaded>
      {opened && (
        <Dialog wide title={<Text value={opened.topic} mono />} onClose={() => setOpened(null)}>
          <MessageView message={opened} />
        </Dialog>
      )}
    </Card>
  )
}
