import type { VNode } from 'preact'
import { describeEvent } from '../../../events/describe.ts'
import type { Result } from '../../api/index.ts'
import { formatBytes, formatDateTime, formatDuration, UNKNOWN } from '../../format.ts'
import { href } from '../../router.ts'
import { Badge, type Column, Text } from '../../ui/index.ts'

export type RecentEvent = Result<'GET /events'>['events'][number]
type Detail = RecentEvent['detail']

const PROTOCOLS: Readonly<Record<string, string>> = { 3: '3.1', 4: '3.1.1', 5: '5.0' }
/**
 * The event fields that are not listed among an event's details, because the table already shows them in the summary
 * line or in a column.
 */
const SUMMARIZED = ['reason', 'message', 'initiator', 'claimedTenant', 'member', 'memberId', 'incarnation']

/**
 * Shows the time of an event, with the date unless it is today. Milliseconds are included, because related events are
 * often less than a second apart.
 */
export function EventTime({ at }: { at: number | string }): VNode {
  const date = new Date(at)
  const [day, clock] = formatDateTime(at).split(' ')
  return (
    <time dateTime={date.toISOString()} title={`${day} ${clock}`} class="events-time">
      {!formatDateTime(Date.now()).startsWith(day!) && `${day} `}
      {clock}
      <span class="muted wide">.{String(date.getMilliseconds()).padStart(3, '0')}</span>
    </time>
  )
}

/** Shows named values on one wrapping line. Empty values are left out. */
export function Fields({ of }: { of: Readonly<Record<string, unknown>> }): VNode {
  const entries = Object.entries(of).filter(([, value]) => value !== '' && value !== false)
  return (
    <div class="events-fields">
      {entries.map(([name, value]) => {
        const [label, text] = describeField(name, value)
        return (
          <span key={name}>
            <span class="muted">
              <Text value={label} />
            </span>{' '}
            {value !== true && <Text value={text} mono={name === 'topic' || name === 'filter'} max={120} />}
          </span>
        )
      })}
    </div>
  )
}

function describeField(name: string, value: unknown): [label: string, text: string] {
  const label = name
    .replace(/(Ms|Seconds)$/, '')
    .replaceAll(/[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`)
    .replace(/^qos$/, 'QoS')
  if (typeof value !== 'number') return [label, String(value)]
  if (name === 'protocol') return ['MQTT', PROTOCOLS[value] ?? UNKNOWN]
  if (name === 'connectedMs') return ['connected for', formatDuration(value)]
  if (name === 'bytes') return ['size', formatBytes(value)]
  if (name.endsWith('Seconds')) return [label, value === 0 ? '0' : formatDuration(value * 1000)]
  return [label, String(value)]
}

export function EventDetails({ type, detail }: { type: string; detail: Detail }): VNode {
  const cause = describeEvent({ type, detail })
  return (
    <>
      {cause !== null && (
        <div>
          <Text value={cause} max={500} />
        </div>
      )}
      <Fields of={Object.fromEntries(Object.entries(detail).filter(([name]) => !SUMMARIZED.includes(name)))} />
    </>
  )
}

/** The columns of a table of recent events. On a narrow screen, the client and the details move under the event. */
export function eventColumns(show: { client: boolean; tenant: boolean }): (Column<RecentEvent> | false)[] {
  const client = ({ clientId, tenant }: RecentEvent) =>
    clientId === '' ? (
      <span class="muted">{UNKNOWN}</span>
    ) : (
      <a href={href(['clients', clientId], tenant === '' ? {} : { tenant })}>
        <Text value={clientId} mono max={64} />
      </a>
    )
  return [
    { header: 'Time', cell: ({ time }) => <EventTime at={time} /> },
    {
      header: 'Event',
      cell: (event) => (
        <>
          <span title={event.description}>
            <Badge tone={event.problem ? 'warn' : 'neutral'}>{event.type}</Badge>
          </span>
          <div class="events-narrow">
            {show.client && event.clientId !== '' && client(event)}
            <EventDetails type={event.type} detail={event.detail} />
          </div>
        </>
      ),
    },
    show.tenant && { header: 'Tenant', wide: true, cell: ({ tenant }) => <Text value={tenant || UNKNOWN} max={64} /> },
    show.client && { header: 'Client', wide: true, cell: client },
    { header: 'Details', wide: true, cell: ({ type, detail }) => <EventDetails type={type} detail={detail} /> },
    { header: 'Node', wide: true, cell: ({ node }) => <Text value={node} /> },
  ]
}
