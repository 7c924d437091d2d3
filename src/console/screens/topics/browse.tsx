import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { setQuery, useQueryParam, useRoute } from '../../router.ts'
import { Card, Empty, SearchField, Segmented } from '../../ui/index.ts'
import { TopicDetails } from './details.tsx'
import { FoundTopics } from './search.tsx'
import { Tree } from './tree.tsx'

const MODES = [
  ['search', 'Contains'],
  ['prefix', 'Starts with'],
] as const

export function Browse(): VNode {
  const [prefix] = useQueryParam('prefix')
  const [search] = useQueryParam('search')
  const [chosen, choose] = useState<'search' | 'prefix'>('search')
  const mode = search !== '' ? 'search' : prefix !== '' ? 'prefix' : chosen
  const text = search || prefix
  const find = (by: typeof mode, value: string) => {
    choose(by)
    setQuery({ search: null, prefix: null, [by]: value || null })
  }
  const { topic = '', wide } = useRoute().query
  // The time range and zone stay. The other parameters are about the previous topic.
  const select = (next: string) =>
    next !== topic && setQuery({ topic: next, after: null, fields: null, compare: null, stream: null })
  const layout = topic === '' ? '' : wide === undefined ? 'topics-selected' : 'topics-wide'
  return (
    <div class={`topics-browse ${layout}`}>
      <Card flush>
        <div class="toolbar">
          <SearchField label="Search topics" value={text} onChange={(value) => find(mode, value)} />
          <Segmented label="Match" value={mode} onChange={(by) => find(by, text)} options={MODES} />
        </div>
        {/[#+]/.test(text) ? (
          <Empty title="A search cannot contain wildcards">Remove + and #, or use the filter under Subscribe.</Empty>
        ) : search !== '' ? (
          <FoundTopics text={search} selected={topic} onSelect={select} />
        ) : (
          <Tree key={prefix} prefix={prefix} selected={topic} onSelect={select} />
        )}
      </Card>
      {topic === '' ? (
        <Card>
          <Empty icon="topics" title="Select a topic">
            See a chart of its values, its payload, its history, and who receives it.
          </Empty>
        </Card>
      ) : (
        <TopicDetails key={topic} topic={topic} />
      )}
    </div>
  )
}
