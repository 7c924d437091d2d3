/** Shows the queues that need an operator. */
import type { VNode } from 'preact'
import { type LargeBacklog, largestBacklogs, type SizedConnector } from '../../../domain/largest-backlogs.ts'
import { call, type Result, useLoad } from '../../api/index.ts'
import { formatBytes, formatCount, formatDuration, plural } from '../../format.ts'
import { href } from '../../router.ts'
import { Badge, Card, type Column, Notice, Table, Text, Time } from '../../ui/index.ts'
import type { Queue } from './common.tsx'

const EVERY_MS = 10_000
const LISTED_MAX = 5

export function ProblemBadges({
  queue: { stuck, refusing, deadLetters, usesQos0, pausedUntil, overflowed, growing, expiring },
}: {
  queue: Queue
}): VNode {
  return (
    <>
      {stuck && <Badge tone="bad">Stuck</Badge>} {refusing && <Badge tone="bad">Refusing</Badge>}{' '}
      {pausedUntil && <Badge tone="warn">Paused</Badge>} {usesQos0 && <Badge tone="warn">QoS 0</Badge>}{' '}
      {overflowed && <Badge tone="bad">Dropped messages</Badge>} {growing && <Badge tone="warn">Growing</Badge>}{' '}
      {expiring && <Badge tone="warn">Expiring</Badge>}{' '}
      {deadLetters > 0 && <Badge tone="warn">{plural(deadLetters, 'dead letter')}</Badge>}
    </>
  )
}

export function ProblemNotices({ queue }: { queue: Queue }): VNode {
  const { stuck, refusing, consumers, usesQos0, sentAtQos0, ackTimeoutSeconds, pausedUntil } = queue
  return (
    <>
      {pausedUntil && (
        <Notice tone={stuck ? 'bad' : 'warn'} title="This group pauses between dead letters.">
          No job has succeeded since the last dead letter. Jobs without attempts left wait for a success, or for the end
          of the pause: <Time at={pausedUntil} />. If the workers are healthy, turn the pause off in the group's
          definition.
        </Notice>
      )}
      {stuck && !pausedUntil && (
        <Notice tone="bad" title="This queue is stuck.">
          {consumers === 0
            ? 'Messages are waiting, and no consumer is connected.'
            : 'Its consumers are connected, but acknowledge nothing. Restart those that hang.'}
          {consumers > 0 &&
            ackTimeoutSeconds === 0 &&
            ' The group sets no acknowledgement timeout. Set one, so that unacknowledged messages are sent again.'}
        </Notice>
      )}
      {usesQos0 && (
        <Notice tone="warn" title={`${plural(sentAtQos0!, 'message')} left without an acknowledgement.`}>
          A message that is sent with QoS 0 is lost if its consumer stops. Subscribe with QoS 1, and{' '}
          {ackTimeoutSeconds === null ? 'declare' : 'edit'} the group to require acknowledgements.
        </Notice>
      )}
      {queue.overflowed && (
        <Notice tone="bad" title={`This queue has dropped ${plural(queue.dropped!, 'message')}.`}>
          It was full. Start or add consumers, or raise its limit.
        </Notice>
      )}
      {queue.growing && (
        <Notice tone="warn" title="This session is offline, and its large backlog grows.">
          Start its client. If the messages are not needed, end the session before they fill the disk.
        </Notice>
      )}
      {queue.expiring && (
        <Notice tone="warn" title={`This session expires in ${formatDuration(queue.expiresInSeconds! * 1_000)}.`}>
          Its messages are then discarded. Start its client.
        </Notice>
      )}
      {queue.atCeiling && (
        <Notice tone="bad" title="This queue refuses publishers, because disk space is short.">
          It is among the largest. Other subscribers of its topics are affected too. Let it drain, purge it, or enlarge
          the disk.
        </Notice>
      )}
      {refusing && !queue.atCeiling && (
        <Notice tone="bad" title="This queue is full and refuses publishers.">
          Other subscribers of its topics are affected too. Add consumers, raise the limit, or purge it.
        </Notice>
      )}
    </>
  )
}

type Problems = Result<'GET /queue-problems'>

/** Loads the problems of one tenant's queues, or of all if `tenant` is null. */
export function useQueueProblems(tenant: string | null): Problems | undefined {
  const load = (signal: AbortSignal) => call('GET /queue-problems', { scope: tenant }, signal)
  return useLoad(JSON.stringify(['queue-problems', tenant]), load, { everyMs: EVERY_MS }).data ?? undefined
}

function QueueLink({
  queue,
  withTenant,
}: {
  queue: Pick<LargeBacklog, 'tenant' | 'kind' | 'name'>
  withTenant: boolean
}): VNode {
  const { tenant, kind, name } = queue
  const isConnector = kind === 'connector'
  return (
    <>
      <a href={isConnector ? href(['connectors', name], { tenant }) : href(['queues', name], { kind, tenant })}>
        {isConnector && 'Connector '}
        <Text mono value={name} />
      </a>{' '}
      {withTenant && <Text value={`of ${tenant}`} />}
    </>
  )
}

interface ProblemsProps {
  data: Problems | undefined
  withTenant: boolean
}

export function QueueProblems({ data, withTenant }: ProblemsProps): VNode | null {
  if (!data?.queues.length) return null
  return (
    <Notice tone="warn" title="Queues need attention.">
      {data.queues.slice(0, LISTED_MAX).map((queue) => (
        <p key={`${queue.tenant} ${queue.kind} ${queue.name}`}>
          <QueueLink queue={queue} withTenant={withTenant} /> <ProblemBadges queue={queue} />
        </p>
      ))}
      {(data.more || data.queues.length > LISTED_MAX) && <p>Further queues are not shown.</p>}
    </Notice>
  )
}

export function LargestQueues({
  data,
  connectors,
  withTenant,
}: ProblemsProps & { connectors: readonly SizedConnector[] }): VNode | null {
  const largest = largestBacklogs(data?.largest ?? [], connectors)
  if (largest.length === 0) return null
  const columns: Column<LargeBacklog>[] = [
    { header: 'Queue', cell: (queue) => <QueueLink queue={queue} withTenant={withTenant} /> },
    { header: 'Size', kind: 'number', cell: ({ bytes }) => formatBytes(bytes) },
    {
      header: 'Messages',
      kind: 'number',
      wide: true,
      cell: ({ messages }) => formatCount(messages),
    },
    {
      header: 'Offline for',
      kind: 'number',
      wide: true,
      cell: ({ offlineSeconds }) => formatDuration(offlineSeconds === null ? null : offlineSeconds * 1_000),
    },
  ]
  return (
    <Card flush title="Largest queues">
      <Table
        label="Largest queues"
        rows={largest}
        rowKey={(row) => `${row.tenant} ${row.kind} ${row.name}`}
        columns={columns}
        empty={null}
      />
    </Card>
  )
}
