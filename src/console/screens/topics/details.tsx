import type { VNode } from 'preact'
import { useEffect, useMemo, useRef, useState } from 'preact/hooks'
import { call, can, usePoll, useTenant } from '../../api/index.ts'
import { formatRate, plural } from '../../format.ts'
import { href } from '../../router.ts'
import { Badge, Button, Card, CopyButton, confirmAction, Icon, Loaded, Text, toast } from '../../ui/index.ts'
import { TopicChart } from './chart/index.tsx'
import { useHistory } from './chart/use-history.ts'
import type { Message } from './message.ts'
import { MessageView, Preview } from './payload.tsx'
import { Receivers } from './receivers.tsx'
import { MessageTable, StreamBadge, StreamProblems, useSamples } from './samples.tsx'
import { Stored } from './stored.tsx'
import { type Level, useLevels } from './tree.tsx'
import { useTabLimit } from './use-tab-limit.ts'

const ROWS_MAX = 8
const CLEAR_PAGE_SIZE = 500

export function TopicDetails({ topic }: { topic: string }): VNode {
  const page = useLevels(topic, '', 1)
  const box = useRef<HTMLDivElement>(null)
  const level = page.data?.levels.find((each) => each.topic === topic)
  const isBranch = level?.hasChildren === true && level.latest === null
  // On a narrow screen, the topic's details appear below the topic tree, so scroll them into view.
  useEffect(() => {
    if (page.data && !isBranch && box.current!.getBoundingClientRect().top > innerHeight / 2)
      box.current!.scrollIntoView()
  }, [page.data === undefined])
  return (
    <div class="stack topics-details" ref={box}>
      <Loaded resource={page}>{() => <Topic key={isBranch} topic={topic} level={level} isBranch={isBranch} />}</Loaded>
    </div>
  )
}

/**
 * Shows the messages of one topic. A branch of the topic tree has no messages of its own, so the messages of all its
 * subtopics are shown instead.
 */
function Topic({ topic, level, isBranch }: { topic: string; level: Level | undefined; isBranch: boolean }): VNode {
  const params = { tenant: useTenant() }
  const canRead = can('GET /tenants/{tenant}/messages/sample')
  const [isPaused, setPaused] = useState(false)
  const mayStream = useTabLimit()
  const samples = useSamples(isBranch ? `${topic}/#` : topic, canRead && !isPaused && mayStream)
  const query = { filter: topic, payload: canRead }
  const stored = usePoll('GET /tenants/{tenant}/retained', level?.retained ? { params, query } : null)
  const retained = stored.data?.messages[0]
  const newest = isBranch ? undefined : newestOf([samples.messages.at(-1), retained, level?.latest])
  const shown = useRef(newest)
  if (!isPaused) shown.current = newest
  // The chart's first point is the latest message that was known before live messages started to arrive.
  const first = useRef(newest)
  if (samples.messages.length === 0) first.current = shown.current
  const live = useMemo(
    () => (isBranch ? [] : withFirst(first.current, samples.messages)),
    [first.current, samples.messages],
  )
  const history = useHistory(topic, isBranch)
  // A topic with subtopics looks like a branch while it is silent, but it can have a history of its own.
  const hasChart = !isBranch || Boolean(history.sample?.length)
  // A message without RETAIN leaves the retained one in place, which then needs a card of its own.
  const isRetainedApart = retained !== undefined && !(shown.current?.retain && shown.current.time >= retained.time)
  const retainedActions = retained && <RetainedActions message={retained} />
  const title = (
    <span class="topics-title">
      <Text mono value={topic} />
      <CopyButton label="Copy topic" value={topic} />
    </span>
  )
  const rate = samples.perSecond ?? level?.live?.messagesPerSecond
  const pause = canRead && (
    <>
      <span class="muted">{rate !== undefined && formatRate(rate)}</span>
      <StreamBadge samples={samples} />
      <Button small icon={isPaused ? 'play' : 'pause'} onClick={() => setPaused(!isPaused)}>
        {isPaused ? 'Resume' : 'Pause'}
      </Button>
    </>
  )
  return (
    <>
      {hasChart && (
        <TopicChart topic={topic} title={title} history={history} live={live} isSampled={samples.isSampled} />
      )}
      <Card
        title={hasChart ? 'Latest message' : title}
        actions={
          <>
            {!isRetainedApart && retainedActions}
            {level && <Actions level={level} isBranch={isBranch} />}
          </>
        }
      >
        {shown.current ? (
          <MessageView message={shown.current} />
        ) : (
          <p class="muted">
            {isBranch
              ? 'There are topics below this one. It has no message of its own.'
              : 'No message is retained, and none was published since this page was opened.'}
          </p>
        )}
      </Card>
      {isRetainedApart && (
        <Card title="Retained message" description="New subscribers receive this one." actions={retainedActions}>
          <MessageView message={retained} />
        </Card>
      )}
      {canRead && (
        <Card flush title={isBranch ? 'Messages in this subtree' : 'Recent messages'} actions={pause}>
          <StreamProblems samples={samples} />
          <MessageTable
            messages={samples.messages}
            rowsMax={isBranch ? 2 * ROWS_MAX : ROWS_MAX}
            withTopic={isBranch}
            zone={history.range.zone}
            empty={<p class="topics-waiting muted">New messages appear here as they are published.</p>}
          />
        </Card>
      )}
      <Stored topic={topic} history={history} isBranch={isBranch} hasChart={hasChart} />
      {!isBranch && (
        <Card flush title="Who receives this topic?">
          <Receivers topic={topic} />
        </Card>
      )}
    </>
  )
}

/**
 * Returns the newest of the messages. On a tie, the first in the list wins, so callers should list the most complete
 * copy of a message first.
 */
function newestOf(messages: readonly (Message | null | undefined)[]): Message | undefined {
  const known = messages.filter((message) => message !== null && message !== undefined)
  return known.find((message) => known.every((other) => other.time <= message.time))
}

/** Puts the last message from before the live ones in front of them. */
function withFirst(first: Message | undefined, messages: readonly Message[]): readonly Message[] {
  const isRepeated = messages.some(({ time, payload }) => time === first?.time && payload === first.payload)
  return first === undefined || isRepeated ? messages : [first, ...messages]
}

function RetainedActions({ message }: { message: Message }): VNode {
  const { topic } = message
  const params = { tenant: useTenant() }
  const clear = () =>
    confirmAction({
      title: 'Clear the retained message?',
      message: (
        <>
          New subscribers of <Text mono value={topic} /> will no longer receive <Preview message={message} />. This
          cannot be undone.
        </>
      ),
      action: 'Clear message',
      run: () => call('DELETE /tenants/{tenant}/retained/message', { params, query: { topic } }),
      done: 'Cleared the retained message',
    })
  return (
    <>
      <Badge tone="info">Retained</Badge>
      {can('DELETE /tenants/{tenant}/retained') && (
        <Button small variant="danger" icon="trash" onClick={clear}>
          Clear
        </Button>
      )}
    </>
  )
}

function Actions({ level: { topic, hasChildren }, isBranch }: { level: Level; isBranch: boolean }): VNode {
  const params = { tenant: useTenant() }
  const canClear = can('DELETE /tenants/{tenant}/retained')
  const clearAll = () =>
    confirmAction({
      title: 'Clear this subtree?',
      message: (
        <>
          This deletes every retained message that matches <Text mono value={`${topic}/#`} />. It cannot be undone. Keep
          this tab open until it has finished.
        </>
      ),
      action: 'Clear subtree',
      typed: 'clear',
      run: async () => toast(`Cleared ${plural(await clearMatching(params, `${topic}/#`), 'retained message')}`),
    })
  return (
    <>
      {can('PUT /tenants/{tenant}/rules/{name}') && !topic.startsWith('$') && (
        <a class="button small" href={href(['rules'], { new: 'rule', filter: isBranch ? `${topic}/#` : topic })}>
          <Icon name="plus" />
          Add a message rule
        </a>
      )}
      {canClear && hasChildren && (
        <Button small variant="danger" icon="trash" onClick={clearAll}>
          Clear subtree
        </Button>
      )}
    </>
  )
}

/** Deletes the retained messages that match `filter`, one page per request. Returns the number of deleted messages. */
async function clearMatching(params: { tenant: string }, filter: string): Promise<number> {
  let total = 0
  for (let after: string | null = ''; after !== null;) {
    const query: { filter: string; after: string; limit: number } = { filter, after, limit: CLEAR_PAGE_SIZE }
    const { cleared, next } = await call('DELETE /tenants/{tenant}/retained', { params, query })
    total += cleared
    after = next
  }
  return total
}
