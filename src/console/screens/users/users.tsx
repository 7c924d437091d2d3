import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { call, can, download, type Result, usePoll, useTenant } from '../../api/index.ts'
import { plural } from '../../format.ts'
import { href, setQuery, useRoute } from '../../router.ts'
import {
  Badge,
  Button,
  Card,
  Checkbox,
  type Column,
  confirmAction,
  Empty,
  FormDialog,
  Icon,
  Loaded,
  Notice,
  Pager,
  SearchField,
  Select,
  Table,
  Text,
  TextField,
  Time,
  toast,
  useDraft,
  visible,
} from '../../ui/index.ts'
import { PAGE_SIZE, Warnings } from './common.tsx'
import { ImportDialog } from './import.tsx'
import { LimitFields, LimitList, limitTexts } from './limits.tsx'
import { showGenerated, UnsavedSecrets } from './secrets.tsx'

type User = Result<'GET /tenants/{tenant}/users/{name}'>

/** Maximum number of roles listed in the form for editing a user. If there are more, the form shows a search box. */
const OFFERED_ROLES_MAX = 200

export function Users(): VNode {
  const tenant = useTenant()
  const { prefix, after } = useRoute().query
  const query = { prefix, after, limit: PAGE_SIZE }
  const page = usePoll('GET /tenants/{tenant}/users', { params: { tenant }, query }, { keep: true })
  const [dialog, setDialog] = useState<User | 'new' | 'import' | null>(null)
  const mayChange = can('POST /tenants/{tenant}/users')
  const close = () => setDialog(null)
  const columns: (Column<User> | false)[] = [
    {
      header: 'User',
      cell: (user) => (
        <>
          <Text mono value={user.name} />
          <LimitList of={user} />
          <Warnings of={user} />
        </>
      ),
    },
    {
      header: 'State',
      cell: (user) => (user.disabled ? <Badge tone="warn">Disabled</Badge> : <Badge tone="ok">Enabled</Badge>),
    },
    {
      header: 'User roles',
      wide: true,
      cell: ({ roles }) => (
        <div class="row">
          {(roles.length === 0 ? ['default'] : roles).map((role) => (
            <a key={role} class="users-role" href={href(['users', 'roles'], { prefix: role })}>
              <Text value={role} max={64} />
            </a>
          ))}
        </div>
      ),
    },
    { header: 'Login', wide: true, cell: (user) => (user.hasPassword ? 'Password' : 'Certificate only') },
    {
      header: 'Client id',
      wide: true,
      cell: ({ clientId }) => (clientId === null ? <span class="muted">Any</span> : <Text mono value={clientId} />),
    },
    { header: 'Created', wide: true, cell: (user) => <Time at={user.createdMs} /> },
    {
      header: 'Actions',
      kind: 'actions',
      cell: (user) => (
        <>
          <a
            class="button ghost small"
            title="Test access"
            aria-label={`Test access of ${visible(user.name)}`}
            href={href(['users', 'access'], { user: user.name })}
          >
            <Icon name="key" />
          </a>
          {mayChange && (
            <Button
              small
              variant="ghost"
              icon="edit"
              label={`Edit ${visible(user.name)}`}
              onClick={() => setDialog(user)}
            />
          )}
          {mayChange && (
            <Button
              small
              variant="ghost"
              icon="trash"
              label={`Delete ${visible(user.name)}`}
              onClick={() => confirmDelete(user)}
            />
          )}
        </>
      ),
    },
  ]
  const exportUsers = async () => {
    const { filename } = await download('GET /tenants/{tenant}/user-export', { params: { tenant } })
    toast(`Saved ${filename}. It contains password hashes.`)
  }
  return (
    <>
      <UnsavedSecrets />
      {page.data?.active === false && (
        <Notice tone="warn" title="This node does not use these users for logins.">
          They apply once the nodes run with <code>plugins.auth: builtin</code>. Bans and API tokens apply in any case.
        </Notice>
      )}
      <Card flush>
        <div class="toolbar">
          <SearchField
            label="Name begins with"
            value={prefix ?? ''}
            onChange={(text) => setQuery({ prefix: text, after: null })}
          />
          {mayChange && (
            <div class="row users-actions">
              <Button onClick={() => setDialog('import')}>Import</Button>
              <Button onClick={exportUsers}>Export</Button>
              <Button variant="primary" icon="plus" onClick={() => setDialog('new')}>
                New user
              </Button>
            </div>
          )}
        </div>
        <Loaded resource={page}>
          {({ users, next, total }) => (
            <>
              <Table
                label="Users"
                rows={users}
                rowKey={(row) => row.name}
                columns={columns}
                empty={
                  total > 0 ? (
                    <Empty title="No matching users">Clear the search.</Empty>
                  ) : (
                    <Empty icon="users" title="No users in this tenant">
                      An admin can create one, or import a CSV, JSON Lines or Mosquitto password file.
                    </Empty>
                  )
                }
              />
              <Pager rows={users} next={next}>
                {total > 0 && `${plural(total, 'user')} in this tenant`}
              </Pager>
            </>
          )}
        </Loaded>
      </Card>
      {dialog === 'import' && <ImportDialog tenant={tenant} onClose={close} />}
      {dialog !== null && dialog !== 'import' && (
        <UserDialog
          tenant={tenant}
          user={dialog === 'new' ? null : dialog}
          tenantFromUser={page.data?.tenantFromUser ?? true}
          onClose={close}
        />
      )}
    </>
  )
}

function confirmDelete({ tenant, name }: User): void {
  confirmAction({
    title: (
      <>
        Delete user <Text value={name} />?
      </>
    ),
    message: 'Its clients are disconnected and cannot log in again. Their persistent sessions remain.',
    action: 'Delete user',
    run: () => call('DELETE /tenants/{tenant}/users/{name}', { params: { tenant, name } }),
    done: 'User deleted',
  })
}

interface UserDialogProps {
  tenant: string
  user: User | null
  tenantFromUser: boolean
  onClose(): void
}

function draftOf(user: User | null) {
  return {
    certificateOnly: user?.hasPassword === false,
    roles: user?.roles ?? [],
    clientId: user?.clientId ?? '',
    disabled: user?.disabled ?? false,
    limits: limitTexts(user?.limits),
  }
}

async function readDraft(params: { tenant: string; name: string }) {
  const stored = await call('GET /tenants/{tenant}/users/{name}', { params })
  return { draft: draftOf(stored), version: stored.version }
}

function UserDialog({ tenant, user, tenantFromUser, onClose }: UserDialogProps): VNode {
  const [name, setName] = useState(user?.name ?? '')
  const { draft, setDraft, save: saveDraft, notice } = useDraft('user', draftOf(user))
  const { certificateOnly, roles, clientId, disabled, limits } = draft
  const change = (fields: Partial<typeof draft>) => setDraft({ ...draft, ...fields })
  const [password, setPassword] = useState('')
  const [generate, setGenerate] = useState(false)
  const params = { tenant, name }
  const save = () =>
    showGenerated(async () => {
      const given = generate ? { generatePassword: true } : password === '' ? {} : { password }
      const login = certificateOnly ? { passwordHash: null } : given
      const body = { ...login, roles, disabled, limits, clientId: clientId === '' ? null : clientId }
      const saved = await (user === null
        ? call('POST /tenants/{tenant}/users', { params: { tenant }, body: { name, ...body } })
        : saveDraft(
            () => readDraft(params),
            (version) => call('PUT /tenants/{tenant}/users/{name}', { params, body: { ...body, version } }),
          ))
      toast(user === null ? 'User created' : 'User saved')
      const isQualified = tenantFromUser && (tenant !== 'default' || name.includes('/'))
      return saved.password === undefined
        ? null
        : { username: isQualified ? `${tenant}/${name}` : name, password: saved.password }
    })
  const isDisabling = disabled && user?.disabled === false
  return (
    <FormDialog
      title={
        user === null ? (
          'New user'
        ) : (
          <>
            Edit user <Text value={name} />
          </>
        )
      }
      action={user === null ? 'Create user' : isDisabling ? 'Save and disconnect' : 'Save'}
      danger={isDisabling}
      onSubmit={save}
      onClose={onClose}
    >
      {user === null && <NameField tenant={tenant} tenantFromUser={tenantFromUser} name={name} onChange={setName} />}
      <TextField
        label="Password"
        errors={/: (a|the) password|^"password"/}
        type="password"
        required={!user?.hasPassword}
        disabled={certificateOnly || generate}
        value={password}
        onChange={setPassword}
        hint={
          user?.hasPassword &&
          !generate &&
          'Leave it empty to keep the current password. A new one disconnects clients.'
        }
      />
      <Checkbox
        label={user?.hasPassword ? 'Generate a new secret' : 'Generate a secret'}
        hint={
          user?.hasPassword
            ? 'It is shown once. The current one stops working, and its clients are disconnected.'
            : 'Recommended for devices. It is shown once.'
        }
        disabled={certificateOnly}
        value={generate && !certificateOnly}
        onChange={setGenerate}
      />
      <Checkbox
        label="Log in only with a client certificate"
        value={certificateOnly}
        onChange={(certificateOnly) => change({ certificateOnly })}
      />
      <RolePicker tenant={tenant} roles={roles} onChange={(roles) => change({ roles })} />
      <TextField
        label="Client id"
        errors={/client id|^"clientId"/}
        mono
        holds="name"
        placeholder="Any"
        hint="If set, the user may connect only with this client id."
        value={clientId}
        onChange={(clientId) => change({ clientId })}
      />
      <Checkbox
        label="Disabled"
        hint="A disabled user is disconnected and cannot log in."
        value={disabled}
        onChange={(disabled) => change({ disabled })}
      />
      <LimitFields value={limits} onChange={(limits) => change({ limits })} />
      {notice}
    </FormDialog>
  )
}

interface NameFieldProps extends Pick<UserDialogProps, 'tenant' | 'tenantFromUser'> {
  name: string
  onChange(name: string): void
}

function NameField({ tenant, tenantFromUser, name, onChange }: NameFieldProps): VNode {
  return (
    <TextField
      label="Name"
      errors={/^Invalid user name|^"name"|already exists/}
      required
      mono
      holds="name"
      doubt={
        tenantFromUser && name.includes('/') && `This user would have to log in as "${visible(`${tenant}/${name}`)}".`
      }
      value={name}
      onChange={onChange}
      hint={
        tenant !== 'default' && (
          <>
            Clients log in as <Text mono value={`${tenant}/${name || 'NAME'}`} />.
          </>
        )
      }
    />
  )
}

function RolePicker({
  tenant,
  roles,
  onChange,
}: {
  tenant: string
  roles: string[]
  onChange(roles: string[]): void
}): VNode {
  const [prefix, setPrefix] = useState('')
  const query = { prefix: prefix || undefined, limit: OFFERED_ROLES_MAX }
  const known = usePoll('GET /tenants/{tenant}/roles', { params: { tenant }, query }, { everyMs: null, keep: true })
  return (
    <div class="field">
      <Loaded resource={known}>
        {({ roles: offered, next }) => (
          <>
            <Select
              label="User roles"
              value=""
              onChange={(role) => role !== '' && onChange([...roles, role])}
              options={[
                ['', 'Add a role…'],
                ...offered.map(({ name }) => name).filter((name) => !roles.includes(name)),
              ]}
              hint={
                roles.length === 0
                  ? 'Without a role, the role “default” applies.'
                  : 'Their ACL entries are checked in this order.'
              }
            />
            {(next !== null || prefix !== '') && (
              <TextField label="Filter roles by prefix" value={prefix} onChange={setPrefix} />
            )}
          </>
        )}
      </Loaded>
      <div class="row">
        {roles.map((role) => (
          <span key={role} class="users-role">
            <Text value={role} max={64} />
            <Button
              small
              variant="ghost"
              icon="close"
              label={`Remove role ${visible(role)}`}
              onClick={() => onChange(roles.filter((each) => each !== role))}
            />
          </span>
        ))}
      </div>
    </div>
  )
}
