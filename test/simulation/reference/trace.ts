import type { History, Request } from './model/history.ts'
import { nameOf } from './model/run.ts'

/** Prints what the clients sent (`>`) and received (`<`), in the order of time. */
export function printHistory({ connections, batches, maintenance }: History): string {
  const lines: [number, string][] = []
  const exchange = (who: string, request: Request) => {
    lines.push([request.sentMs, `${who} > ${describe(request)}`])
    lines.push([request.respondedMs, `${who} < ${request.result}: ${describe(request)}`])
  }
  for (const connection of connections) {
    const { client, node, process, will, sessionPresent } = connection
    lines.push([
      connection.sentMs,
      `${client} > CONNECT to ${process ?? `node ${node}`}${will ? `, will ${nameOf(will)}` : ''}`,
    ])
    lines.push([
      connection.respondedMs,
      `${client} < CONNACK ${connection.result}${sessionPresent ? ', Session Present' : ''}`,
    ])
    for (const request of connection.requests) exchange(client, request)
    for (const arrival of connection.arrivals)
      lines.push([arrival.atMs, `${client} < ${nameOf(arrival)} ${flagsOf(arrival)}${arrival.dup ? ' DUP' : ''}`])
    for (const { of, fromMs, untilMs } of connection.stalls)
      lines.push([fromMs, `${client} stops its ${of}`], [untilMs, `${client} resumes`])
    lines.push(
      [connection.leftMs, `${client} > leaves: ${connection.leftBy}`],
      [connection.closedMs, `${client} < closed`],
    )
  }
  for (const { requests } of batches) for (const request of requests) exchange('http', request)
  for (const { node, fromMs, untilMs } of maintenance)
    lines.push(
      [fromMs, `maintenance of ${nameOfNode(node)} begins`],
      [untilMs, `maintenance of ${nameOfNode(node)} ends`],
    )
  return lines
    .filter(([atMs]) => atMs < Infinity)
    .sort(([a], [b]) => a - b)
    .map(([atMs, text]) => `${atMs.toFixed(1).padStart(9)} ms  ${text}`)
    .join('\n')
}

const nameOfNode = (node: number | null): string => (node === null ? 'the ranges' : `node ${node}`)

const flagsOf = ({ qos, retain, expirySeconds }: { qos: number; retain: boolean; expirySeconds: number }): string =>
  `QoS ${qos}${retain ? ' RETAIN' : ''}${expirySeconds < Infinity ? ` expiry ${expirySeconds} s` : ''}`

function describe(request: Request): string {
  if (request.type === 'publish') return `PUBLISH ${nameOf(request.message)} ${flagsOf(request.message)}`
  if (request.type === 'subscribe')
    return `SUBSCRIBE ${request.subscriptions.map(({ filter, qos }) => `${filter} QoS ${qos}`).join(', ')}`
  return request.type === 'ping' ? 'PINGREQ' : `UNSUBSCRIBE ${request.filters.join(', ')}`
}
