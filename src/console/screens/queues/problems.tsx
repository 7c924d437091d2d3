/** Shows the queues that need an operator. */
import type { VNode } from 'preact'
import { call, useLoad } from '../../api/index.ts'
import { plural } from '../../format.ts'
import { href } from '../../router.ts'
import { Badge, Notice, Text, Time } from '../../ui/index.ts'
import type { Queue } from './common.tsx'

const EVERY_MS = 10_000
const LISTED_MAX = 5

export function ProblemBadges({
  queue: { stuck, refusing, deadLetters, usesQos0, pausedUntil },
}: {
  queue: Queue
}): VNode {
  return (
    <>
      {stuck && <Badge tone="bad">Stuck</Badge>} {refusing && <Badge tone="bad">Refusing</Badge>}{' '}
      {pausedUntil && <Badge tone="warn">Paused</Badge>} {usesQos0 && <Badge tone="warn">QoS 0</Badge>}{' '}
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
      {refusing && (
        <Notice tone="bad" title="This queue is full and refuses publishers.">
          Other subscribers of its topics are affected too. Add consumers, raise the limit, or purge it.
        </Notice>
      )}
    </>
  )
}

/** Lists the problems of one tenant's queues, or of all if `tenant` is null. */
export function QueueProblems({ tenant }: { tenant: string | null }): VNode | null {
  const load = (signal: AbortSignal) => call('GET /queue-problems', { scope: tenant }, signal)
  const { data } = useLoad(JSON.stringify(['queue-problems', tenant]), load, { everyMs: EVERY_MS })
  if (!data?.queues.length) return null
  return (
    <Notice tone="warn" title="Queues need attention.">
      {data.queues.slice(0, LISTED_MAX).map((queue) => (
        <p key={`${queue.tenant} ${queue.kind} ${queue.name}`}>
          <a href={href(['queues', queue.name], { kind: queue.kind, tenant: queue.tenant })}>
            <Text mono value={queue.name} />
          </a>{' '}
          {tenant === null && <Text value={`of ${queue.tenant}`} />} <ProblemBadges queue={queue} />
        </p>
      ))}
      {(data.more || data.queues.length > LISTED_MAX) && <p>Further queues are not shown.</p>}
    </Notice>
  )
}
