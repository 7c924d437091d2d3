import type { VNode } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import { can, usePoll } from '../../api/index.ts'
import { href } from '../../router.ts'
import { Badge, Notice, Page, Tabs, Text } from '../../ui/index.ts'
import { DailyUsage } from '../usage/index.tsx'
import { DeleteButton, DeletionProgress } from './deletion.tsx'
import { Quotas } from './quotas.tsx'
import { Settings } from './settings.tsx'
import { ResumeButton, StateBadge, SuspendButton, SuspensionNotice } from './state.tsx'

const TABS = [
  { id: 'quotas', label: 'Quotas', View: Quotas },
  { id: 'usage', label: 'Usage by day', View: DailyUsage },
  { id: 'settings', label: 'Settings', View: Settings },
] as const

export function TenantPage({ tenant, tab }: { tenant: string; tab: string | undefined }): VNode {
  const info = usePoll(
    'GET /tenants/{tenant}/state',
    can('GET /tenants/{tenant}/state') ? { params: { tenant } } : null,
  ).data
  // The state of a deleted tenant is "active" again, so the page remembers that it follows a deletion.
  const [followsDeletion, setFollowsDeletion] = useState(false)
  const state = followsDeletion ? 'deleting' : info?.state
  useEffect(() => {
    if (state === 'deleting' && can('GET /tenants/{tenant}/deletion')) setFollowsDeletion(true)
  }, [state])

  // A tenant has no record of its own, so a deleted or mistyped one is "active" too.
  const listed = usePoll('GET /tenants', can('GET /tenants') ? { query: { prefix: tenant, limit: 1 } } : null).data
  const isUnused = state === 'active' && listed?.silent.length === 0 && listed.tenants[0]?.tenant !== tenant

  const current = TABS.find(({ id }) => id === tab) ?? TABS[0]
  const tabs = TABS.map(({ id, label }) => ({ id, label, href: href(['tenants', tenant, id]) }))
  const actions = state !== 'deleting' && (
    <>
      {['Clients', 'Topics', 'Users'].map((screen) => (
        <a key={screen} class="button" href={href([screen.toLowerCase()], { tenant })}>
          {screen}
        </a>
      ))}
      {state === 'active' && can('POST /tenants/{tenant}/suspend') && <SuspendButton tenant={tenant} />}
      {state === 'suspended' && can('POST /tenants/{tenant}/resume') && <ResumeButton tenant={tenant} />}
      {can('DELETE /tenants/{tenant}') && <DeleteButton tenant={tenant} onStarted={() => setFollowsDeletion(true)} />}
    </>
  )
  const title = (
    <span class="row">
      <Text value={tenant} /> {isUnused ? <Badge>Not in use</Badge> : state && <StateBadge state={state} />}
    </span>
  )
  const back = can('GET /tenants') && { back: { href: href(['tenants']), label: 'Tenants' } }
  return (
    <Page title={title} description="Usage and limits across all nodes." actions={actions} {...back}>
      {followsDeletion ? (
        <DeletionProgress tenant={tenant} />
      ) : (
        <>
          {info?.state === 'suspended' && <SuspensionNotice info={info} />}
          {isUnused && (
            <Notice title="This tenant has no clients, sessions, retained messages or settings.">
              It may be new, deleted or mistyped.
            </Notice>
          )}
          <Tabs label="Tenant" current={current.id} tabs={tabs} />
          <current.View tenant={tenant} />
        </>
      )}
    </Page>
  )
}
