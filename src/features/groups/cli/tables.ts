import { formatBytes, formatLine, formatTable } from '../../../command/table.ts'
import { formatWarnings } from '../../../command/typed-names.ts'
import { markStray } from '../../../domain/stray-characters.ts'
import { formatDeadLetterCount, formatState } from '../../queues/cli/problems.ts'
import { formatMessageCount, formatOldest, formatQueue } from '../../queues/cli/tables.ts'
import type { Group, GroupList } from './requests.ts'

export function formatGroups({ groups }: GroupList, withTenant: boolean): string {
  if (groups.length === 0) return 'No declared groups. Create one with: flockmq groups create NAME FILTER\n'
  const numeric = ['CONSUMERS', 'MESSAGES', 'OLDEST', 'DEAD']
  const rows = groups.map(({ tenant, name, subscription, orderKey, state, queue }) => {
    const counts =
      queue === null
        ? numeric.map(() => '?')
        : [String(queue.consumers), String(queue.messages), formatOldest(queue), String(queue.deadLetters)]
    const shown = state === 'starting' ? state : queue === null ? '?' : formatState(queue)
    return [tenant, name, markStray(subscription), orderKey, ...counts, shown]
  })
  const table = [['TENANT', 'NAME', 'SUBSCRIPTION', 'ORDER', ...numeric, 'STATE'], ...rows]
  const warnings = groups.flatMap((group) => warningsOf(group).map((text) => `group ${group.name}: ${text}`))
  return (
    formatTable(withTenant ? table : table.map((cells) => cells.slice(1)), new Set(numeric)) + formatWarnings(warnings)
  )
}

export function formatGroup(group: Group): string {
  const { declaredBy, queue } = group
  const definition = [
    ['name', group.state === 'starting' ? `${group.name} (starting)` : group.name],
    ['tenant', group.tenant],
    ['subscribe to', markStray(group.subscription)],
    ['created', group.createdAt],
    ...(declaredBy.length === 0 ? [] : [['defined in', `the configuration file of ${declaredBy.join(', ')}`]]),
    ...settingRows(group),
  ]
  return (
    (queue === null ? formatTable(definition) : formatQueue(queue, group.tenant, definition)) +
    formatWarnings(warningsOf(group))
  )
}

export function formatCreated(group: Group): string {
  const { name, tenant, subscription, queue } = group
  const lines = [
    `created group ${name} of tenant ${tenant}: ${formatSettings(group)}`,
    ...(queue?.messages ? [`its queue has ${formatContents(group)}`] : []),
    `workers subscribe to ${subscription} with QoS 1`,
  ]
  return lines.map(formatLine).join('')
}

export function formatSettings(group: Group): string {
  return settingRows(group)
    .map((row) => row.join(' '))
    .join(', ')
}

export function formatContents({ queue }: Group): string {
  if (queue === null) return 'an unknown number of messages'
  const messages = formatMessageCount(queue.messages)
  return queue.deadLetters === 0 ? messages : `${messages} and ${formatDeadLetterCount(queue.deadLetters)}`
}

function settingRows(group: Group): string[][] {
  const defaultTimeout = group.orderKey === 'none' ? 'none' : "the tenant's groupSilenceSecondsMax"
  return [
    ['order key', group.orderKey],
    ['window', String(group.window)],
    ['attempts', String(group.attemptsMax || 'unlimited')],
    ...(group.deadLetterPause === false ? [['dead-letter pause', 'off']] : []),
    ['ack timeout', group.ackTimeoutSeconds === 0 ? defaultTimeout : `${group.ackTimeoutSeconds}s`],
    ['acks', group.requireAcks ? 'required' : 'optional'],
    ['limit', formatLimits(group)],
    ['drop policy', group.dropPolicy],
  ]
}

function formatLimits({ messagesMax, bytesMax }: Pick<Group, 'messagesMax' | 'bytesMax'>): string {
  const limits = [messagesMax > 0 && formatMessageCount(messagesMax), bytesMax > 0 && formatBytes(bytesMax)]
  return limits.filter(Boolean).join(' or ') || 'none'
}

function warningsOf({ error, warnings = [] }: Pick<Group, 'error' | 'warnings'>): string[] {
  return error === undefined ? warnings : [error, ...warnings]
}
