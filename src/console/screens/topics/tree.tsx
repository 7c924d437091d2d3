import type { VNode } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import { can, type Resource, type Result, usePoll, useTenant } from '../../api/index.ts'
import { formatCount, formatRate, plural } from '../../format.ts'
import { Button, Empty, Icon, Loaded, Notice, SilentNodes, Text } from '../../ui/index.ts'
import { Preview } from './payload.tsx'

type Levels = Result<'GET /tenants/{tenant}/topics'>
export type Level = Levels['levels'][number]

const POLL_MS = 2000
/** Counting retained messages and searching scan the stored topics, so they are repeated less often. */
export const SCAN_POLL_MS = 30_000
const PAGE_SIZE = 100
/**
 * Maximum number of expanded topics in the tree, because the console polls each one. Expanding a further topic
 * collapses the one that was expanded first.
 */
const OPEN_MAX = 24

interface TreeProps {
  prefix: string
  selected: string
  onSelect(topic: string): void
}

interface BranchProps extends TreeProps {
  depth: number
  open: readonly string[]
  setOpen(topic: string, isOpen: boolean): void
}

export function useLevels(prefix: string, from: string, limit: number): Resource<Levels> {
  const query = { prefix, from, limit, payload: can('GET /tenants/{tenant}/retained/message') }
  const input = { params: { tenant: useTenant() }, query }
  return usePoll('GET /tenants/{tenant}/topics', input, { everyMs: POLL_MS, keep: true })
}

/** The topic tree. Only expanded levels are loaded, one page at a time. */
export function Tree(props: TreeProps): VNode {
  const [open, setOpenTopics] = useState<readonly string[]>([])
  // At most `OPEN_MAX` topics of the tree are expanded, and the one expanded first is collapsed first. Callers pass a
  // topic before its ancestors, so that a child is collapsed before its parent.
  const expand = (topics: readonly string[]) =>
    setOpenTopics((old) => [...old.filter((each) => !topics.includes(each)), ...topics].slice(-OPEN_MAX))
  const setOpen = (topic: string, isOpen: boolean) => {
    if (isOpen) expand([topic, ...ancestorsOf(topic)])
    else setOpenTopics((old) => old.filter((each) => each !== topic))
  }
  useEffect(() => expand(ancestorsOf(props.selected)), [props.selected])
  return (
    <nav class="topics-tree" aria-label="Topic tree">
      <Branch {...props} depth={0} open={open} setOpen={setOpen} />
    </nav>
  )
}

/** Returns a topic's ancestors, nearest first: `a/b` and `a` for `a/b/c`. */
function ancestorsOf(topic: string): string[] {
  const names = topic.split('/', OPEN_MAX + 1).slice(0, -1)
  return names.map((_, index) => names.slice(0, index + 1).join('/')).reverse()
}

function Branch(props: BranchProps): VNode {
  const { prefix, depth } = props
  const [starts, setStarts] = useState<readonly string[]>([])
  const page = useLevels(prefix, starts.at(-1) ?? '', PAGE_SIZE)
  const query = { prefix, from: starts.at(-1) ?? '', limit: PAGE_SIZE, counts: true }
  const input = { params: { tenant: useTenant() }, query }
  const hasBranches = page.data?.levels.some(({ hasChildren }) => hasChildren)
  const counted = usePoll('GET /tenants/{tenant}/topics', hasBranches ? input : null, { everyMs: SCAN_POLL_MS })
  const counts = new Map(counted.data?.levels.map(({ name, retainedCount }) => [name, retainedCount]))
  const indent = { '--depth': depth }
  const content = ({ levels, next }: Levels) => (
    <>
      <ul>
        {levels.map((level) => (
          <Row key={level.name} {...props} level={{ ...level, retainedCount: counts.get(level.name) ?? null }} />
        ))}
      </ul>
      {(next !== null || starts.length > 0) && (
        <div class="topics-note row" style={indent}>
          <Button small disabled={starts.length === 0} onClick={() => setStarts(starts.slice(0, -1))}>
            Previous
          </Button>
          <Button
            small
            disabled={next === null || next === starts.at(-1)}
            onClick={() => setStarts([...starts, next!])}
          >
            Next {PAGE_SIZE}
          </Button>
        </div>
      )}
    </>
  )
  if (depth > 0) {
    if (page.data !== undefined) return content(page.data)
    return (
      <div class="topics-note muted" style={indent}>
        <Text value={page.error?.message ?? 'Loading…'} />
      </div>
    )
  }
  return (
    <Loaded resource={page}>
      {(data) => (
        <>
          <Warnings {...data} />
          {!data.complete && (
            <Notice>There are too many live topics to list them all. Subscribe to a filter to find others.</Notice>
          )}
          {content(data)}
          {data.levels.length === 0 && data.next === null && (
            <Empty icon="topics" title={prefix === '' ? 'No topics yet' : 'No topic starts with this prefix'}>
              A topic appears when it has a retained message, or when a message is published to it while this page is
              open.
            </Empty>
          )}
        </>
      )}
    </Loaded>
  )
}

export function Warnings({ silent, retainedError }: Pick<Levels, 'silent' | 'retainedError'>): VNode {
  return (
    <>
      <SilentNodes nodes={silent} />
      {retainedError !== null && (
        <Notice tone="warn" title="Retained topics are missing.">
          <Text value={retainedError} max={1000} />
        </Notice>
      )}
    </>
  )
}

function Row(props: BranchProps & { level: Level }): VNode {
  const { level, depth, selected, open, setOpen, onSelect } = props
  const { topic, hasChildren } = level
  const isOpen = hasChildren && open.includes(topic)
  const name = depth === 0 ? topic : level.name
  // A click on the arrow only expands or collapses the topic. A click elsewhere in the row selects and expands it, or
  // collapses it if it was already selected and expanded.
  const click = ({ target }: Event) => {
    if (hasChildren && (target as Element).closest('.topics-toggle')) return setOpen(topic, !isOpen)
    if (hasChildren) setOpen(topic, !isOpen || (topic !== selected && topic !== ''))
    onSelect(topic)
  }
  const press = (event: KeyboardEvent) => {
    const row = event.currentTarget as HTMLElement
    const rows = [...row.closest('nav')!.querySelectorAll<HTMLElement>('.topics-row')]
    const parent = row.closest('ul')!.closest('li')?.querySelector('button')
    const actions: Record<string, () => void> = {
      ArrowDown: () => rows[rows.indexOf(row) + 1]?.focus(),
      ArrowUp: () => rows[rows.indexOf(row) - 1]?.focus(),
      ArrowRight: () => hasChildren && setOpen(topic, true),
      ArrowLeft: () => (isOpen ? setOpen(topic, false) : parent?.focus()),
    }
    if (!Object.hasOwn(actions, event.key) || event.altKey) return
    event.preventDefault()
    actions[event.key]!()
  }
  return (
    <li>
      <button
        type="button"
        class="topics-row"
        style={{ '--depth': depth }}
        aria-expanded={hasChildren ? isOpen : undefined}
        aria-current={topic === selected && topic !== ''}
        onClick={click}
        onKeyDown={press}
      >
        <span class="topics-toggle">{hasChildren && <Icon name={isOpen ? 'down' : 'right'} />}</span>
        <span class="topics-name">{name === '' ? <i class="muted">(empty)</i> : <Text value={name} max={80} />}</span>
        {hasChildren && <span class="topics-count">{describeSubtree(level)}</span>}
        <RowValues {...level} />
      </button>
      {isOpen && <Branch {...props} prefix={`${topic}/`} depth={depth + 1} />}
    </li>
  )
}

export function RowValues({ latest, retained, live }: Pick<Level, 'latest' | 'retained' | 'live'>): VNode {
  return (
    <>
      <span class="topics-value">{latest && <Preview message={latest} />}</span>
      {retained && <span class="topics-retained">{latest?.retain ? 'retained' : 'older retained'}</span>}
      <span class="topics-rate">{live && live.messagesPerSecond > 0 && formatRate(live.messagesPerSecond)}</span>
    </>
  )
}

/** The number of live topics is approximate, because each node counts those that are published to on it. */
function describeSubtree({ retainedCount: stored, live }: Level): string {
  const parts = [
    stored && `${formatCount(stored.topics)}${stored.complete ? '' : '+'} retained`,
    live?.topics && `~${formatCount(live.topics)} live`,
    live?.messages && plural(live.messages, 'message'),
  ]
  return parts.filter(Boolean).join(' · ')
}
