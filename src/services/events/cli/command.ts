import { setTimeout as delay } from 'node:timers/promises'
import type { Command } from 'commander'
import type { Input, Result } from '../../../api-client/client.ts'
import { evictOldest } from '../../../base/collections/bounded-map.ts'
import { apiRequest } from '../../../cli/api-client.ts'
import { examples, integerBetween, withNode } from '../../../cli/common-options.ts'
import { EXIT } from '../../../cli/exit.ts'
import { type ShowFlags, show } from '../../../cli/output.ts'
import { formatJson } from '../../../cli/table.ts'
import { formatUnreachableNodes } from '../../clients/cli/tables.ts'
import { formatEventLine, formatEvents, type RecentEvent } from './tables.ts'

type EventPage = Result<'GET /events'>
type EventQuery = NonNullable<Input<'GET /events'>['query']>

interface EventFlags extends ShowFlags, Pick<EventQuery, 'client' | 'type' | 'search' | 'problems' | 'after'> {
  tenant?: string
  limit: number
  follow?: boolean
}

const POLL_MS = 1_000
/** `--follow` reads pages until one has an event that it has printed, but at most `PAGES_MAX` for each poll. */
const PAGE = 200
const PAGES_MAX = 5
/** Maximum ids of printed events that `--follow` remembers. */
const SEEN_MAX = 20_000

/** Adds the `events` command. */
export function addEvents(program: Command, finish: (exitCode: number) => void): void {
  withNode(program.command('events'))
    .description('List what recently happened to the clients and nodes of the cluster, oldest first.')
    .option('--tenant <tenant>', "list only this tenant's events")
    .option('--client <client>', 'list only the events of this client id')
    .option('--type <type>', 'list only this type, such as client.refused or node.changed')
    .option('--search <text>', 'list only events that contain this text, such as a user, an address or a topic')
    .option('--problems', 'list only failures, refusals and disconnects that the client did not request')
    .option('--limit <n>', 'maximum events to list', integerBetween(1, 1_000), 50)
    .option('--after <cursor>', 'continue with older events, from the cursor of the previous page')
    .option('-f, --follow', 'keep printing new events until Ctrl-C')
    .option('--json', 'print JSON, newest first; with --follow, one event per line')
    .addHelpText(
      'after',
      examples(
        'flockmq events --problems',
        'flockmq events --client meter-17 --follow',
        'flockmq events --type node.changed',
      ),
    )
    .action(async (flags: EventFlags) => {
      if (flags.follow) await follow(flags)
      finish(show(flags, await fetchEvents(flags, flags.limit, flags.after), formatPage))
    })
}

function fetchEvents(flags: EventFlags, limit: number, after?: string | null): Promise<EventPage> {
  const { tenant, client, type, search, problems } = flags
  const query = { client, type, search, problems, limit, after }
  return apiRequest(flags, 'GET /events', { to: 'list events', scope: tenant, query })
}

function formatPage({ events, next, silent }: EventPage): string {
  const older = next === null ? '' : `Older events: add --after ${next}\n`
  const table =
    events.length === 0 ? 'No events found. A node keeps its events until it restarts.\n' : formatEvents(events)
  return older + table + formatUnreachableNodes(silent)
}

/** Nodes' clocks differ, so an event is recognized by its id instead of its time. */
async function follow(flags: EventFlags): Promise<never> {
  process.once('SIGINT', () => process.exit(EXIT.ok))
  const seen = new Set<string>()
  const missing = new Set<string>()
  const print = (events: readonly RecentEvent[]) => {
    for (const event of events.toReversed())
      process.stdout.write(flags.json ? formatJson(event) : formatEventLine(event))
  }
  const isNew = ({ id }: RecentEvent) => !seen.has(id) && seen.add(id).size > 0
  const first = await fetchEvents(flags, Math.max(PAGE, flags.limit))
  print(first.events.filter(isNew).slice(0, flags.limit))
  // Evictions can move events into a page that were too old for the first one.
  const oldest = first.next === null ? '' : (first.events.at(-1)?.time ?? '')
  for (;;) {
    await delay(POLL_MS)
    const fresh: RecentEvent[] = []
    let after: string | null = ''
    for (let pages = 0; after !== null && pages < PAGES_MAX; pages++) {
      const { events, next, silent }: EventPage = await fetchEvents(flags, PAGE, after)
      const unseen = events.filter((event) => event.time >= oldest && isNew(event))
      fresh.push(...unseen)
      after = unseen.length < events.length ? null : next
      process.stderr.write(formatUnreachableNodes(silent.filter(({ node }) => !missing.has(node))))
      missing.clear()
      for (const { node } of silent) missing.add(node)
    }
    if (after !== null) process.stderr.write('Events arrive too fast, so some are left out: narrow the selection\n')
    print(fresh)
    while (seen.size > SEEN_MAX) evictOldest(seen, SEEN_MAX)
  }
}
