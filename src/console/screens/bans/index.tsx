import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { call, can, type Result, useLoad, useTenant } from '../../api/index.ts'
import { setQuery, useRoute } from '../../router.ts'
import {
  Button,
  Card,
  type Column,
  confirmAction,
  Empty,
  FormDialog,
  Loaded,
  Pager,
  Segmented,
  Select,
  Table,
  Text,
  TextField,
  Time,
  visible,
} from '../../ui/index.ts'
import { Expiry, LIFETIMES, PAGE_SIZE, Warnings } from '../users/common.tsx'
import { addBan } from './ban.tsx'

type Ban = Result<'GET /bans'>['bans'][number]
type Kind = Ban['kind']

const KINDS: Readonly<Record<Kind, { label: string; hint: string }>> = {
  client: { label: 'Client id', hint: 'The exact client id.' },
  user: { label: 'User', hint: 'The user’s name, without its tenant.' },
  address: { label: 'Address', hint: 'An IP address, or a range such as 203.0.113.0/24.' },
  certificate: { label: 'Certificate', hint: 'The SHA-256 fingerprint of the client certificate.' },
}
const KIND_OPTIONS = Object.entries(KINDS).map(([kind, { label }]) => [kind as Kind, label] as const)

export function Bans(): VNode {
  const selected = useTenant()
  const { scope, after, kind: wanted } = useRoute().query
  const tenant = scope === 'all' && can('GET /bans') ? null : selected
  const kind = KIND_OPTIONS.find(([each]) => each === wanted)?.[0]
  const query = { kind, after, limit: PAGE_SIZE }
  const page = useLoad(JSON.stringify([tenant, query]), (signal) =>
    tenant === null
      ? call('GET /bans', { query }, signal)
      : call('GET /tenants/{tenant}/bans', { params: { tenant }, query }, signal),
  )
  const [isAdding, setAdding] = useState(false)
  const mayChange = can('PUT /tenants/{tenant}/bans/{kind}/{value}')
  const columns: (Column<Ban> | false)[] = [
    {
      header: 'Banned',
      cell: (ban) => (
        <>
          <Text mono value={ban.value} />
          <small>{KINDS[ban.kind].label}</small>
          <Warnings of={ban} />
        </>
      ),
    },
    { header: 'Reason', wide: true, cell: ({ reason }) => <Text value={reason} /> },
    { header: 'Created', wide: true, cell: (ban) => <Time at={ban.createdMs} /> },
    { header: 'Expires', cell: (ban) => <Expiry at={ban.expiresMs} /> },
    mayChange && {
      header: 'Actions',
      kind: 'actions',
      cell: (ban) => (
        <Button small label={`Lift the ban of ${visible(ban.value)}`} onClick={() => confirmLift(ban)}>
          Lift
        </Button>
      ),
    },
  ]
  return (
    <Card flush>
      <div class="toolbar">
        {can('GET /bans') && (
          <Segmented
            label="Scope"
            value={tenant === null ? 'all' : ''}
            onChange={(next) => setQuery({ scope: next, after: null })}
            options={[
              ['', 'This tenant'],
              ['all', 'Cluster-wide'],
            ]}
          />
        )}
        <Select<Kind | ''>
          label="Kind of ban"
          hideLabel
          value={kind ?? ''}
          onChange={(next) => setQuery({ kind: next, after: null })}
          options={[['', 'All kinds'], ...KIND_OPTIONS]}
        />
        {mayChange && (
          <div class="users-actions">
            <Button variant="primary" icon="ban" onClick={() => setAdding(true)}>
              New ban
            </Button>
          </div>
        )}
      </div>
      <Loaded resource={page}>
        {({ bans, next }) => (
          <>
            <Table
              label="Bans"
              rows={bans}
              rowKey={(row) => `${row.kind} ${row.value}`}
              columns={columns}
              empty={
                <Empty icon="ban" title="No bans">
                  Ban a client id, user, address or certificate to disconnect it and keep it out.
                </Empty>
              }
            />
            <Pager rows={bans} next={next}>
              {tenant !== null && 'Cluster-wide bans also apply to this tenant.'}
            </Pager>
          </>
        )}
      </Loaded>
      {isAdding && <BanDialog tenant={tenant} onClose={() => setAdding(false)} />}
    </Card>
  )
}

function confirmLift({ tenant, kind, value }: Ban): void {
  confirmAction({
    title: 'Lift this ban?',
    message: (
      <>
        Clients that match <Text mono value={value} /> can connect again.
      </>
    ),
    action: 'Lift ban',
    run: () =>
      tenant === null
        ? call('DELETE /bans/{kind}/{value}', { params: { kind, value } })
        : call('DELETE /tenants/{tenant}/bans/{kind}/{value}', { params: { tenant, kind, value } }),
    done: 'Ban lifted',
  })
}

function BanDialog({ tenant, onClose }: { tenant: string | null; onClose(): void }): VNode {
  const [kind, setKind] = useState<Kind>('client')
  const [value, setValue] = useState('')
  const [seconds, setSeconds] = useState('86400')
  const [reason, setReason] = useState('')
  const save = async () => {
    const body = { reason, seconds: seconds === '' ? null : Number(seconds) }
    await addBan({ scope: tenant, params: { kind, value }, body }, 'Ban created')
  }
  return (
    <FormDialog
      danger
      title={
        tenant === null ? (
          'New ban in all tenants'
        ) : (
          <>
            New ban in <Text value={tenant} />
          </>
        )
      }
      action="Ban and disconnect"
      onSubmit={save}
      onClose={onClose}
    >
      <div class="fields">
        <Select label="Ban by" value={kind} onChange={(next) => setKind(next)} options={KIND_OPTIONS} />
        <Select label="Expires after" value={seconds} onChange={setSeconds} options={LIFETIMES} />
      </div>
      <TextField
        label={KINDS[kind].label}
        errors={/^Invalid ban: (?!the reason|a time)|"value"/}
        hint={KINDS[kind].hint}
        required
        mono
        holds="name"
        doubt={
          kind === 'user' &&
          value.includes('/') &&
          `"${visible(value)}" has a /, but a ban takes the name without its tenant.`
        }
        value={value}
        onChange={setValue}
      />
      <TextField
        label="Reason"
        errors={/: the reason|^"reason"/}
        hint="A note for operators. Clients never see it."
        value={reason}
        onChange={setReason}
      />
    </FormDialog>
  )
}
