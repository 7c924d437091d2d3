import type { VNode } from 'preact'
import { useLayoutEffect, useState } from 'preact/hooks'
import { call, can, type Resource, refreshAll, useTenant, withCurrentVersion } from '../../api/index.ts'
import { formatCount } from '../../format.ts'
import { href, navigate, useRoute } from '../../router.ts'
import {
  Button,
  Card,
  Details,
  Empty,
  Form,
  Loaded,
  Notice,
  Page,
  Select,
  SilentNodes,
  Text,
  toast,
  useDraft,
  useLeaveWarning,
} from '../../ui/index.ts'
import { DeadLetters } from '../dead-letters/dead-letters.tsx'
import { Help, RuleFields } from './fields.tsx'
import { draftOf, type Entry, type Rule, type RuleList, ruleOf, STARTERS } from './rule.ts'
import { Definition, effectsOf, LastError, LastWarning, Marks, Warnings } from './summary.tsx'
import { TestPanel } from './test.tsx'

/** The start of the API's error for a mistake in a rule: the rule, then the field and the position in it, from 1. */
const MISTAKE = /^Rule (?:"([^"]*)"|\d+)(?:, (.+?)(?:, position (\d+))?)?: /

/** The page of the rule `name`, or of a new rule if `name` is null. */
export function RulePage({ name, list }: { name: string | null; list: Resource<RuleList> }): VNode {
  const tenant = useTenant()
  const entry = list.data?.rules.find(({ rule }) => rule.name === name)
  const title = name === null ? 'New rule' : <Text value={name} />
  return (
    <Page
      title={title}
      back={{ href: href(['rules']), label: 'Message rules' }}
      actions={entry && <Marks entry={entry} />}
    >
      <Loaded resource={list}>{(data) => <Content name={name} entry={entry} list={data} />}</Loaded>
      {name !== null && (
        <DeadLetters
          path="/tenants/{tenant}/rules/{name}/dead-letters"
          tenant={tenant}
          name={name}
          description="Messages for which this rule has failed. A retry runs the current rules again, and skips the outputs that were published."
        />
      )}
    </Page>
  )
}

function Content({ name, entry, list }: { name: string | null; entry: Entry | undefined; list: RuleList }): VNode {
  // The editor stays open if another user deletes the rule, so that the draft is not lost.
  const [opened, setOpened] = useState(entry)
  if (opened === undefined && entry !== undefined) setOpened(entry)
  const shown = entry ?? opened
  if (name === null) return <Editor opened={null} list={list} />
  if (shown === undefined) return <Empty icon="rules" title="This tenant has no rule of that name" />
  const isEditable = shown.source === 'api' && can('PUT /tenants/{tenant}/rules/{name}')
  return (
    <>
      <SilentNodes nodes={list.unreachable} />
      {shown.source === 'file' && (
        <Notice title="A configuration file defines this rule.">
          Change it there and run <code>flockmq config reload</code>.
        </Notice>
      )}
      {entry && <Counters entry={entry} />}
      {isEditable ? (
        <Editor opened={shown.rule} list={list} />
      ) : (
        <div class="rules-columns">
          <Card title="Definition">
            <Definition rule={shown.rule} />
          </Card>
          {can('POST /tenants/{tenant}/rule-tests') && (
            <TestPanel name={name} filter={shown.rule.filter} of={list.version} />
          )}
        </div>
      )}
    </>
  )
}

function Counters({ entry }: { entry: Entry }): VNode {
  const { counters, broken, lastError } = entry
  return (
    <Card>
      <Details
        items={[
          ['Matched', formatCount(counters.matched)],
          ['Skipped by a condition', formatCount(counters.skipped)],
          ['Effects', effectsOf(entry).join(', ') || 'None'],
          ['Errors', formatCount(counters.errors)],
        ]}
      />
      {(broken !== null || lastError !== null) && (
        <Notice tone="warn">
          <LastError entry={entry} max={1000} />
        </Notice>
      )}
      <Warnings warnings={entry.warnings} />
      <LastWarning entry={entry} />
    </Card>
  )
}

function Editor({ opened, list }: { opened: Rule | null; list: RuleList }): VNode {
  const tenant = useTenant()
  const { query } = useRoute()
  const isNew = opened === null
  const starter = STARTERS.find(({ rule }) => rule.name === query.new)?.rule
  const [initial] = useState(() => draftOf(opened ?? { ...starter, ...(query.filter && { filter: query.filter }) }))
  const { draft, setDraft, isChanged, save: saveDraft, notice } = useDraft('rule', initial)
  const allowLeaving = useLeaveWarning(isChanged)
  const [before, setBefore] = useState('')
  const [problem, setProblem] = useState<{ error: Error; position: number } | null>(null)
  const own: Rule[] = list.rules.filter(({ source }) => source === 'api').map(({ rule }) => rule)
  const name = draft.name || 'draft'
  const storedIn = ({ rules }: RuleList) => rules.find(({ rule }) => rule.name === name)?.rule ?? null
  const place = own.some((rule) => rule.name === before) ? before : ''

  // The form has focused the field with the mistake. Select the character at the mistake's position.
  useLayoutEffect(() => {
    const input = document.activeElement as HTMLInputElement
    if (problem?.position) input.setSelectionRange?.(problem.position - 1, problem.position)
  }, [problem])
  /** Returns false if the error is no mistake in this rule. */
  const showMistake = (error: Error): boolean => {
    const [start, rule = name, field, position] = MISTAKE.exec(error.message) ?? []
    if (start === undefined || rule !== name) return false
    const place = [field, position && `position ${position}`].filter(Boolean).join(', ')
    const text = `${place && `${place}: `}${error.message.slice(start.length)}`
    setProblem({ error: new Error(text), position: Number(position ?? 0) })
    return true
  }
  const read = (current: RuleList): Rule => {
    setProblem(null)
    if (isNew && storedIn(current) !== null) throw new Error(`Rule "${name}", name: a rule of this name already exists`)
    return ruleOf({ ...draft, name })
  }
  /** The tenant's rules as they would be after saving. The draft is tested even if it is disabled. */
  const rulesToTest = (): Rule[] => {
    const rule = { ...read(list), enabled: true }
    const at = own.findIndex((each) => each.name === (isNew ? place : name))
    return at < 0 ? [...own, rule] : own.toSpliced(at, isNew ? 0 : 1, rule)
  }
  const save = async () => {
    const params = { tenant, name }
    const readList = () => call('GET /tenants/{tenant}/rules', { params: { tenant } })
    const write = (version: number, body: Rule) =>
      call('PUT /tenants/{tenant}/rules/{name}', { params, query: { version, before: place || null }, body })
    if (isNew)
      return await withCurrentVersion(() => readList().then((current) => write(current.version, read(current))))
    // The version covers all rules of the tenant, but only a change of this one is a conflict.
    const readStored = async () => {
      const current = await readList()
      const stored = storedIn(current)
      return { draft: stored && draftOf(stored), version: current.version }
    }
    const body = read(list)
    return await saveDraft(readStored, (version) => write(version, body))
  }
  const submit = async () => {
    try {
      await save()
    } catch (error) {
      if (showMistake(error as Error)) return
      throw error
    }
    toast(isNew ? 'Rule created' : 'Rule saved')
    allowLeaving()
    navigate(['rules'])
    refreshAll()
  }

  const footer = (
    <>
      <Button submit variant="primary">
        {isNew ? 'Create rule' : 'Save rule'}
      </Button>
      <a class="button ghost" href={href(['rules'])} onClick={allowLeaving}>
        Cancel
      </a>
    </>
  )
  const position = isNew && own.length > 0 && (
    <Select
      label="Order"
      value={place}
      onChange={setBefore}
      options={[...own.map((rule) => [rule.name, `Before ${rule.name}`] as const), ['', 'Last']]}
    />
  )
  return (
    <>
      {isNew && (
        <nav class="row" aria-label="Starting points">
          <span class="muted">Start again from</span>
          {STARTERS.map(({ title, rule }) => (
            <a key={title} class="button small" href={href(['rules'], { new: rule.name, filter: query.filter })}>
              {title}
            </a>
          ))}
        </nav>
      )}
      <div class="rules-columns rules-editor">
        <Form onSubmit={submit} error={problem?.error ?? null} footer={footer}>
          <RuleFields draft={draft} isNew={isNew} onChange={setDraft}>
            {position}
          </RuleFields>
          {notice}
        </Form>
        <TestPanel
          name={name}
          filter={draft.filter}
          of={[draft, place, list.version]}
          rules={rulesToTest}
          onMistake={showMistake}
        />
        <Help />
      </div>
    </>
  )
}
