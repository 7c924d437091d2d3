import type { VNode } from 'preact'
import { href, useRoute } from '../../router.ts'
import { Page, Tabs } from '../../ui/index.ts'
import { PresenceList } from '../presence/index.tsx'
import { ClientPage } from './client.tsx'
import { SessionList } from './list.tsx'

export function ClientsScreen(): VNode {
  const { path, query } = useRoute()
  const [, client = ''] = path
  if (client !== '') return <ClientPage key={client} client={client} />
  // The view is a query parameter, because any path segment here is a client id.
  const view = query.view === 'presence' ? 'presence' : 'sessions'
  return (
    <Page title="Clients" description="Connected and offline clients, on all nodes.">
      <Tabs
        label="Client lists"
        current={view}
        tabs={[
          { id: 'sessions', label: 'Sessions', href: href(['clients']) },
          { id: 'presence', label: 'Presence', href: href(['clients'], { view: 'presence' }) },
        ]}
      />
      {view === 'presence' ? <PresenceList /> : <SessionList />}
    </Page>
  )
}
