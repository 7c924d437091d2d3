import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { call, can, type Result, refreshAll, usePoll } from '../../api/index.ts'
import { plural } from '../../format.ts'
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
  toast,
} from '../../ui/index.ts'
import { MessageView, Preview } from '../topics/payload.tsx'
import type { Group } from './editor.tsx'

const PATH = '/tenants/{tenant}/declared-groups/{name}/dead-letters'

type DeadLetter = Result<`GET ${typeof PATH}`>['deadLetters'][number]
type GroupName = Pick<Group, 'tenant' | 'name'>

export function DeadLetters({ group: { tenant, name }, total }: { group: GroupName; total: number }): VNode {
  const params = { tenant, name }
  const { after } = useRoute().query
  const payload = can('GET /tenants/{tenant}/retained/message')
  const mayEdit = can(`POST ${PATH}/retry`)
  const page = usePoll(`GET ${PATH}`, { params, query: { limit: 25, payload, after } }, { keep: true })
  const [opened, setOpened] = useState<DeadLetter['message'] | null>(null)
  const columns: (Column<DeadLetter> | false)[] = [
    { header: 'No.', cell: ({ sequence }) => <span class="nowrap">{sequence}</span> },
    { header: 'Topic', cell: ({ message }) => <Text mono value={message.topic} /> },
    payload && {
      header: 'Payload',
      wide: true,
      cell: ({ message }) => (
        <span class="clients-preview">
          <Preview message={message} />
        </span>
      ),
    },
    { header: 'Attempts', kind: 'number', wide: true, cell: ({ attempts }) => attempts },
    {
      header: 'Last failure',
      wide: payload,
      cell: ({ reason, client, time }) => (
        <>
          {reason}
          <small>
            <Text mono value={client} />, <Time at={time} />
          </small>
        </>
      ),
    },
    payload && {
      header: 'Actions',
      kind: 'actions',
      cell: ({ sequence, message }) => (
        <>
          <Button small onClick={() => setOpened(message)}>
            View
          </Button>
          {mayEdit && (
            <>
              <Button small label={`Retry dead letter ${sequence}`} onClick={() => retry(params, sequence)}>
                Retry
              </Button>
              <Button small label={`Delete dead letter ${sequence}`} onClick={() => confirmDelete(params, sequence)}>
                Delete
              </Button>
            </>
          )}
        </>
      ),
    },
  ]
  const actions = mayEdit && total > 0 && (
    <>
      <Button onClick={() => retry(params, null)}>Retry all</Button>
      <Button onClick={() => confirmPurge(params, total)}>Delete all</Button>
    </>
  )
  const description = `Messages that have used up their attempts. Later jobs have overtaken them, so a retry runs them out of order. Where order matters most, set the attempts to 0 (--attempts 0).${payload ? '' : ' Payloads need the role publish.'}`
  const empty = <Empty icon="ok" title={after === undefined ? 'No dead letters' : 'No further dead letters'} />
  return (
    <Card flush title="Dead letters" description={description} actions={actions}>
      <Loaded resource={page}>
        {({ deadLetters, next }) => (
          <>
            <Table
              label="Dead letters"
              rows={deadLetters}
              rowKey={({ sequence }) => sequence}
              columns={columns}
              empty={empty}
            />
            <Pager next={next}>{total > 0 && `${plural(total, 'dead letter')} in total`}</Pager>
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

async function retry(params: GroupName, sequence: number | null): Promise<void> {
  const { retried, warnings } =
    sequence === null
      ? await call(`POST ${PATH}/retry`, { params })
      : await call(`POST ${PATH}/{sequence}/retry`, { params: { ...params, sequence: String(sequence) } })
  toast([`Returned ${plural(retried, 'dead letter')} to the queue.`, ...warnings].join(' '))
  refreshAll()
}

function confirmDelete(params: GroupName, sequence: number): void {
  confirmAction({
    title: `Delete dead letter ${sequence}?`,
    message: 'No worker will get this message. This cannot be undone.',
    action: 'Delete dead letter',
    run: () => call(`DELETE ${PATH}/{sequence}`, { params: { ...params, sequence: String(sequence) } }),
    done: 'Dead letter deleted',
  })
}

function confirmPurge(params: GroupName, total: number): void {
  confirmAction({
    title: 'Delete all dead letters?',
    message: `This deletes ${plural(total, 'dead letter')}. It cannot be undone.`,
    action: 'Delete dead letters',
    typed: 'delete',
    run: () => call(`POST ${PATH}/purge`, { params }),
    done: 'Dead letters deleted',
  })
}
