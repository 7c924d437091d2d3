/** Shows the queues that need an operator, for `flockmq status`, `queues` and `groups`. */
import type { Result } from '../../../api-client/client.ts'
import { counted } from '../../../base/text/phrases.ts'
import { formatAge, formatBytes, formatLine } from '../../../command/table.ts'
import { parseDeadLetterQueueName } from '../../../domain/dead-letter-inbox.ts'
import type { LargeBacklog } from '../../../domain/largest-backlogs.ts'
import { spaceRemedy } from '../../../domain/space-ceiling.ts'
import { markStray } from '../../../domain/stray-characters.ts'

export type Problems = Result<'GET /queue-problems'>
type Queue = Omit<Problems['queues'][number], 'tenant'>

/** Returns a queue's state as one word, for a table. */
export function formatState(queue: Queue): string {
  const { stuck, refusing, overflowed, growing, expiring, deadLetters, usesQos0, pausedUntil } = queue
  return (
    [
      stuck && 'stuck',
      pausedUntil && 'paused',
      refusing && 'refusing',
      overflowed && 'overflowed',
      growing && 'growing',
      expiring && 'expiring',
      deadLetters > 0 && 'dead-letters',
      usesQos0 && 'qos0',
    ]
      .filter(Boolean)
      .join(',') || '-'
  )
}

/** Explains a queue's problems. Returns an empty string if it has none. */
export function describeProblems(queue: Queue, tenant: string): string {
  const { stuck, refusing, deadLetters, consumers, messages, oldestAgeSeconds, pausedUntil } = queue
  // Workers that exit on each job are disconnected most of the time, also between two pauses.
  const absence = deadLetters > 0 ? 'its workers are stopped, or exit on each job' : 'no consumer is connected'
  const idleCause = consumers === 0 ? absence : 'no consumer acknowledges'
  const cause = pausedUntil ? 'no job has succeeded since the last dead letter' : idleCause
  return [
    refusing && (queue.atCeiling ? describeCeiling(queue, tenant) : 'full, refusing publishers'),
    queue.overflowed && `has dropped ${counted(queue.dropped!, 'message')}, because it was full`,
    queue.growing && describeGrowth(queue),
    queue.expiring && describeExpiry(queue),
    stuck && `stuck, ${cause} (${messages} queued, oldest ${formatAge(oldestAgeSeconds! * 1_000)})`,
    stuck && consumers > 0 && describeTimeout(queue, tenant),
    deadLetters > 0 && `${formatDeadLetterCount(deadLetters)}: see ${deadLettersCommand(queue, tenant)}`,
    pausedUntil && describePause(queue, tenant),
    queue.usesQos0 && describeQos0(queue, tenant),
  ]
    .filter(Boolean)
    .join('; ')
}

function describeCeiling(queue: Queue, tenant: string): string {
  return `refusing publishers, because disk space is short: ${spaceRemedy(tenant, queue)}`
}

function describeGrowth({ bytes, messages, offlineSeconds }: Queue): string {
  const size = { bytes: bytes!, messages, offlineSeconds }
  return `growing, with ${describeSize(size)}: start its client, or end the session with \`flockmq sessions end\``
}

function describeExpiry({ expiresInSeconds, messages }: Queue): string {
  return `its session expires in ${formatAge(expiresInSeconds! * 1_000)}, which discards ${counted(messages, 'message')}: start its client`
}

function describeSize({
  bytes,
  messages,
  offlineSeconds,
}: Pick<LargeBacklog, 'bytes' | 'messages' | 'offlineSeconds'>): string {
  const size = `${formatBytes(bytes)} in ${counted(messages, 'message')}`
  return offlineSeconds === null ? size : `${size}, offline for ${formatAge(offlineSeconds * 1_000)}`
}

/** Names the setting that takes messages back from a group's consumers, unless the group is known to have it. */
function describeTimeout(queue: Queue, tenant: string): string {
  const { consumers, unacknowledged, ackTimeoutSeconds } = queue
  if (queue.kind !== 'group' || !unacknowledged || ackTimeoutSeconds) return ''
  const cause = `${consumers} connected ${consumers === 1 ? 'consumer holds' : 'consumers hold'} ${unacknowledged} unacknowledged`
  return ackTimeoutSeconds === 0
    ? `${cause}, and the group sets no ack timeout: run ${updateCommand(queue, tenant, '--ack-timeout 2m')}, with a time above your longest job`
    : `${cause}: the tenant setting ackTimeoutSeconds limits for how long`
}

function describePause(queue: Queue, tenant: string): string {
  const remedy = `if the workers are healthy, run ${updateCommand(queue, tenant, '--no-dead-letter-pause')}, or set deadLetterPause: false if a configuration file defines the group`
  return `paused until ${queue.pausedUntil} or the next success, so jobs without attempts left wait: ${remedy}`
}

function describeQos0(queue: Queue, tenant: string): string {
  const remedy =
    queue.ackTimeoutSeconds === null
      ? 'publish and subscribe with QoS 1, or declare the group with --require-acks'
      : `subscribe with QoS 1, and run ${updateCommand(queue, tenant, '--require-acks')}`
  return `${queue.sentAtQos0} sent at QoS 0 and deleted without an acknowledgement: ${remedy}`
}

function updateCommand({ name }: Queue, tenant: string, flag: string): string {
  return quoteCommand(`groups update ${name.split('/')[1]} ${flag}`, tenant)
}

function deadLettersCommand({ kind, name }: Queue, tenant: string): string {
  const owner = kind === 'dead-letters' ? parseDeadLetterQueueName(name) : null
  if (owner === null) return quoteCommand(`groups dead-letters list ${name.split('/')[1]}`, tenant)
  if (owner.kind === 'delayed') return quoteCommand('delayed dead-letters list', tenant)
  return quoteCommand(`${owner.kind}s dead-letters list ${owner.name}`, tenant)
}

function quoteCommand(words: string, tenant: string): string {
  return `\`flockmq ${words}${tenant === 'default' ? '' : ` --tenant ${tenant}`}\``
}

export function formatDeadLetterCount(count: number): string {
  return `${count} dead ${count === 1 ? 'letter' : 'letters'}`
}

/** Returns one line for each of the largest queues, which starts with `prefix`. */
export function formatLargest(largest: readonly LargeBacklog[], prefix: string): string {
  return largest
    .map((backlog) => {
      const name = `${backlog.kind === 'connector' ? 'connector ' : ''}${markStray(backlog.name)}`
      return prefix + formatLine(`${name} of tenant ${backlog.tenant}: ${describeSize(backlog)}`)
    })
    .join('')
}

/** Returns one line for each queue, which starts with `prefix`. */
export function formatProblems({ queues, more }: Problems, prefix: string): string {
  const lines = queues.map(
    (queue) => `${markStray(queue.name)} of tenant ${queue.tenant}: ${describeProblems(queue, queue.tenant)}`,
  )
  if (more && lines.length > 0) lines.push('further queues may have problems')
  return lines.map((line) => prefix + formatLine(line)).join('')
}
