import type { Notice } from '../../rpc/generated/doctor.ts'
import type { EventHistory, HistoryPage } from '../events/history.ts'
import { groupsOf, listed, warning } from './report.ts'

type HistoryEvent = HistoryPage['events'][number]

const RECENT_MINUTES = 15
/** A device on a bad network also takes over its own session, but rarely. */
const TAKEOVERS_MIN = 5
/** Maximum events of each kind that are examined. */
const EVENTS_MAX = 1_000
/** Maximum clients that a warning names. */
const NAMED_MAX = 5
const NAME_CHARACTERS_MAX = 64

/**
 * Warns of shared client ids and of denied or refused publishes, for which a client may get no error. It reads all nodes' recent events.
 * @param checked the names of the nodes that doctor has reached. The others have findings of their own.
 */
export async function clientNotices(
  history: Pick<EventHistory, 'list'>,
  nowMs: number,
  checked: Promise<readonly string[]>,
): Promise<Notice[]> {
  const silent = new Set<string>()
  const recent = async (type: string, text: string) => {
    const query = { tenant: null, clientId: null, type, text, problemsOnly: true, limit: EVENTS_MAX, after: '' }
    const page = await history.list(query)
    for (const { node } of page.silent) silent.add(node)
    return page.events.filter(({ time }) => nowMs - Date.parse(time) <= RECENT_MINUTES * 60_000)
  }
  const [ended, denied, refused] = await Promise.all([
    recent('client.disconnected', 'taken-over'),
    recent('publish.denied', ''),
    recent('publish.refused', ''),
  ])
  const takeovers = byClient(ended.filter(({ detail }) => detail.reason === 'taken-over')).filter(
    ({ length }) => length >= TAKEOVERS_MIN,
  )
  const notices: Notice[] = []
  if (takeovers.length > 0) {
    const clients = name(takeovers, (own) => `from ${listed(own.map(({ detail }) => String(detail.address)))}`)
    const remedy = 'Devices that share a client id disconnect each other: give each its own'
    notices.push(warning('clients', `Taken over in the last ${RECENT_MINUTES} minutes: ${clients}. ${remedy}`))
  }
  for (const [events, outcome, action] of [
    [denied, 'denied', 'correct its topic, or allow that in its user role or ACL'],
    [refused, 'refused by a message rule', '`flockmq sessions show` names the rule'],
  ] as const) {
    if (events.length === 0) continue
    const clients = name(byClient(events), ([last]) => `last to ${quoted(last!.detail.topic)}`)
    const remedy = `A client with MQTT 3 or QoS 0 is not told: ${action}`
    notices.push(
      warning('clients', `Publishes ${outcome} in the last ${RECENT_MINUTES} minutes: ${clients}. ${remedy}`),
    )
  }
  const missed = (await checked).filter((node) => silent.has(node))
  if (missed.length > 0)
    notices.push(
      warning(
        'clients',
        `The clients of ${listed(missed)} were not checked, because their events did not arrive: run doctor again`,
      ),
    )
  return notices
}

/** Groups events by their client. The client with the most comes first. */
function byClient(events: readonly HistoryEvent[]): HistoryEvent[][] {
  return groupsOf(events, ({ tenant, clientId }) => [tenant, clientId]).sort((a, b) => b.length - a.length)
}

function name(clients: readonly HistoryEvent[][], describe: (own: HistoryEvent[]) => string): string {
  const named = clients.slice(0, NAMED_MAX).map((own) => {
    const { tenant, clientId } = own[0]!
    const times = own.length === 1 ? 'once' : `${own.length} times`
    return `client ${quoted(clientId)} of tenant ${tenant} (${times}, ${describe(own)})`
  })
  const more =
    clients.length > NAMED_MAX ? ` and ${clients.length - NAMED_MAX} more in \`flockmq events --problems\`` : ''
  return named.join(', ') + more
}

function quoted(text: unknown): string {
  const whole = String(text)
  return JSON.stringify(whole.length > NAME_CHARACTERS_MAX ? `${whole.slice(0, NAME_CHARACTERS_MAX)}...` : whole)
}
