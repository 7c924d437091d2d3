import type { Result } from '../../../api-client/client.ts'
import { shortened } from '../../../base/text/phrases.ts'
import {
  formatAge,
  formatBytes,
  formatLine,
  formatNumber,
  formatTable,
  formatUnreachableNodes,
} from '../../../command/table.ts'
import { markStray } from '../../../domain/stray-characters.ts'
import { describeProblems, formatState } from './problems.ts'

type QueueList = Result<'GET /tenants/{tenant}/queues'>
type Queue = QueueList['queues'][number]
export type MessagePage = Result<'GET /tenants/{tenant}/queues/{queue}/messages'>

const PREVIEW_CHARACTERS = 80

export function formatQueues({ queues, more, indexing, silent }: QueueList, tenant: string): string {
  const numeric = ['CONSUMERS', 'MESSAGES', 'SIZE', 'LIMIT', 'FULL', 'OLDEST', 'IN/S', 'OUT/S', 'DROPPED', 'EXPIRES']
  const rows = queues.map((queue) => [
    ...[markStray(queue.name), queue.kind, String(queue.consumers)],
    String(queue.kind === 'dead-letters' ? queue.deadLetters : queue.messages),
    formatNumber(queue.bytes, (bytes) => formatBytes(bytes + (queue.deadLetterBytes ?? 0))),
    ...[formatLimit(queue), formatFill(queue), formatOldest(queue)],
    ...[formatRate(queue.inPerSecond), formatRate(queue.outPerSecond), formatNumber(queue.dropped)],
    formatExpiry(queue),
    formatState(queue),
  ])
  return [
    rows.length === 0
      ? formatLine(`No queue of tenant ${tenant} is behind.`)
      : formatTable([['QUEUE', 'KIND', ...numeric, 'STATE'], ...rows], new Set(numeric)),
    more ? 'More queues exist: raise --limit, or show one by name\n' : '',
    indexing ? 'A node is still indexing its queues, so some may be missing\n' : '',
    formatUnreachableNodes(silent),
  ].join('')
}

/** @param heading the rows above the statistics */
export function formatQueue(
  queue: Omit<Result<'GET /tenants/{tenant}/queues/{queue}'>, 'purgeMark'>,
  tenant: string,
  heading: string[][] = [[queue.kind, markStray(queue.name)]],
): string {
  const { messages, messagesMax, bytes, bytesMax, inPerSecond, outPerSecond, droppedPerSecond } = queue
  const contents = queue.stored
    ? [
        ['messages', `${messages}${formatOf(messagesMax, String)}`],
        ['size', `${formatNumber(bytes, formatBytes)}${formatOf(bytesMax, formatBytes)}`],
        ['full', formatFill(queue)],
        ['oldest', formatOldest(queue)],
        [
          'per second',
          `${formatRate(inPerSecond)} in, ${formatRate(outPerSecond)} out, ${formatRate(droppedPerSecond)} dropped`,
        ],
        ['dropped', formatNumber(queue.dropped)],
        ...offlineRows(queue),
        ...(queue.sentAtQos0 ? [['sent at QoS 0', String(queue.sentAtQos0)]] : []),
        ...((queue.partitions ?? 1) > 1 ? [['partitions', String(queue.partitions)]] : []),
      ]
    : [['messages', `${messages}, in memory only: no member has a persistent session`]]
  const problems = describeProblems(queue, tenant)
  if (problems !== '') contents.unshift(['state', problems])
  const members = queue.members.map(({ client, persistent, node, unacknowledged }) => {
    return [markStray(client), persistent ? 'persistent' : 'clean', node ?? '(offline)', formatNumber(unacknowledged)]
  })
  const summary = formatTable([...heading, ...contents, ['consumers', `${queue.consumers} connected`]])
  if (members.length === 0) return summary
  return [
    summary,
    formatTable([['CLIENT', 'SESSION', 'NODE', 'UNACKNOWLEDGED'], ...members], new Set(['UNACKNOWLEDGED'])),
  ].join('\n')
}

export function formatMessages({ messages, next }: MessagePage, nowMs: number): string {
  if (messages.length === 0) return 'No queued messages found.\n'
  const rows = messages.map(({ sequence, message }) => {
    if (message === null) return [String(sequence), '-', '(waiting for PUBCOMP)', '2', '-', '-', '-']
    const { time, topic, qos, bytes, clientId = '-' } = message
    return [
      String(sequence),
      formatAge(nowMs - Date.parse(time)),
      topic,
      String(qos),
      formatBytes(bytes),
      clientId,
      formatPreview(message),
    ]
  })
  const header = ['SEQUENCE', 'AGE', 'TOPIC', 'QOS', 'SIZE', 'PUBLISHER', 'PAYLOAD']
  const table = formatTable([header, ...rows], new Set(['SEQUENCE', 'AGE', 'QOS', 'SIZE']))
  return next === null ? table : `${table}More messages follow: use --after ${next}\n`
}

export function formatPreview({ payload, payloadBase64 }: { payload?: string; payloadBase64?: string }): string {
  const text = payload ?? (payloadBase64 === undefined ? '-' : `base64:${payloadBase64}`)
  return shortened(text, PREVIEW_CHARACTERS)
}

export function formatMessageCount(count: number): string {
  return `${count} ${count === 1 ? 'message' : 'messages'}`
}

/** Shows the message limit, or the byte limit if the queue has only that. */
function formatLimit({ stored, messagesMax, bytesMax }: Queue): string {
  if (messagesMax !== null || !stored) return formatNumber(messagesMax)
  return bytesMax === null ? 'none' : formatBytes(bytesMax)
}

function formatOf(limit: number | null, format: (limit: number) => string): string {
  return limit === null ? ' (no limit)' : ` of ${format(limit)}`
}

function formatFill({ fill }: Queue): string {
  return formatNumber(fill, (share) => `${Math.round(share * 100)}%`)
}

export function formatOldest({ messages, oldestAgeSeconds }: Queue): string {
  return formatNumber(messages === 0 ? null : oldestAgeSeconds, (seconds) => formatAge(seconds * 1_000))
}

function formatExpiry({ offlineSeconds, expiresInSeconds }: Queue): string {
  if (typeof offlineSeconds !== 'number') return '-'
  return expiresInSeconds === null ? 'never' : `in ${formatAge(expiresInSeconds * 1_000)}`
}

function offlineRows(queue: Queue): string[][] {
  if (typeof queue.offlineSeconds !== 'number') return []
  return [
    ['offline', `for ${formatAge(queue.offlineSeconds * 1_000)}`],
    ['expires', formatExpiry(queue)],
  ]
}

function formatRate(perSecond: number | null): string {
  return formatNumber(perSecond, (rate) => String(rate < 10 ? rate : Math.round(rate)))
}
