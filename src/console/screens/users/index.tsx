import type { VNode } from 'preact'
import { can } from '../../api/index.ts'
import { href, useRoute } from '../../router.ts'
import { Page, Tabs } from '../../ui/index.ts'
import { Bans } from '../bans/index.tsx'
import { AccessTester } from './access.tsx'
import { Roles } from './roles.tsx'
import { Tokens } from './tokens.tsx'
import { Users } from './users.tsx'

const VIEWS = [
  { id: '', label: 'Users', View: Users, needs: 'GET /tenants/{tenant}/users' },
  { id: 'roles', label: 'User roles', View: Roles, needs: 'GET /tenants/{tenant}/roles' },
  { id: 'access', label: 'Test access', View: AccessTester, needs: 'GET /tenants/{tenant}/users/{name}/access' },
  { id: 'bans', label: 'Bans', View: Bans, needs: 'GET /tenants/{tenant}/bans' },
  { id: 'tokens', label: 'API tokens', View: Tokens, needs: 'GET /tenants/{tenant}/tokens' },
] as const

export function UsersScreen(): VNode {
  const { path } = useRoute()
  const views = VIEWS.filter(({ needs }) => can(needs))
  const { id: current, View } = views.find(({ id }) => id === path[1]) ?? VIEWS[0]
  const tabs = views.map(({ id, label }) => ({ id, label, href: href(id === '' ? ['users'] : ['users', id]) }))
  return (
    <Page
      title="Users"
      description="Who may connect, what they may publish and subscribe to, and who may call the API."
    >
      <Tabs label="Access control" current={current} tabs={tabs} />
      <View />
    </Page>
  )
}
