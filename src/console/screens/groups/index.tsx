import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { can, usePoll, useTenant } from '../../api/index.ts'
import { formatCount, UNKNOWN } from '../../format.ts'
import { href, useRoute } from '../../router.ts'
import { Button, Card, type Column, Empty, Loaded, Page, Pager, Table, Text } from '../../ui/index.ts'
import { formatOldest } from '../queues/common.tsx'
import { CreateDialog, type Group } from './editor.tsx'
import { GroupPage, State } from './group.tsx'

const PAGE_LIMIT = 100
const COLUMNS: Column<Group>[] = [
  {
    header: 'Group',
    cell: ({ name, subscription }) => (
      <>
        <a href={href(['groups', name])}>
          <Text value={name} />
        </a>
        <small>
          <Text mono value={subscription} />
        </small>
      </>
    ),
  },
  { header: 'State', cell: (group) => <State group={group} /> },
  { header: 'Ordering key', wide: true, cell: ({ orderKey }) => orderKey },
  { header: 'Consumers', kind: 'number', wide: true, cell: ({ queue }) => formatCount(queue?.consumers) },
  { header: 'Messages', kind: 'number', cell: ({ queue }) => formatCount(queue?.messages) },
  { header: 'Oldest', kind: 'number', wide: true, cell: ({ queue }) => (queue ? formatOldest(queue) : UNKNOWN) },
]

export function GroupsScreen(): VNode {
  const [, name] = useRoute().path
  return name === undefined ? <GroupList /> : <GroupPage key={name} name={name} />
}

function GroupList(): VNode {
  const query = { after: useRoute().query.after, limit: PAGE_LIMIT }
  const list = usePoll('GET /tenants/{tenant}/declared-groups', { params: { tenant: useTenant() }, query })
  const [isCreating, setCreating] = useState(false)
  const create = can('POST /tenants/{tenant}/declared-groups') && (
    <Button variant="primary" icon="plus" onClick={() => setCreating(true)}>
      Declare group
    </Button>
  )
  const empty = (
    <Empty icon="groups" title="No declared groups">
      A group that is not declared loses its backlog with its last member’s session. Find those under{' '}
      <a href={href(['queues'], { kind: 'group' })}>Queues</a>.
    </Empty>
  )
  return (
    <Page title="Groups" description="Declared groups keep their messages while no worker runs." actions={create}>
      <Card flush>
        <Loaded resource={list}>
          {({ groups, next }) => (
            <>
              <Table
                label="Declared groups"
                rows={groups}
                rowKey={({ name }) => name}
                columns={COLUMNS}
                empty={empty}
              />
              <Pager rows={groups} next={next} />
            </>
          )}
        </Loaded>
      </Card>
      {isCreating && <CreateDialog onClose={() => setCreating(false)} />}
    </Page>
  )
}
