import type { VNode } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import { topicProblem } from '../../../name-problems.ts'
import { setQuery } from '../../../router.ts'
import { Button, Icon, Picker, Text, visible } from '../../../ui/index.ts'
import { records, type Stream } from '../../stream/common.tsx'
import { Swatch } from './legend.tsx'
import { TOPICS_MAX, toggled, topicsQuery } from './link.ts'
import { searchSiblings } from './sibling-search.ts'
import { differingLevel, isWanted, shortNames } from './siblings.ts'

const TYPING_DELAY_MS = 250

interface TopicChoiceProps {
  stream: Stream
  /** The page's topic, then those that are compared with it. */
  topics: readonly string[]
}

/** The compared topics, each with a button that removes it, and a picker for more. */
export function TopicChoice({ stream, topics }: TopicChoiceProps): VNode {
  const [isOpen, setOpen] = useState(false)
  const names = shortNames(topics)
  const chip = (topic: string, at: number) => (
    <span key={topic} class="history-chip" title={visible(topic)}>
      <Swatch style={at} hasMarker />
      <Text value={names[at]!} max={40} />
      {at > 0 && (
        <button
          type="button"
          aria-label={`Remove ${visible(topic)}`}
          onClick={() => setQuery(topicsQuery(toggled(topics, topic)))}
        >
          <Icon name="close" />
        </button>
      )}
    </span>
  )
  return (
    <fieldset class="history-chips" aria-label="Topics">
      {topics.length > 1 && topics.map(chip)}
      <Button small variant="ghost" icon="plus" onClick={() => setOpen(true)}>
        Compare
      </Button>
      {isOpen && <SiblingPicker stream={stream} topics={topics} onClose={() => setOpen(false)} />}
    </fieldset>
  )
}

function SiblingPicker({ stream, topics, onClose }: TopicChoiceProps & { onClose(): void }): VNode {
  const topic = topics[0]!
  const [text, setText] = useState('')
  const [found, setFound] = useState<readonly string[]>([])
  const [outcome, setOutcome] = useState<'searching' | 'done' | Error>('searching')
  const [chosenBefore] = useState(topics.slice(1))
  // An empty search also finds siblings that rarely publish, so its results are kept for later searches.
  const suggested = useRef<readonly string[]>([])
  const problem = topicProblem(text)
  useEffect(() => {
    const known = suggested.current.filter((each) => isWanted(topic, each, text))
    const show = (next: readonly string[]) => {
      const all = [...new Set([...known, ...next])]
      if (text === '') suggested.current = all
      setFound(all)
    }
    show([])
    setOutcome('searching')
    if (problem !== null) return
    const controller = new AbortController()
    const { signal } = controller
    const search = () =>
      searchSiblings(stream, topic, text, signal, (next) => signal.aborted || show(next)).then(
        () => signal.aborted || setOutcome('done'),
        (error: Error) => signal.aborted || setOutcome(error),
      )
    const timer = setTimeout(search, text === '' ? 0 : TYPING_DELAY_MS)
    return () => {
      clearTimeout(timer)
      controller.abort()
    }
  }, [text])

  const typed = text.includes('/') && problem === null && text !== topic ? [text] : []
  const listed = new Set([
    ...(text === '' ? [...chosenBefore] : []),
    ...found,
    ...typed,
    ...(text === '' ? topics.slice(1) : []),
  ])
  const options = [...listed].map((each) => ({
    value: each,
    label: <Sibling topic={each} level={differingLevel(topic, each)} />,
    note: !records(stream, each) ? 'Not recorded by this stream' : each === text && !found.includes(each) && 'As typed',
    isChosen: topics.includes(each),
    disabled: topics.length >= TOPICS_MAX && !topics.includes(each),
  }))
  const advice = found.length === 0 ? 'No sibling was found. You can type a whole topic.' : 'Type to find others.'
  const status = outcome === 'searching' ? 'Searching…' : outcome === 'done' ? advice : outcome.message
  return (
    <Picker
      multiple
      title="Compare with other topics"
      search="Search siblings, or type a topic"
      text={text}
      options={options}
      onClose={onClose}
      onSearch={setText}
      onPick={(each) => setQuery(topicsQuery(toggled(topics, each)))}
    >
      {topics.length} of at most {TOPICS_MAX} topics. <Text value={problem ?? status} />
    </Picker>
  )
}

/** Shows a topic with the level in which it differs in bold. */
function Sibling({ topic, level }: { topic: string; level: number }): VNode {
  if (level < 0) return <Text mono value={topic} />
  const levels = topic.split('/')
  return (
    <span class="history-sibling">
      <Text mono value={[...levels.slice(0, level), ''].join('/')} />
      <b>
        <Text mono value={levels[level]!} />
      </b>
      <Text mono value={['', ...levels.slice(level + 1)].join('/')} />
    </span>
  )
}
