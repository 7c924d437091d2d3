import type { VNode } from 'preact'
import { call, can, type Resource, type Result, usePoll, useTenant, withCurrentVersion } from '../../api/index.ts'
import { formatCount } from '../../format.ts'
import { isSame } from '../../merge.ts'
import { href, useRoute } from '../../router.ts'
import {
  Badge,
  Button,
  Card,
  type Column,
  confirmAction,
  Empty,
  Icon,
  Loaded,
  Page,
  SilentNodes,
  Table,
  Text,
} from '../../ui/index.ts'
import { RulePage } from './editor.tsx'
import { type Entry, type RuleList, STARTERS } from './rule.ts'
import { effectsOf, LastError, LastWarning, Marks, Summary, Warnings } from './summary.tsx'

const PUT = 'PUT /tenants/{tenant}/rules/{name}'

export function RulesScreen(): VNode {
  const { path, query } = useRoute()
  const [, name = null] = path
  const list = usePoll('GET /tenants/{tenant}/rules', { params: { tenant: useTenant() } })
  // A query parameter selects the form for a new rule, because a path such as `/new` is also a rule's name.
  if (name === null && (query.new === undefined || !can(PUT))) return <ListPage list={list} />
  return <RulePage key={JSON.stringify([name, query.new])} name={name} list={list} />
}

function ListPage({ list }: { list: Resource<RuleList> }): VNode {
  const columns: (Column<Entry> | false)[] = [
    { header: 'Order', kind: 'number', wide: true, cell: (row) => list.data!.rules.indexOf(row) + 1 },
    { header: 'Rule', cell: (row) => <RuleCell entry={row} /> },
    { header: 'Matched', kind: 'number', wide: true, cell: (row) => formatCount(row.counters.matched) },
    {
      header: 'Effects',
      kind: 'number',
      wide: true,
      cell: (row) => effectsOf(row).map((effect) => <div key={effect}>{effect}</div>),
    },
    {
      header: 'Errors',
      kind: 'number',
      wide: true,
      cell: ({ counters: { errors } }) => (errors > 0 ? <Badge tone="bad">{formatCount(errors)}</Badge> : 0),
    },
    can(PUT) && {
      header: 'Actions',
      kind: 'actions',
      cell: (row) => row.source === 'api' && <Actions rule={row.rule} list={list} />,
    },
  ]
  const create = can(PUT) && (
    <a class="button primary" href={href(['rules'], { new: 'rule' })}>
      <Icon name="plus" />
      New rule
    </a>
  )
  const description = 'Rules run in this order. Each sees a message as the earlier ones left it.'
  return (
    <Page title="Message rules" description={description} actions={create}>
      <Card flush>
        <Loaded resource={list}>
          {({ rules, unreachable }) => (
            <>
              <SilentNodes nodes={unreachable} />
              <div class="rules-list">
                <Table
                  label="Message rules"
                  rows={rules}
                  rowKey={(row) => row.rule.name}
                  columns={columns}
                  empty={<NoRules />}
                />
              </div>
            </>
          )}
        </Loaded>
      </Card>
    </Page>
  )
}

function RuleCell({ entry }: { entry: Entry }): VNode {
  const { rule, counters } = entry
  const errors = counters.errors > 0 ? [`${formatCount(counters.errors)} failed`] : []
  return (
    <>
      <div class="row">
        <a href={href(['rules', rule.name])}>
          <Text value={rule.name} />
        </a>
        <Marks entry={entry} />
      </div>
      <Summary rule={rule} />
      <small class="rules-counts">
        {[`${formatCount(counters.matched)} matched`, ...effectsOf(entry), ...errors].join(' · ')}
      </small>
      <small class="rules-error">
        <LastError entry={entry} max={160} />
      </small>
      <Warnings warnings={entry.warnings} />
      <LastWarning entry={entry} />
    </>
  )
}

function NoRules(): VNode {
  return (
    <>
      <Empty icon="rules" title="No rules">
        A rule changes, checks or reacts to messages inside the broker.{' '}
        {can(PUT) ? 'Start from one of these tasks.' : 'An admin can create one.'}
      </Empty>
      {can(PUT) && (
        <div class="rules-starters">
          {STARTERS.map(({ title, description, rule }) => (
            <a key={title} href={href(['rules'], { new: rule.name })}>
              <strong>{title}</strong>
              <small>{description}</small>
            </a>
          ))}
        </div>
      )}
    </>
  )
}

type Saved = Pick<Result<typeof PUT>, 'version' | 'names'>

/** The latest change from the list. The next one waits for it, because each gives the rules a new version. */
let latestChange: Promise<unknown> = Promise.resolve()

/** Each action applies to the rule as it is stored, and so undoes no change that the screen does not show yet. */
function Actions({ rule, list }: { rule: Entry['rule']; list: Resource<RuleList> }): VNode {
  const { name } = rule
  const tenant = useTenant()
  const params = { tenant, name }
  const movable = list.data!.rules.filter(({ source }) => source === 'api').map((entry) => entry.rule.name)
  const [before, after] = [-1, 1].map((step) => movable[movable.indexOf(name) + step])
  const apply = (write: (stored: Entry['rule'], version: number) => Promise<Saved>, fields = {}) => {
    const attempt = async () => {
      const current = await call('GET /tenants/{tenant}/rules', { params: { tenant } })
      const stored = current.rules.find((entry) => entry.rule.name === name)?.rule
      if (stored === undefined) throw new Error('Someone else has deleted this rule.')
      const changed = { ...stored, ...fields }
      const { version, names } = await write(changed, current.version)
      const entries = current.rules.map((entry) => (entry.rule === stored ? { ...entry, rule: changed } : entry))
      const rules = names.flatMap((each) => entries.filter((entry) => entry.rule.name === each))
      list.replace({ ...current, version, rules })
    }
    const run = () => withCurrentVersion(attempt)
    latestChange = latestChange.then(run, run)
    return latestChange
  }
  const put = (
    fields: { enabled?: boolean },
    place: { before?: string | undefined; after?: string | undefined } = {},
  ) => apply((body, version) => call(PUT, { params, query: { version, ...place }, body }), fields)
  const deleteIfShown = async (stored: Entry['rule'], version: number) => {
    if (!isSame(stored, rule)) throw new Error('Nothing was deleted, because someone else has changed this rule.')
    return await call('DELETE /tenants/{tenant}/rules/{name}', { params, query: { version } })
  }
  const remove = () =>
    confirmAction({
      title: `Delete ${name}?`,
      message: 'Its definition and counters are lost. To keep them, disable the rule instead.',
      action: 'Delete rule',
      run: () => apply(deleteIfShown),
      done: 'Rule deleted',
    })
  const enabled = rule.enabled
  const verb = enabled ? 'Disable' : 'Enable'
  const quiet = { small: true, variant: 'ghost' } as const
  return (
    <div class="rules-actions">
      <Button {...quiet} icon="up" label={`Move ${name} up`} disabled={!before} onClick={() => put({}, { before })} />
      <Button {...quiet} icon="down" label={`Move ${name} down`} disabled={!after} onClick={() => put({}, { after })} />
      <Button
        small
        icon={enabled ? 'pause' : 'play'}
        label={`${verb} ${name}`}
        onClick={() => put({ enabled: !enabled })}
      >
        <span class="wide">{verb}</span>
      </Button>
      <Button {...quiet} icon="trash" label={`Delete ${name}`} onClick={remove} />
    </div>
  )
}
