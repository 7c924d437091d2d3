import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { can, type Result, usePoll } from '../../api/index.ts'
import { formatBytes, formatCount, formatDateTime, formatDuration, plural, UNKNOWN } from '../../format.ts'
import { useRoute } from '../../router.ts'
import { Button, Card, type Column, Details, Dialog, Empty, Loaded, Pager, Table, Text, Time } from '../../ui/index.ts'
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
      cell: ({ message }) => (
        <span class="clients-preview">
          {message?.payload === undefined ? (
            <span class="muted">{message ? 'Binary' : UNKNOWN}</span>
          ) : (
            <Text value={message.payload} mono max={120} />
          )}
        </span>
      ),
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
      {opened && <MessageDialog message={opened} onClose={() => setOpened(null)} />}
    </Card>
  )
}

function MessageDialog({ message, onClose }: { message: Message; onClose(): void }): VNode {
  const { topic, time, qos, bytes, clientId, expirySeconds, contentType } = message
  return (
    <Dialog wide title={<Text value={topic} mono />} onClose={onClose}>
      <Details
        items={[
          ['Published', formatDateTime(time)],
          clientId !== undefined && ['Publisher', <Text key="publisher" value={clientId} mono />],
          ['QoS', qos],
          ['Size', formatBytes(bytes)],
          expirySeconds !== undefined && ['Expires in', formatDuration(expirySeconds * 1000)],
          contentType !== undefined && ['Content type', <Text key="type" value={contentType} />],
        ]}
      />
      <Text value={message.payload ?? `Base64: ${message.payloadBase64}`} mono multiline />
    </Dialog>
  )
}
