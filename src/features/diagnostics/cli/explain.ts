import type { Result } from '../../../api-client/client.ts'
import { apiRequest } from '../../../command/api-client.ts'
import { type TenantFlags, withTenantTitle } from '../../../command/common-options.ts'
import { EXIT } from '../../../command/exit.ts'
import { type WatchFlags, watch } from '../../../command/output.ts'
import { formatBytes, formatLine, formatTable, formatUnreachableNodes } from '../../../command/table.ts'
import { describeEffect } from '../../../domain/rule-effects.ts'

type Explanation = Result<'GET /tenants/{tenant}/explain'>
type Receiver = Explanation['receivers'][number]

const HTTP_SUBSCRIBER = '(HTTP subscriber)'

/** Prints the subscriptions that match a topic. */
export async function explain(topic: string, flags: TenantFlags & WatchFlags): Promise<number> {
  const query = () =>
    apiRequest(flags, 'GET /tenants/{tenant}/explain', {
      to: 'explain a topic',
      params: { tenant: flags.tenant },
      query: { topic },
    })
  const { complete } = await watch(flags, { query, format: withTenantTitle(flags, formatExplanation) })
  return complete ? EXIT.ok : EXIT.notReady
}

export function formatExplanation(explanation: Explanation): string {
  const { topic, node, complete, receivers, more, silent } = explanation
  const { withheld, unchecked, nearMisses, nearMissesComplete, notes, rules } = explanation
  const header = ['FILTER', 'RECEIVER', 'WHERE', 'QUEUED', 'BYTES', 'RANGE', 'LEADER']
  const isRedirected = receivers.some((each) => each.topic !== undefined || each.conditional)
  if (isRedirected) header.push('ARRIVES ON')
  const rows = receivers.map((receiver) => {
    const isDenied = (client: string) =>
      withheld.some((each) => each.client === client && each.topic === receiver.topic)
    const row = rowOf(receiver, (client) => (isDenied(client) ? `${client} (withheld)` : client || HTTP_SUBSCRIBER))
    return isRedirected ? [...row, `${receiver.topic ?? topic}${receiver.conditional ? ' (some messages)' : ''}`] : row
  })
  const steps = [...notes.map((note) => `${note}.`), ...rules.map(describeEffect)]
  const none = steps.length === 0 ? `No subscription matches ${topic}.` : 'No receiver was found.'
  const table = formatTable([header, ...rows], new Set(['QUEUED', 'BYTES']))
  const lines = [
    ...steps.map((step) => formatLine(step)),
    receivers.length === 0 ? formatLine(none) : table,
    ...withheld.map(({ client, rule }) => formatLine(`The message is withheld from ${client}: ${rule}.`)),
    unchecked > 0 ? `The permissions of ${unchecked} of these clients could not be checked.\n` : '',
    more === 0 ? '' : `${more} more subscribers are not shown.\n`,
    complete
      ? ''
      : `Node ${node} cannot confirm that its subscriptions are current (no match lease): this list may be incomplete, and its QoS 1 and 2 publishes are waiting.\n`,
    ...nearMisses.map(formatNearMiss),
    nearMissesComplete ? '' : 'The search for near misses was incomplete.\n',
  ]
  return `${lines.join('')}${formatUnreachableNodes(silent)}`
}

function formatNearMiss({ tenant, filter, differences, kind, name }: Explanation['nearMisses'][number]): string {
  const texts = {
    tenant: `in tenant ${tenant}`,
    'leading-slash': 'the leading slash differs',
    'letter-case': 'the letter case differs',
  }
  const why = differences.map((difference) => texts[difference]).join(', ')
  return formatLine(`Near miss: ${kind} ${name || HTTP_SUBSCRIBER} subscribes to ${filter} (${why}).`)
}

function rowOf(receiver: Receiver, nameOf: (client: string) => string): string[] {
  const { filter } = receiver
  switch (receiver.kind) {
    case 'connector':
      return [filter, `connector ${receiver.connector}`, `partition ${receiver.partition}`, '-', '-', '-', '-']
    case 'stream':
      return [filter, `stream ${receiver.stream}`, `partition ${receiver.partition}`, '-', '-', '-', '-']
    case 'plugin':
      return [filter, `plugin ${receiver.broker}: ${receiver.receiver}`, '-', '-', '-', '-', '-']
    case 'clients':
      return [filter, clientsOf(receiver, nameOf), receiver.node, '-', '-', '-', '-']
    case 'session':
      return [filter, nameOf(receiver.client), receiver.node ?? 'offline', ...queueOf(receiver)]
    case 'group': {
      const members = receiver.members.map(({ node, members }) => (node === null ? 'stored' : `${node} (${members})`))
      return [filter, `shared group ${receiver.group}`, members.join(', '), ...queueOf(receiver)]
    }
  }
}

function clientsOf(
  { total, clients }: Extract<Receiver, { kind: 'clients' }>,
  nameOf: (client: string) => string,
): string {
  if (total === null) return 'clients'
  const named = clients.map(nameOf).join(', ')
  return total > clients.length ? `${named} and ${total - clients.length} more` : named
}

function queueOf({ queuedMessages, queuedBytes, range, leader }: Extract<Receiver, { range: unknown }>): string[] {
  return [
    ...[queuedMessages === null ? '-' : String(queuedMessages), queuedBytes === null ? '-' : formatBytes(queuedBytes)],
    ...[range ?? '-', leader ?? '-'],
  ]
}
