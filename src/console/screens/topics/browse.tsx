import type { VNode } from 'preact'
import { useQueryParam } from '../../router.ts'
import { Card, Empty, SearchField } from '../../ui/index.ts'
import { TopicDetails } from './details.tsx'
import { Tree } from './tree.tsx'

export function Browse(): VNode {
  const [prefix, setPrefix] = useQueryParam('prefix')
  const [topic, select] = useQueryParam('topic')
  return (
    <div class="topics-browse">
      <Card flush>
        <div class="toolbar">
          <SearchField label="Topic prefix" placeholder="Topics that start with…" value={prefix} onChange={setPrefix} />
        </div>
        {/[#+]/.test(prefix) ? (
          <Empty title="A prefix cannot contain wildcards">Remove + and #, or use the filter under Subscribe.</Empty>
        ) : (
          <Tree key={prefix} prefix={prefix} selected={topic} onSelect={select} />
        )}
      </Card>
      {topic === '' ? (
        <Card>
          <Empty icon="topics" title="Select a topic">
            See its payload, a plot of its values, and who receives it.
          </Empty>
        </Card>
      ) : (
        <TopicDetails key={topic} topic={topic} />
      )}
    </div>
  )
}
