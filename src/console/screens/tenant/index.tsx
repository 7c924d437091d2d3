import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { call, caller, can, useLoad, usePoll } from '../../api/index.ts'
import { formatRate, UNKNOWN } from '../../format.ts'
import { tenantProblem } from '../../name-problems.ts'
import { href, navigate, setQuery, useRoute } from '../../router.ts'
import {
  Badge,
  Button,
  Card,
  type Column,
  Empty,
  FormDialog,
  Loaded,
  Page,
  Pager,
  SearchField,
  SilentNodes,
  Table,
  Tabs,
  Text,
  TextField,
} from '../../ui/index.ts'
import { DailyUsage } from '../usage/index.tsx'
import { fullestOf, labelOf, type Quota, QuotaShare, QuotaUsage } from './quotas.tsx'
import { Settings } from './settings.tsx'
import { StateBadge } from './state.tsx'
import { TenantPage } from './tenant.tsx'

/**
 * The console's tenant list sends a separate request for the quotas of each tenant that it shows. To limit that load,
 * its pages are short and it refreshes the quotas infrequently.
 */
const PAGE_SIZE = 20
const QUOTAS_POLL_MS = 10_000
const QUOTA_REQUESTS_MAX = 3

export function TenantsScreen(): VNode {
  const { path, query } = useRoute()
  const tenant = caller.value?.tenant ?? path[1]
  if (tenant !== undefined) return <TenantPage key={tenant} tenant={tenant} tab={path[2]} />
  return <AllTenants view={query.view === 'defaults' || query.view === 'usage' ? query.view : 'list'} />
}

function AllTenants({ view }: { view: 'list' | 'usage' | 'defaults' }): VNode {
  const [name, setName] = useState<string | null>(null)
  const tabs = [
    { id: 'list', label: 'All tenants', href: href(['tenants']) },
    { id: 'usage', label: 'Usage by day', href: href(['tenants'], { view: 'usage' }) },
    { id: 'defaults', label: 'Default settings', href: href(['tenants'], { view: 'defaults' }) },
  ]
  const open = async () => {
    await call('GET /tenants/{tenant}/settings', { params: { tenant: name! } })
    navigate(['tenants', name!, 'settings'])
  }
  return (
    <Page
      title="Tenants"
      description="Each tenant has its own clients, topics, users and limits."
      actions={
        can('PUT /settings') && (
          <Button icon="plus" onClick={() => setName('')}>
            Set up a tenant
          </Button>
        )
      }
    >
      <Tabs label="Tenants" current={view} tabs={tabs} />
      {view === 'list' && <TenantList />}
      {view === 'usage' && <DailyUsage tenant={null} />}
      {view === 'defaults' && <Settings tenant={null} />}
      {name !== null && (
        <FormDialog title="Set up a tenant" action="Open its settings" onSubmit={open} onClose={() => setName(null)}>
          <p>A tenant needs no creation. It is listed once it has a client, stored data or a setting of its own.</p>
          <TextField
            label="Name"
            errors={/tenant/i}
            hint="1 to 64 letters, digits and _ . : @ -"
            required
            value={name}
            onChange={setName}
          />
        </FormDialog>
      )}
    </Page>
  )
}

async function loadQuotas(tenants: readonly string[], signal: AbortSignal): Promise<Map<string, Quota[]>> {
  const loaded = new Map<string, Quota[]>()
  const waiting = [...tenants]
  const work = async () => {
    for (let tenant = waiting.shift(); tenant !== undefined; tenant = waiting.shift()) {
      loaded.set(tenant, (await call('GET /tenants/{tenant}/quotas', { params: { tenant } }, signal)).quotas)
    }
  }
  await Promise.all(Array.from({ length: QUOTA_REQUESTS_MAX }, work))
  return loaded
}

function TenantList(): VNode {
  const { after, prefix = '' } = useRoute().query
  const page = usePoll('GET /tenants', { query: { prefix, after, limit: PAGE_SIZE } }, { keep: true })
  const names = page.data?.tenants.map(({ tenant }) => tenant)
  const quotas = useLoad(names ? JSON.stringify(names) : null, (signal) => loadQuotas(names!, signal), {
    everyMs: QUOTAS_POLL_MS,
    keep: true,
  })
  const quotaOf = (tenant: string, name: string) => quotas.data?.get(tenant)?.find((quota) => quota.name === name)
  type Row = NonNullable<typeof page.data>['tenants'][number]
  const usage = (header: string, name: Quota['name'], used: (row: Row) => number, wide: boolean): Column<Row> => ({
    header,
    wide,
    kind: 'number',
    cell: (row) => (
      <QuotaUsage quota={{ name, kind: 'total', limit: null, ...quotaOf(row.tenant, name), used: used(row) }} />
    ),
  })
  const columns: Column<Row>[] = [
    {
      header: 'Tenant',
      cell: ({ tenant }) => (
        <a href={href(['tenants', tenant])}>
          <Text value={tenant} />
        </a>
      ),
    },
    { header: 'State', cell: (row) => <StateBadge state={row.state} /> },
    {
      header: 'Settings',
      wide: true,
      cell: (row) => (row.configured ? <Badge tone="info">Custom</Badge> : <span class="muted">Default</span>),
    },
    usage('Connections', 'connections', (row) => row.connections, false),
    usage('Persistent sessions', 'persistentSessions', (row) => row.sessions, true),
    usage('Retained topics', 'retainTopics', (row) => row.retained, true),
    {
      header: 'Messages in',
      kind: 'number',
      wide: true,
      cell: (row) => formatRate(quotaOf(row.tenant, 'inboundMessagesPerSecond')?.used),
    },
    {
      header: 'Fullest quota',
      cell: (row) => {
        const fullest = fullestOf(quotas.data?.get(row.tenant) ?? [])
        if (fullest === undefined) return UNKNOWN
        return (
          <>
            <QuotaShare quota={fullest} />
            <small>{labelOf(fullest)}</small>
          </>
        )
      },
    },
  ]
  return (
    <Card flush>
      <div class="toolbar">
        <SearchField
          label="Name starts with"
          value={prefix}
          onChange={(text) => setQuery({ prefix: text.trim(), after: null })}
        />
      </div>
      <Loaded
        resource={{
          ...page,
          ...(page.error === null && quotas.error && { error: quotas.error, updatedAt: quotas.updatedAt }),
        }}
      >
        {({ tenants, next, silent }) => (
          <>
            <SilentNodes nodes={silent} />
            <Table
              label="Tenants"
              rows={tenants}
              rowKey={(row) => row.tenant}
              columns={columns}
              empty={
                <Empty
                  icon="tenants"
                  action={
                    prefix !== '' &&
                    tenantProblem(prefix) === null && (
                      <a class="button" href={href(['tenants', prefix])}>
                        Open {prefix} by name
                      </a>
                    )
                  }
                  title={prefix === '' ? 'No tenants yet' : 'No matching tenants'}
                >
                  A tenant is listed once it has a client, stored data or its own settings.
                </Empty>
              }
            />
            <Pager rows={tenants} next={next} />
          </>
        )}
      </Loaded>
    </Card>
  )
}
