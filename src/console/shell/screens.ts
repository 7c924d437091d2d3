import type { FunctionComponent } from 'preact'
import type { Operation } from '../api/index.ts'
import { BackupScreen } from '../screens/backup/index.tsx'
import { ClientsScreen } from '../screens/clients/index.tsx'
import { ClusterScreen } from '../screens/cluster/index.tsx'
import { ConnectorsScreen } from '../screens/connectors/index.tsx'
import { EventsScreen } from '../screens/events/index.tsx'
import { GroupsScreen } from '../screens/groups/index.tsx'
import { OverviewScreen } from '../screens/overview/index.tsx'
import { QueuesScreen } from '../screens/queues/index.tsx'
import { RulesScreen } from '../screens/rules/index.tsx'
import { StreamsScreen } from '../screens/stream/index.tsx'
import { TenantsScreen } from '../screens/tenant/index.tsx'
import { TopicsScreen } from '../screens/topics/index.tsx'
import { UsersScreen } from '../screens/users/index.tsx'
import type { IconName } from '../ui/index.ts'

export interface Screen {
  /**
   * Identifies a screen of the web console. It is the first segment of the screen's URL paths, and also the name of its
   * icon.
   */
  id: IconName
  title: string
  /** The heading that the screen is listed under in the sidebar. */
  group: string
  /** The API operation that this console screen needs. The screen is hidden from users who may not call it. */
  needs: Operation
  /** Whether the screen shows one tenant's data, and so has the tenant selector. */
  perTenant: boolean
  View: FunctionComponent
}

export const SCREENS: readonly Screen[] = [
  {
    id: 'overview',
    title: 'Overview',
    group: 'Monitor',
    needs: 'GET /tenants/{tenant}/history',
    perTenant: false,
    View: OverviewScreen,
  },
  {
    id: 'cluster',
    title: 'Cluster',
    group: 'Monitor',
    needs: 'GET /overview',
    perTenant: false,
    View: ClusterScreen,
  },
  {
    id: 'events',
    title: 'Events',
    group: 'Monitor',
    needs: 'GET /tenants/{tenant}/sessions',
    perTenant: true,
    View: EventsScreen,
  },
  {
    id: 'clients',
    title: 'Clients',
    group: 'Messaging',
    needs: 'GET /tenants/{tenant}/sessions',
    perTenant: true,
    View: ClientsScreen,
  },
  {
    id: 'queues',
    title: 'Queues',
    group: 'Messaging',
    needs: 'GET /tenants/{tenant}/queues',
    perTenant: true,
    View: QueuesScreen,
  },
  {
    id: 'groups',
    title: 'Groups',
    group: 'Messaging',
    needs: 'GET /tenants/{tenant}/declared-groups',
    perTenant: true,
    View: GroupsScreen,
  },
  {
    id: 'topics',
    title: 'Topics',
    group: 'Messaging',
    needs: 'GET /tenants/{tenant}/topics',
    perTenant: true,
    View: TopicsScreen,
  },
  {
    id: 'rules',
    title: 'Message rules',
    group: 'Messaging',
    needs: 'GET /tenants/{tenant}/rules',
    perTenant: true,
    View: RulesScreen,
  },
  {
    id: 'streams',
    title: 'Streams',
    group: 'Messaging',
    needs: 'GET /tenants/{tenant}/streams',
    perTenant: true,
    View: StreamsScreen,
  },
  {
    id: 'connectors',
    title: 'Connectors',
    group: 'Messaging',
    needs: 'GET /tenants/{tenant}/connectors',
    perTenant: true,
    View: ConnectorsScreen,
  },
  {
    id: 'tenants',
    title: 'Tenants',
    group: 'Manage',
    needs: 'GET /tenants/{tenant}/quotas',
    perTenant: false,
    View: TenantsScreen,
  },
  {
    id: 'users',
    title: 'Users',
    group: 'Manage',
    needs: 'GET /tenants/{tenant}/users',
    perTenant: true,
    View: UsersScreen,
  },
  {
    id: 'backup',
    title: 'Backup',
    group: 'Manage',
    needs: 'GET /tenants/{tenant}/backup',
    perTenant: false,
    View: BackupScreen,
  },
]
