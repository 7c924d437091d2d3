import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { call, can, type Result, useLoad, useTenant } from '../../api/index.ts'
import { setQuery, useRoute } from '../../router.ts'
import {
  Badge,
  Button,
  Card,
  type Column,
  CopyButton,
  confirmAction,
  Dialog,
  Empty,
  FormDialog,
  Loaded,
  Notice,
  Pager,
  Segmented,
  Select,
  Table,
  Text,
  TextField,
  Time,
  visible,
} from '../../ui/index.ts'
import { Expiry, LIFETIMES, PAGE_SIZE } from './common.tsx'

type Token = Result<'GET /tokens'>['tokens'][number]
type Role = Token['role']

const ROLES: Readonly<Record<Role, string>> = {
  read: 'Views state and metrics, but no payloads.',
  publish: 'Also sends and reads messages.',
  operate: 'Also manages clients, bans and nodes.',
  admin: 'Also manages users, tokens, settings and backups.',
}

const COLUMNS: Column<Token>[] = [
  { header: 'Name', cell: ({ name }) => <Text mono value={name} /> },
  { header: 'API role', cell: ({ role }) => <Badge tone={role === 'admin' ? 'info' : 'neutral'}>{role}</Badge> },
  {
    header: 'Tenant',
    cell: ({ tenant }) => (tenant === null ? <span class="muted">All</span> : <Text value={tenant} />),
  },
  { header: 'Created', wide: true, cell: (token) => <Time at={token.createdMs} /> },
  { header: 'Expires', wide: true, cell: (token) => <Expiry at={token.expiresMs} /> },
  {
    header: 'Actions',
    kind: 'actions',
    cell: (token) => (
      <Button small label={`Revoke ${visible(token.name)}`} onClick={() => confirmRevoke(token)}>
        Revoke
      </Button>
    ),
  },
]

export function Tokens(): VNode {
  const tenant = useTenant()
  const { scope, after } = useRoute().query
  const isAll = can('GET /tokens') && scope !== 'tenant'
  const query = { after, limit: PAGE_SIZE }
  const page = useLoad(JSON.stringify([isAll, tenant, after]), (signal) =>
    isAll
      ? call('GET /tokens', { query }, signal)
      : call('GET /tenants/{tenant}/tokens', { params: { tenant }, query }, signal),
  )
  const [isAdding, setAdding] = useState(false)
  const [secret, setSecret] = useState<string | null>(null)
  return (
    <Card flush>
      <div class="toolbar">
        {can('GET /tokens') && (
          <Segmented
            label="Scope"
            value={isAll ? '' : 'tenant'}
            onChange={(next) => setQuery({ scope: next, after: null })}
            options={[
              ['', 'All tokens'],
              ['tenant', 'This tenant'],
            ]}
          />
        )}
        <div class="users-actions">
          <Button variant="primary" icon="plus" onClick={() => setAdding(true)}>
            New token
          </Button>
        </div>
      </div>
      <Loaded resource={page}>
        {({ tokens, next }) => (
          <>
            <Table
              label="API tokens"
              rows={tokens}
              rowKey={(row) => `${row.tenant ?? ''} ${row.name}`}
              columns={COLUMNS}
              empty={
                <Empty icon="key" title="No stored tokens">
                  Create a token for each person or program that uses the console or the API.
                </Empty>
              }
            />
            <Pager rows={tokens} next={next}>
              Tokens from configuration files are not listed.
            </Pager>
          </>
        )}
      </Loaded>
      {isAdding && <TokenDialog tenant={tenant} onCreated={setSecret} onClose={() => setAdding(false)} />}
      {secret !== null && !isAdding && (
        <Dialog title="Token created" onClose={() => setSecret(null)}>
          <Notice tone="warn" title="Copy the token now.">
            It cannot be shown again.
          </Notice>
          <div class="users-secret">
            <code>{secret}</code>
            <CopyButton value={secret} label="Copy the token" />
          </div>
          <div class="row form-footer">
            <Button variant="primary" onClick={() => setSecret(null)}>
              Done
            </Button>
          </div>
        </Dialog>
      )}
    </Card>
  )
}

function confirmRevoke({ tenant, name }: Token): void {
  confirmAction({
    title: (
      <>
        Revoke token <Text value={name} />?
      </>
    ),
    message: 'Every program and console that uses it loses access immediately. This cannot be undone.',
    action: 'Revoke token',
    run: () =>
      tenant === null
        ? call('DELETE /tokens/{name}', { params: { name } })
        : call('DELETE /tenants/{tenant}/tokens/{name}', { params: { tenant, name } }),
    done: 'Token revoked',
  })
}

function TokenDialog({
  tenant,
  onCreated,
  onClose,
}: {
  tenant: string
  onCreated(secret: string): void
  onClose(): void
}): VNode {
  const [name, setName] = useState('')
  const [role, setRole] = useState<Role>('read')
  const [scope, setScope] = useState<'tenant' | 'all'>('tenant')
  const [seconds, setSeconds] = useState('2592000')
  const create = async () => {
    const body = { name, role, expiresSeconds: seconds === '' ? undefined : Number(seconds) }
    const { token } = await (scope === 'all'
      ? call('POST /tokens', { body })
      : call('POST /tenants/{tenant}/tokens', { params: { tenant }, body }))
    onCreated(token)
  }
  return (
    <FormDialog title="New API token" action="Create token" onSubmit={create} onClose={onClose}>
      <TextField
        label="Name"
        errors={/token name|"name"|exists/}
        hint="1 to 64 letters, digits and _ @ -. The audit log shows it."
        required
        mono
        value={name}
        onChange={setName}
      />
      <Select
        label="API role"
        errors={/"role"|the role/}
        hint={ROLES[role]}
        value={role}
        onChange={(next) => setRole(next)}
        options={Object.keys(ROLES) as Role[]}
      />
      <div class="fields">
        <Select
          label="Valid for"
          value={scope}
          onChange={(next) => setScope(next)}
          disabled={!can('POST /tokens')}
          options={[
            ['tenant', `Tenant ${tenant}`],
            ['all', 'The whole cluster'],
          ]}
        />
        <Select label="Expires after" value={seconds} onChange={setSeconds} options={LIFETIMES} />
      </div>
    </FormDialog>
  )
}
