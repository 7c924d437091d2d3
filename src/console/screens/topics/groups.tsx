import type { VNode } from 'preact'
import { type Result, usePoll, useTenant } from '../../api/index.ts'
import { formatBytes, formatCount } from '../../format.ts'
import { useRoute } from '../../router.ts'
import { Badge, Card, Empty, Loaded, Pager, SilentNodes, Table, Text } from '../../ui/index.ts'
import { useDeclaring } from '../groups/declaring.tsx'
import { ClientLink } from './receivers.tsx'

type Group = Result<'GET /tenants/{tenant}/groups'>['groups'][number]

export function Groups(): VNode {
  const tenant = useTenant()
  const { after } = useRoute().query
  const page = usePoll('GET /tenants/{tenant}/groups', { params: { tenant }, query: { after } }, { keep: true })
  const declaring = useDeclaring()
  const empty = (
    <Empty icon="users" title="No shared groups">
      Clients that subscribe to <code>$share/GROUP/FILTER</code> divide its messages among themselves, and appear here.
    </Empty>
  )
  return (
    <Card flush>
      <Loaded resource={page}>
        {({ groups, next, silent }) => (
          <div class="topics-groups">
            <SilentNodes nodes={silent} />
            <Table<Group>
              label="Shared groups"
              rows={groups}
              rowKey={(row) => row.subscription}
              empty={empty}
              columns={[
                { header: 'Group', cell: (row) => <Name group={row} /> },
                { header: 'State', wide: true, cell: (row) => <State group={row} /> },
                { header: 'Members', cell: (row) => <Members group={row} /> },
                { header: 'Backlog', kind: 'number', cell: (row) => <Backlog group={row} /> },
                { header: 'Actions', kind: 'actions', wide: true, cell: (row) => declaring.action(row.subscription) },
              ]}
            />
            <Pager rows={groups} next={next} />
          </div>
        )}
      </Loaded>
      {declaring.dialog}
    </Card>
  )
}

function Name({ group: { group, filter, ordered } }: { group: Group }): VNode {
  return (
    <>
      <strong>
        <Text value={group} />
      </strong>{' '}
      {ordered && <Badge>Ordered</Badge>}
      <small>
        <Text mono value={filter} />
      </small>
    </>
  )
}

function State({ group: { online, total } }: { group: Group }): VNode {
  if (online === null) return <Badge tone="warn">Unknown</Badge>
  const tone = online === 0 ? 'bad' : online === total ? 'ok' : 'warn'
  return <Badge tone={tone}>{`${formatCount(online)} of ${formatCount(total)} online`}</Badge>
}

function Members({ group: { members, total } }: { group: Group }): VNode {
  const unnamed = (total ?? 0) - members.length
  return (
    <ul class="topics-members">
      {members.map(({ client, node, persistent, inFlight }) => (
        <li key={client}>
          <ClientLink client={client} />{' '}
          <span class="muted">
            {node === null ? 'offline' : <Text value={`on ${node}`} />}
            {!persistent && ', clean session'}
            {inFlight ? `, ${formatCount(inFlight)} in flight` : ''}
          </span>
        </li>
      ))}
      {unnamed > 0 && <li class="muted">and {formatCount(unnamed)} more</li>}
    </ul>
  )
}

function Backlog({ group: { hasQueue, queuedMessages, queuedBytes } }: { group: Group }): VNode {
  if (!hasQueue) return <span class="muted">No queue</span>
  return (
    <>
      {formatCount(queuedMessages)}
      <small>{formatBytes(queuedBytes)}</small>
    </>
  )
}
