import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import type { DeadLetterPage, DeadLetterPath, TypedPath } from '../../../api-client/client.ts'
import { call, can, refreshAll, usePoll } from '../../api/index.ts'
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
import { inConsoleWords } from '../../wording.ts'
import { MessageView, Preview } from '../topics/payload.tsx'

type DeadLetter = DeadLetterPage['deadLetters'][number]

interface Owner {
  path: TypedPath
  params: { tenant: string; name: string }
}

interface Props {
  path: DeadLetterPath
  tenant: string
  /** Omitted if the path has no such parameter. */
  name?: string
  /** What the dead letters are, and what a retry does. */
  description: string
}

export function DeadLetters({ tenant, name = '', ...props }: Props): VNode {
  const path = props.path as TypedPath
  const params = { tenant, name }
  const owner = { path, params }
  // The page may have another list.
  const { deadLettersAfter: after } = useRoute().query
  const payload = can('GET /tenants/{tenant}/retained/message')
  const mayEdit = can(`POST ${path}/retry`)
  const page = usePoll(`GET ${path}`, { params, query: { limit: 25, payload, after } }, { keep: true })
  const total = page.data?.total ?? 0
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
      cell: ({ reason, error, client, time }) => (
        <>
          <Text value={error ?? reason} max={1000} />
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
              <Button small label={`Retry dead letter ${sequence}`} onClick={() => retry(owner, sequence)}>
                Retry
              </Button>
              <Button small label={`Delete dead letter ${sequence}`} onClick={() => confirmDelete(owner, sequence)}>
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
      <Button onClick={() => retry(owner, null)}>Retry all</Button>
      <Button onClick={() => confirmPurge(owner, page.data!)}>Delete all</Button>
    </>
  )
  const description = `${props.description}${payload ? '' : ' Payloads need the API role publish.'}`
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
            <Pager rows={deadLetters} next={next} param="deadLettersAfter">
              {total > 0 && `${plural(total, 'dead letter')} in total`}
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

async function retry({ path, params }: Owner, sequence: number | null): Promise<void> {
  const { retried, warnings } =
    sequence === null
      ? await call(`POST ${path}/retry`, { params })
      : await call(`POST ${path}/{sequence}/retry`, { params: { ...params, sequence: String(sequence) } })
  toast([`Retried ${plural(retried, 'dead letter')}.`, ...warnings.map(inConsoleWords)].join(' '))
  refreshAll()
}

function confirmDelete({ path, params }: Owner, sequence: number): void {
  confirmAction({
    title: `Delete dead letter ${sequence}?`,
    message: 'This message will never be delivered. This cannot be undone.',
    action: 'Delete dead letter',
    run: () => call(`DELETE ${path}/{sequence}`, { params: { ...params, sequence: String(sequence) } }),
    done: 'Dead letter deleted',
  })
}

function confirmPurge({ path, params }: Owner, { total, purgeMark: upTo }: DeadLetterPage): void {
  confirmAction({
    title: 'Delete all dead letters?',
    message: `This deletes ${plural(total, 'dead letter')}. It cannot be undone.`,
    action: 'Delete dead letters',
    typed: 'delete',
    run: () => call(`POST ${path}/purge`, { params, query: { upTo } }),
    done: 'Dead letters deleted',
  })
}
