import type { VNode } from 'preact'
import { can, usePoll, useTenant } from '../../api/index.ts'
import { Empty, Loaded, Notice, Text } from '../../ui/index.ts'
import { RowValues, SCAN_POLL_MS, Warnings } from './tree.tsx'

interface SearchProps {
  text: string
  selected: string
  onSelect(topic: string): void
}

/** The topics whose name contains a text, as a flat list. */
export function FoundTopics({ text, selected, onSelect }: SearchProps): VNode {
  const query = { text, payload: can('GET /tenants/{tenant}/retained/message') }
  const input = { params: { tenant: useTenant() }, query }
  const found = usePoll('GET /tenants/{tenant}/topics/search', input, { everyMs: SCAN_POLL_MS / 3, keep: true })
  return (
    <nav class="topics-tree topics-found" aria-label="Matching topics">
      <Loaded resource={found}>
        {(data) => (
          <>
            <Warnings {...data} />
            {!data.complete && (
              <Notice>More topics may match. Type more of the name, or search by how it starts.</Notice>
            )}
            <ul>
              {data.topics.map((each) => (
                <li key={each.topic}>
                  <button
                    type="button"
                    class="topics-row"
                    aria-current={each.topic === selected}
                    onClick={() => onSelect(each.topic)}
                  >
                    <span class="topics-name">
                      <Text value={each.topic} max={200} />
                    </span>
                    <RowValues {...each} />
                  </button>
                </li>
              ))}
            </ul>
            {data.topics.length === 0 && (
              <Empty icon="topics" title="No matching topic was found">
                The search covers retained topics, and those that are published to while this page is open. A topic that
                has only stored messages is on its stream’s page.
              </Empty>
            )}
          </>
        )}
      </Loaded>
    </nav>
  )
}
