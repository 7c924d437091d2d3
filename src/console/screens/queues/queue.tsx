import type { VNode } from 'preact'
import { call, can, type Result, usePoll } from '../../api/index.ts'
import { formatBytes, formatCount, formatRate, plural } from '../../format.ts'
import { href } from '../../router.ts'
import {
  Badge,
  Button,
  Card,
  type Column,
  confirmAction,
  Empty,
  Loaded,
  Notice,
  Page,
  Stat,
  Table,
  Text,
  toast,
} from '../../ui/index.ts'
import { DeadLetters } from '../dead-letters/dead-letters.tsx'
import { useDeclaring } from '../groups/declaring.tsx'
import { ClientLink } from '../topics/receivers.tsx'
import { Fill, formatExpiry, formatOldest, type Queue, type QueueKey } from './common.tsx'
import { QueuedMessages } from './messages.tsx'
import { ProblemNotices } from './problems.tsx'

type Details = Result<'GET /tenants/{tenant}/queues/{queue}'>
type Member = Details['members'][number]

const MEMBER_COLUMNS: Column<Member>[] = [
  { header: 'Client', cell: ({ client }) => <ClientLink client={client} /> },
  { header: 'Session', wide: true, cell: ({ persistent }) => (persistent ? 'Persistent' : 'Clean') },
  { header: 'Node', cell: ({ node }) => (node === null ? <Badge>Offline</Badge> : <Text value={node} />) },
  { header: 'Unacknowledged', kind: 'number', cell: ({ unacknowledged }) => formatCount(unacknowledged) },
]

export function QueuePage({ of }: { of: QueueKey }): VNode {
  const details = usePoll('GET /tenants/{tenant}/queues/{queue}', of)
  const { data } = details
  const declaring = useDeclaring()
  const purge = data?.stored && data.kind !== 'dead-letters' && can('POST /tenants/{tenant}/queues/{queue}/purge') && (
    <Button disabled={data.messages === 0} onClick={() => confirmPurge(of, data)}>
      Purge
    </Button>
  )
  return (
    <Page
      title={<Text mono value={of.params.queue} />}
      back={{ href: href(['queues']), label: 'Queues' }}
      actions={
        <>
          {data?.kind === 'group' && declaring.action(data.name)}
          {purge}
        </>
      }
    >
      <Loaded resource={details}>
        {(queue) =>
          queue.kind === 'dead-letters' ? (
            <OwnDeadLetters tenant={of.params.tenant} queue={queue.name} />
          ) : (
            <>
              <ProblemNotices queue={queue} />
              {queue.deadLetters > 0 && (
                <Notice tone="warn">
                  This group has{' '}
                  <a href={href(['groups', queue.name.split('/')[1]!])}>{plural(queue.deadLetters, 'dead letter')}</a>.
                </Notice>
              )}
              {queue.stored ? (
                <Statistics queue={queue} />
              ) : (
                <Notice>
                  No member has a persistent session, so messages wait only in the memory of the members’ nodes.
                </Notice>
              )}
              <Consumers members={queue.members} />
              {queue.stored && <QueuedMessages of={of} total={queue.messages} />}
            </>
          )
        }
      </Loaded>
      {declaring.dialog}
    </Page>
  )
}

const DEAD_LETTER_PATHS = {
  $connector: '/tenants/{tenant}/connectors/{name}/dead-letters',
  $rule: '/tenants/{tenant}/rules/{name}/dead-letters',
  $delayed: '/tenants/{tenant}/delayed-dead-letters',
} as const

/** Lists a dead-letter queue here, because its connector or rule may no longer have a page. */
function OwnDeadLetters({ tenant, queue }: { tenant: string; queue: string }): VNode {
  const [owner, name = ''] = queue.split('/') as [keyof typeof DEAD_LETTER_PATHS, string?]
  const description = 'Messages that could not be delivered. They stay until you retry or delete them.'
  return <DeadLetters path={DEAD_LETTER_PATHS[owner]} tenant={tenant} name={name} description={description} />
}

export function Consumers({ members }: { members: readonly Member[] }): VNode {
  return (
    <Card flush title="Consumers">
      <Table
        label="Consumers"
        rows={members}
        rowKey={(row) => `${row.persistent} ${row.client}`}
        columns={MEMBER_COLUMNS}
        empty={<Empty title="No consumers" />}
      />
    </Card>
  )
}

export function Statistics({ queue }: { queue: Queue }): VNode {
  return (
    <div class="stats">
      <Stat label="Messages" value={formatCount(queue.messages)} hint={<Fill queue={queue} />} />
      <Stat
        label="Size"
        value={formatBytes(queue.bytes)}
        hint={queue.stored && queue.bytesMax === null ? 'No limit' : `of ${formatBytes(queue.bytesMax)}`}
      />
      <Stat label="Oldest message" value={formatOldest(queue)} />
      {queue.offlineSeconds !== null && <Stat label="Session expires" value={formatExpiry(queue)} />}
      <Stat label="In" value={formatRate(queue.inPerSecond)} />
      <Stat label="Out" value={formatRate(queue.outPerSecond)} />
      <Stat
        label="Dropped"
        value={formatCount(queue.dropped)}
        hint={`now ${formatRate(queue.droppedPerSecond)}`}
        tone={queue.droppedPerSecond ? 'bad' : 'neutral'}
      />
    </div>
  )
}

function confirmPurge(of: QueueKey, { name, messages, purgeMark }: Details): void {
  confirmAction({
    title: 'Purge this queue?',
    message: (
      <>
        <Text mono value={name} /> has {plural(messages, 'message')}. They are deleted, and the consumers that hold some
        are disconnected. Subscriptions, and messages that arrive from now on, are kept.
      </>
    ),
    action: 'Purge queue',
    typed: 'purge',
    run: async () => {
      const query = { ...of.query, upTo: purgeMark }
      const { purged } = await call('POST /tenants/{tenant}/queues/{queue}/purge', { ...of, query })
      toast(`Purged ${plural(purged, 'message')}`)
    },
  })
}
