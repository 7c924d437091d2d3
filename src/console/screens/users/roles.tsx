import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { call, can, type Result, usePoll, useTenant, withCurrentVersion } from '../../api/index.ts'
import { plural } from '../../format.ts'
import { isSame } from '../../merge.ts'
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
  SearchField,
  Select,
  Table,
  Text,
  TextField,
  toast,
  useDraft,
  visible,
} from '../../ui/index.ts'
import { Effect, PAGE_SIZE, Warnings } from './common.tsx'
import { LimitFields, LimitList, limitTexts } from './limits.tsx'

type Role = Result<'GET /tenants/{tenant}/roles/{name}'>
type Rule = Role['rules'][number]

const ACTIONS = { both: 'Publish and subscribe', publish: 'Publish', subscribe: 'Subscribe' } as const
const NEW_RULE: Rule = { effect: 'allow', action: 'both', topics: [] }
/**
 * The list of roles shows at most this many rules per role, and this many topics per rule. The role editor shows all of
 * them.
 */
const LISTED_MAX = 8

export function Roles(): VNode {
  const tenant = useTenant()
  const { prefix, after } = useRoute().query
  const query = { prefix, after, limit: PAGE_SIZE }
  const page = usePoll('GET /tenants/{tenant}/roles', { params: { tenant }, query }, { keep: true })
  const [edited, setEdited] = useState<Role | 'new' | null>(null)
  const mayChange = can('PUT /tenants/{tenant}/roles/{name}')
  const columns: (Column<Role> | false)[] = [
    {
      header: 'Role',
      cell: ({ name }) => (
        <>
          <Text mono value={name} />
          {name === 'default' && <small>For users without a role</small>}
        </>
      ),
    },
    {
      header: 'ACL entries',
      cell: (role) => (
        <>
          <RuleList rules={role.rules} />
          <LimitList of={role} />
          <Warnings of={role} />
        </>
      ),
    },
    mayChange && {
      header: 'Actions',
      kind: 'actions',
      cell: (role) => (
        <>
          <Button
            small
            variant="ghost"
            icon="edit"
            label={`Edit ${visible(role.name)}`}
            onClick={() => setEdited(role)}
          />
          <Button
            small
            variant="ghost"
            icon="trash"
            label={`Delete ${visible(role.name)}`}
            disabled={role.name === 'default' && role.rules.length === 0 && role.limits === undefined}
            onClick={() => confirmDelete(role)}
          />
        </>
      ),
    },
  ]
  return (
    <Card flush>
      <div class="toolbar">
        <SearchField
          label="Name begins with"
          value={prefix ?? ''}
          onChange={(text) => setQuery({ prefix: text, after: null })}
        />
        {mayChange && (
          <div class="users-actions">
            <Button variant="primary" icon="plus" onClick={() => setEdited('new')}>
              New role
            </Button>
          </div>
        )}
      </div>
      <Loaded resource={page}>
        {({ roles, next }) => (
          <>
            <Table
              label="Roles"
              rows={roles}
              rowKey={(row) => row.name}
              columns={columns}
              empty={
                <Empty title="No matching roles">Clear the search. A role that does not exist grants nothing.</Empty>
              }
            />
            <Pager rows={roles} next={next}>
              The first matching entry wins. What no entry allows is denied.
            </Pager>
          </>
        )}
      </Loaded>
      {edited !== null && (
        <RoleDialog tenant={tenant} role={edited === 'new' ? null : edited} onClose={() => setEdited(null)} />
      )}
    </Card>
  )
}

function RuleList({ rules }: { rules: readonly Rule[] }): VNode {
  const [isComplete, setComplete] = useState(false)
  if (rules.length === 0) return <span class="muted">No ACL entries: grants nothing</span>
  const max = isComplete ? Number.POSITIVE_INFINITY : LISTED_MAX
  const isCut = rules.length > max || rules.some(({ topics }) => topics.length > max)
  return (
    <div class="users-rules">
      {rules.slice(0, max).map(({ effect, action, topics }, index) => (
        <div key={index} class="row">
          <span class="users-effect">
            <Effect effect={effect} />
          </span>
          <span class="users-action muted">{ACTIONS[action]}</span>
          {topics.slice(0, max).map((topic) => (
            <span key={topic} class="users-topic">
              <Text mono value={topic} />
            </span>
          ))}
        </div>
      ))}
      {isCut && (
        <Button small variant="ghost" onClick={() => setComplete(true)}>
          Show all of {plural(rules.length, 'ACL entry', 'ACL entries')}
        </Button>
      )}
    </div>
  )
}

function confirmDelete({ tenant, name }: Role): void {
  confirmAction({
    title: (
      <>
        Delete role <Text value={name} />?
      </>
    ),
    message:
      name === 'default'
        ? 'The role then allows nothing. It cannot be deleted while a user has it, or has no role.'
        : 'It cannot be deleted while a user has it. Clients that get it from a token or a certificate lose its ACL entries.',
    action: 'Delete role',
    run: () => call('DELETE /tenants/{tenant}/roles/{name}', { params: { tenant, name } }),
    done: 'Role deleted',
  })
}

function draftOf(role: Role | null) {
  return { rules: role?.rules ?? [NEW_RULE], limits: limitTexts(role?.limits) }
}

function RoleDialog({ tenant, role, onClose }: { tenant: string; role: Role | null; onClose(): void }): VNode {
  const [name, setName] = useState(role?.name ?? '')
  const { draft, setDraft, save: saveDraft, notice } = useDraft('role', draftOf(role))
  const { rules, limits } = draft
  const setRules = (rules: Rule[]) => setDraft({ ...draft, rules })
  const change = (index: number, fields: Partial<Rule>) => setRules(rules.with(index, { ...rules[index]!, ...fields }))
  const moveUp = (index: number) => setRules(rules.toSpliced(index - 1, 2, rules[index]!, rules[index - 1]!))
  const save = async () => {
    let stored: Role | undefined
    // Unlike a request for one role, the list has no error if the role is absent.
    const read = async () => {
      const query = { prefix: name, limit: 1 }
      const { roles } = await call('GET /tenants/{tenant}/roles', { params: { tenant }, query })
      stored = roles.find((each) => each.name === name)
      return { draft: stored === undefined ? null : draftOf(stored), version: stored?.version ?? 0 }
    }
    const write = (version: number) => {
      const typed = rules.map((rule) => ({ ...rule, topics: rule.topics.filter((topic) => topic !== '') }))
      // The initial default role keeps its full access unless its rules are edited.
      const body =
        stored?.initial && isSame(typed, stored.rules) ? { limits, version } : { rules: typed, limits, version }
      return call('PUT /tenants/{tenant}/roles/{name}', { params: { tenant, name }, body })
    }
    const create = async () => {
      if ((await read()).draft !== null) throw new Error(`The role "${name}" exists. Edit it, or choose another name.`)
      return await write(0)
    }
    await (role === null ? withCurrentVersion(create) : saveDraft(read, write))
    toast('Role saved')
  }
  return (
    <FormDialog
      wide
      title={
        role === null ? (
          'New role'
        ) : (
          <>
            Edit role <Text value={name} />
          </>
        )
      }
      action="Save role"
      onSubmit={save}
      onClose={onClose}
    >
      {role === null && (
        <TextField
          label="Name"
          errors={/role name|"name"|^The role .* exists/}
          required
          mono
          holds="name"
          value={name}
          onChange={setName}
        />
      )}
      <p class="muted">
        The first matching ACL entry wins, and a change also affects connected clients. In a topic filter,{' '}
        <code>%u</code> is the user, <code>%c</code> the client id and <code>%t</code> the tenant.
      </p>
      {rules.map((rule, index) => (
        <fieldset key={index} class="users-rule" aria-label={`ACL entry ${index + 1}`}>
          <Select
            label="Effect"
            value={rule.effect}
            onChange={(effect) => change(index, { effect })}
            options={[
              ['allow', 'Allow'],
              ['deny', 'Deny'],
            ]}
          />
          <Select
            label="Action"
            value={rule.action}
            onChange={(action) => change(index, { action })}
            options={Object.entries(ACTIONS) as [Rule['action'], string][]}
          />
          <TextField
            label="Topic filters, one per line"
            errors={new RegExp(`^Invalid ACL entry ${index + 1} of |^"rules\\.${index}\\.`)}
            required
            mono
            holds="patterns"
            placeholder="devices/%c/#"
            rows={Math.min(Math.max(rule.topics.length, 1), LISTED_MAX)}
            value={rule.topics.join('\n')}
            onChange={(text) => change(index, { topics: text.split('\n') })}
          />
          <div class="users-rule-buttons">
            <Button
              small
              variant="ghost"
              icon="up"
              label="Move up"
              disabled={index === 0}
              onClick={() => moveUp(index)}
            />
            <Button
              small
              variant="ghost"
              icon="trash"
              label="Remove ACL entry"
              onClick={() => setRules(rules.toSpliced(index, 1))}
            />
          </div>
        </fieldset>
      ))}
      <div>
        <Button small icon="plus" onClick={() => setRules([...rules, NEW_RULE])}>
          Add ACL entry
        </Button>
      </div>
      <LimitFields value={limits} onChange={(limits) => setDraft({ ...draft, limits })} />
      {notice}
    </FormDialog>
  )
}
