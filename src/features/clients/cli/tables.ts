import type { Result } from '../../../api-client/client.ts'
import {
  formatAge,
  formatBytes,
  formatLine,
  formatNumber,
  formatTable,
  formatUnreachableNodes,
} from '../../../command/table.ts'
import { markStray } from '../../../domain/stray-characters.ts'

export type SessionList = Result<'GET /tenants/{tenant}/sessions'>
type SessionInfo = SessionList['sessions'][number]
export type SubscriptionList = Result<'GET /tenants/{tenant}/sessions/{client}/subscriptions'>

const NUMERIC_COLUMNS = new Set(['SUBS', 'QUEUED', 'BYTES', 'IN FLIGHT'])

/**
 * Formats the table of sessions.
 * @param nowMs the current Unix time in ms
 */
export function formatSessions({ sessions, next, silent }: SessionList, nowMs: number): string {
  const header = ['CLIENT', 'STATE', 'SINCE', 'NODE', 'USER', 'ADDRESS', 'MQTT', 'SUBS', 'QUEUED', 'BYTES', 'IN FLIGHT']
  const rows = sessions.map((session) => {
    const { client, state, node, user, address, protocol, subscriptions, queuedMessages, queuedBytes } = session
    return [
      ...[markStray(client), state, sinceOf(session, nowMs), node ?? '-', markStray(user || '-'), address, protocol],
      ...[
        String(subscriptions),
        formatNumber(queuedMessages),
        formatNumber(queuedBytes, formatBytes),
        formatNumber(session.inFlight),
      ],
    ]
  })
  const table = sessions.length === 0 ? 'No sessions found.\n' : formatTable([header, ...rows], NUMERIC_COLUMNS)
  const more =
    next === null ? '' : formatLine(`More sessions exist: use --after ${JSON.stringify(next)} or raise --limit`)
  return `${table}${more}${formatUnreachableNodes(silent)}`
}

/**
 * Formats the details of one session.
 * @param nowMs the current Unix time in ms
 */
export function formatSession(session: SessionInfo, nowMs: number): string {
  const { client, state, node, user, address, protocol, persistent, keepAliveSeconds, expirySeconds } = session
  const { queuedMessages, queuedBytes, inFlight, bytesIn, bytesOut, lost } = session
  const { messagesIn, messagesOut } = session
  const since = sinceOf(session, nowMs)
  const keepAlive = keepAliveSeconds === 0 ? 'none' : `${keepAliveSeconds} s`
  const lines = [
    ['client', client],
    ['state', `${state}${since === '-' ? '' : ` for ${since}`}${node === null ? '' : `, on ${node}`}`],
    ['from', `${address}, user ${user || '-'}, MQTT ${protocol}`],
    ...certificateLines(session),
    ['keep alive', keepAliveSeconds === null ? '-' : keepAlive],
    ['session', persistent ? `persistent, expires ${endOf(expirySeconds)}` : 'clean, ends with the connection'],
    [
      'queue',
      `${formatNumber(queuedMessages)} messages, ${formatNumber(queuedBytes, formatBytes)}, ${formatNumber(inFlight)} in flight`,
    ],
    ['traffic', `${formatNumber(bytesIn, formatBytes)} in, ${formatNumber(bytesOut, formatBytes)} out`],
    ['messages', `${formatNumber(messagesIn)} in, ${formatNumber(messagesOut)} out`],
    ['dropped', `${formatNumber(lost)} by a full queue${state === 'online' ? ' or by this connection' : ''}`],
    ['', 'QoS 0 while offline, expiry and Clean Start lose messages too: recent cases appear as events'],
    ...backpressureLines(session),
  ]
  return lines.map(([name, value]) => formatLine(`${name!.padEnd(12)}${value}`)).join('')
}

function backpressureLines({ backpressure }: SessionInfo): string[][] {
  if (!backpressure) return []
  const { reason, description, queue } = backpressure
  const line = ['publishes', `held by backpressure (${reason}): ${description}`]
  return queue === null ? [line] : [line, ['  queue', markStray(queue)]]
}

function certificateLines({ certificate }: SessionInfo): string[][] {
  if (!certificate) return []
  const lines = [
    ['certificate', certificate.subject || '-'],
    ['  names', certificate.altNames.join(', ')],
    ['  issuer', certificate.issuer],
    ['  serial', certificate.serial],
    ['  expires', certificate.expiresAt ?? ''],
    ['  SHA-256', certificate.fingerprint],
  ]
  return lines.filter(([, value]) => value !== '')
}

const NEVER = 0xffff_ffff

function endOf(expirySeconds: number): string {
  return expirySeconds === NEVER ? 'never' : `${formatAge(expirySeconds * 1_000)} after disconnect`
}

function sinceOf({ connectedAt, disconnectedAt }: SessionInfo, nowMs: number): string {
  const since = connectedAt ?? disconnectedAt
  return since === null ? '-' : formatAge(nowMs - Date.parse(since))
}

export function formatSubscriptions({ subscriptions }: Pick<SubscriptionList, 'subscriptions'>): string {
  if (subscriptions.length === 0) return 'No subscriptions.\n'
  const rows = subscriptions.map(({ filter, qos, noLocal, retainAsPublished, subscriptionId }) => {
    const options = [noLocal ? 'no local' : '', retainAsPublished ? 'retain as published' : ''].filter(Boolean)
    return [
      markStray(filter),
      String(qos),
      subscriptionId === 0 ? '-' : String(subscriptionId),
      options.join(', ') || '-',
    ]
  })
  return formatTable([['FILTER', 'QOS', 'ID', 'OPTIONS'], ...rows], new Set(['QOS', 'ID']))
}
