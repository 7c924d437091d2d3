import type { SubscriptionList } from '../admin/sessions/subscriptions.ts'
import type { SessionInfo, SessionList } from '../admin/sessions/views.ts'
import { formatAge, formatBytes, formatLine, formatTable } from './table.ts'

const FIGURES = new Set(['SUBS', 'QUEUED', 'BYTES', 'IN FLIGHT'])

/** @param nowMs wall clock, ms since 1970 */
export function formatSessions({ sessions, next, silent }: SessionList, nowMs: number): string {
  const header = ['CLIENT', 'STATE', 'SINCE', 'NODE', 'USER', 'ADDRESS', 'MQTT', 'SUBS', 'QUEUED', 'BYTES', 'IN FLIGHT']
  const rows = sessions.map((session) => {
    const { client, state, node, user, address, protocol, subscriptions, queuedMessages, queuedBytes } = session
    return [
      ...[client, state, sinceOf(session, nowMs), node ?? '-', user || '-', address, protocol],
      ...[String(subscriptions), figure(queuedMessages), figure(queuedBytes, formatBytes), figure(session.inFlight)],
    ]
  })
  const table = sessions.length === 0 ? 'There are no such sessions.\n' : formatTable([header, ...rows], FIGURES)
  const more = next === null ? '' : formatLine(`There are more: --after ${JSON.stringify(next)}, or a larger --limit`)
  return `${table}${more}${formatSilent(silent)}`
}

export function formatSilent(silent: SessionList['silent']): string {
  return silent.map(({ node, error }) => formatLine(`node ${node} did not answer: ${error}`)).join('')
}

/** @param nowMs wall clock, ms since 1970 */
export function formatSession(session: SessionInfo, nowMs: number): string {
  const { client, state, node, user, address, protocol, persistent, keepAliveSeconds, expirySeconds } = session
  const { queuedMessages, queuedBytes, inFlight, bytesIn, bytesOut, lost } = session
  const since = sinceOf(session, nowMs)
  const keepAlive = keepAliveSeconds === 0 ? 'none' : `${keepAliveSeconds} s`
  const lines = [
    ['client', client],
    ['state', `${state}${since === '-' ? '' : ` since ${since}`}${node === null ? '' : `, at ${node}`}`],
    ['from', `${address}, user ${user || '-'}, MQTT ${protocol}`],
    ['keep alive', keepAliveSeconds === null ? '-' : keepAlive],
    ['session', persistent ? `stored, ends ${endOf(expirySeconds)}` : 'ends with the connection'],
    ['queue', `${figure(queuedMessages)} messages, ${figure(queuedBytes, formatBytes)}, ${figure(inFlight)} in flight`],
    [
      'traffic',
      `${figure(bytesIn, formatBytes)} in, ${figure(bytesOut, formatBytes)} out, ${figure(lost)} messages lost`,
    ],
  ]
  return lines.map(([name, value]) => formatLine(`${name!.padEnd(12)}${value}`)).join('')
}

const NEVER = 0xffff_ffff

function endOf(expirySeconds: number): string {
  return expirySeconds === NEVER ? 'never' : `${formatAge(expirySeconds * 1_000)} after the connection`
}

function sinceOf({ connectedAt, disconnectedAt }: SessionInfo, nowMs: number): string {
  const since = connectedAt ?? disconnectedAt
  return since === null ? '-' : formatAge(nowMs - Date.parse(since))
}

function figure(value: number | null, format: (value: number) => string = String): string {
  return value === null ? '-' : format(value)
}

export function formatSubscriptions({ subscriptions }: Pick<SubscriptionList, 'subscriptions'>): string {
  if (subscriptions.length === 0) return 'It has subscribed to nothing.\n'
  const rows = subscriptions.map(({ filter, qos, noLocal, retainAsPublished, subscriptionId }) => {
    const options = [noLocal ? 'no local' : '', retainAsPublished ? 'retain as published' : ''].filter(Boolean)
    return [filter, String(qos), subscriptionId === 0 ? '-' : String(subscriptionId), options.join(', ') || '-']
  })
  return formatTable([['FILTER', 'QOS', 'ID', 'OPTIONS'], ...rows], new Set(['QOS', 'ID']))
}
