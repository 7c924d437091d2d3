import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { call, can, type Result, useLoad } from '../../api/index.ts'
import { formatBytes, plural, UNKNOWN } from '../../format.ts'
import { useRoute } from '../../router.ts'
import {
  Button,
  Card,
  type Column,
  confirmAction,
  Dialog,
  Empty,
  Loaded,
  Pager,
  Table,
  Text,
  Time,
} from '../../ui/index.ts'
import { MessageView, Preview } from '../topics/payload.tsx'
import type { QueueKey } from './common.tsx'

type Entry = Result<'GET /tenants/{tenant}/queues/{queue}/messages'>['messages'][number]
type Message = NonNullable<Entry['message']>

export function QueuedMessages({ of, total }: { of: QueueKey; total: number | null }): VNode {
  const { after } = useRoute().query
  const payload = can('GET /tenants/{tenant}/retained/message')
  const mayDelete = can('DELETE /tenants/{tenant}/queues/{queue}/messages/{sequence}')
  const { params } = of
  const query = { limit: 25, payload, after }
  // The session's own route also works during an upgrade.
  const load = (signal: AbortSignal) =>
    of.query.kind === 'session'
      ? call(
          'GET /tenants/{tenant}/sessions/{client}/messages',
          { params: { tenant: params.tenant, client: params.queue }, query },
          signal,
        )
      : call('GET /tenants/{tenant}/queues/{queue}/messages', { params, query }, signal)
  const page = useLoad(JSON.stringify([of, query]), load, { keep: true })
  const [opened, setOpened] = useState<Message | null>(null)
  const columns: (Column<Entry> | false)[] = [
    { header: 'No.', cell: ({ sequence }) => <span class="nowrap">{sequence}</span> },
    {
      wide: true,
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
      cell: ({ message, sequence }) =>
        message && (
          <>
            <Button small onClick={() => setOpened(message)}>
              View
            </Button>
            {mayDelete && (
              <Button small label={`Delete message ${sequence}`} onClick={() => confirmDelete(of, sequence, message)}>
                Delete
              </Button>
            )}
          </>
        ),
    },
  ]
  const description = `Oldest first. A message stays until a consumer acknowledges it.${payload ? '' : ' Payloads need the API role publish.'}`
  const empty = (
    <Empty icon="ok" title={after === undefined ? 'The queue is empty' : 'No further messages'}>
      Messages wait here while the consumer is offline or slow.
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
            <Pager rows={messages} next={next}>
              {!!total && `${plural(total, 'message')} in total`}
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

function confirmDelete({ params, query }: QueueKey, sequence: number, { topic }: Message): void {
  confirmAction({
    title: `Delete message ${sequence}?`,
    message: (
      <>
        This queue’s copy of the message on <Text mono value={topic} /> is deleted. A consumer that may hold it is
        disconnected.
      </>
    ),
    action: 'Delete message',
    run: () =>
      call('DELETE /tenants/{tenant}/queues/{queue}/messages/{sequence}', {
        params: { ...params, sequence: String(sequence) },
        query,
      }),
    done: 'Message deleted',
  })
}
