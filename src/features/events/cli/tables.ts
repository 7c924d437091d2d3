import type { Result } from '../../../api-client/client.ts'
import { formatAge, formatLine, formatTable } from '../../../command/table.ts'
import { describeEvent } from '../../../events/describe.ts'

export type RecentEvent = Result<'GET /events'>['events'][number]

/** The detail fields that say who or what an event concerns. `--json` has the others. */
const SHOWN_FIELDS = ['user', 'login', 'address', 'listener', 'topic', 'filter', 'resource', 'plugin', 'stream']

function detailsOf({ type, detail, description }: RecentEvent): string {
  const fields = SHOWN_FIELDS.filter((name) => (detail[name] ?? '') !== '').map((name) => `${name} ${detail[name]}`)
  const cause = describeEvent({ type, detail }) ?? description
  return (
    (cause === detail.reason ? `${description}: ${cause}` : cause) +
    (fields.length > 0 ? ` [${fields.join(', ')}]` : '')
  )
}

function rowOf(event: RecentEvent): string[] {
  const { time, node, tenant, clientId, type } = event
  return [time, node, tenant || '-', clientId || '-', type, detailsOf(event)]
}

/** @param events newest first, as the API lists them */
export function formatEvents(events: readonly RecentEvent[]): string {
  return formatTable([['TIME', 'NODE', 'TENANT', 'CLIENT', 'EVENT', 'DETAILS'], ...events.map(rowOf).reverse()])
}

export function formatEventLine(event: RecentEvent): string {
  return formatLine(rowOf(event).join('  '))
}

/** Formats the events of one client. Connects are rarely recorded, so each is taken from the event of its disconnect. */
export function formatClientEvents(events: readonly RecentEvent[], nowMs: number): string {
  const rows = events.flatMap((event) => {
    const { time, node, type, detail } = event
    const own = { timeMs: Date.parse(time), cells: [node, type, detailsOf(event)] }
    if (typeof detail.connectedMs !== 'number') return [own]
    const connect = [node, 'client.connected', `Stayed for ${formatAge(detail.connectedMs)}`]
    return [own, { timeMs: own.timeMs - detail.connectedMs, cells: connect }]
  })
  const sorted = rows.reverse().sort((a, b) => a.timeMs - b.timeMs)
  const lines = sorted.map(({ timeMs, cells }) => [`${formatAge(Math.max(0, nowMs - timeMs))} ago`, ...cells])
  return formatTable([['WHEN', 'NODE', 'EVENT', 'DETAILS'], ...lines])
}
