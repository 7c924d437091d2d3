import type { VNode } from 'preact'
import { formatCount } from '../../format.ts'
import { Card, Empty } from '../../ui/index.ts'
import { QueuedMessages } from '../queues/messages.tsx'
import type { ClientKey, Session } from './session.tsx'

export function Queue({ of, session }: { of: ClientKey; session: Session }): VNode {
  if (!session.persistent) {
    return (
      <Card flush>
        <Empty icon="backup" title="A clean session has no stored queue">
          {formatCount(session.queuedMessages)} messages wait in its node’s memory. Start a trace to see what it
          receives.
        </Empty>
      </Card>
    )
  }
  const params = { tenant: of.tenant, queue: of.client }
  return <QueuedMessages of={{ params, query: { kind: 'session' } }} total={session.queuedMessages} />
}
