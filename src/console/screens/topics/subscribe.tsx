import type { VNode } from 'preact'
import { useLayoutEffect, useState } from 'preact/hooks'
import { formatRate, plural } from '../../format.ts'
import { filterProblem } from '../../name-problems.ts'
import { useQueryParam } from '../../router.ts'
import { Button, Card, Empty, Notice, TextField } from '../../ui/index.ts'
import { MessageTable, StreamBadge, StreamProblems, useSamples } from './samples.tsx'

const ROWS_MAX = 100

export function Subscribe(): VNode {
  const [filter, setFilter] = useQueryParam('filter')
  const [draft, setDraft] = useState(filter || '#')
  // A deferred effect would erase what is typed before it runs.
  useLayoutEffect(() => setDraft(filter || '#'), [filter])
  const submit = (event: Event) => {
    event.preventDefault()
    if (filterProblem(draft) === null) setFilter(draft)
  }
  return (
    <Card flush>
      <form class="toolbar topics-form" onSubmit={submit}>
        <TextField
          label="Topic filter"
          error={filterProblem(draft)}
          holds="filters"
          hideLabel
          mono
          required
          value={draft}
          onChange={setDraft}
        />
        <Button submit icon="play">
          Subscribe
        </Button>
      </form>
      {filter === '' ? (
        <Empty icon="topics" title="Watch messages as they are published">
          Enter a filter such as <code>factory/+/temperature</code>. Even <code>#</code> is safe on a busy cluster,
          because the nodes send only a sample.
        </Empty>
      ) : (
        <Subscription key={filter} filter={filter} />
      )}
    </Card>
  )
}

function Subscription({ filter }: { filter: string }): VNode {
  const [isPaused, setPaused] = useState(false)
  const samples = useSamples(filter, !isPaused)
  const { matched, perSecond, isSampled, messages } = samples
  return (
    <>
      <div class="toolbar">
        <StreamBadge samples={samples} />
        <span class="muted topics-grow">
          {plural(matched, 'message')}
          {perSecond !== null && `, ${formatRate(perSecond)}`}
        </span>
        <Button small icon={isPaused ? 'play' : 'pause'} onClick={() => setPaused(!isPaused)}>
          {isPaused ? 'Resume' : 'Pause'}
        </Button>
        <Button small onClick={samples.clear}>
          Clear list
        </Button>
      </div>
      <StreamProblems samples={samples} />
      {isSampled && <Notice>This is a random sample. Narrow the filter to see every message.</Notice>}
      <MessageTable
        messages={messages}
        rowsMax={ROWS_MAX}
        withTopic
        empty={
          <Empty icon="topics" title="No messages yet">
            Matching messages appear here as they are published. Retained ones are under Browse.
          </Empty>
        }
      />
    </>
  )
}
