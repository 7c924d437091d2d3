import type { VNode } from 'preact'
import { can, usePoll } from '../../api/index.ts'
import { formatDuration } from '../../format.ts'
import { Card, Empty, Loaded, Text, Time } from '../../ui/index.ts'
import { MessageView } from '../topics/payload.tsx'
import type { ClientKey } from './session.tsx'

export function Will({ of }: { of: ClientKey }): VNode {
  const query = { payload: can('GET /tenants/{tenant}/retained/message') }
  const found = usePoll('GET /tenants/{tenant}/sessions/{client}/will', { params: of, query })
  return (
    <Card>
      <Loaded resource={found}>
        {({ will }) => {
          if (will === null)
            return <Empty title="No will">The client set none, or it has been published or discarded.</Empty>
          const { message, delaySeconds, dueAt } = will
          return (
            <MessageView
              message={message}
              origin={[
                ['Topic', <Text key="topic" mono value={message.topic} />],
                ['Delay', delaySeconds === 0 ? 'None' : formatDuration(delaySeconds * 1000)],
                ['Due', dueAt === null ? 'If the connection is lost' : <Time key="due" at={dueAt} />],
              ]}
            />
          )
        }}
      </Loaded>
    </Card>
  )
}
