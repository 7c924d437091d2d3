import { setTimeout as delay } from 'node:timers/promises'
import type { Query, Result } from '../../../api-client/client.ts'
import { evictOldest } from '../../../base/collections/bounded-map.ts'
import { apiRequest, type CliApiRequest } from '../../../command/api-client.ts'
import type { Command, Finish, FlagsOf } from '../../../command/commander.ts'
import { examples, integerBetween, withNode } from '../../../command/common-options.ts'
import { EXIT, exitAfterOutput } from '../../../command/exit.ts'
import { show } from '../../../command/output.ts'
import { apiPages } from '../../../command/pages.ts'
import { formatJson, formatUnreachableNodes } from '../../../command/table.ts'
import { topCommand } from '../../../command/top-commands.ts'
import { formatEventLine, formatEvents, type RecentEvent } from './tables.ts'

type EventPage = Result<'GET /events'>

type EventFlags = FlagsOf<typeof addEvents>

const POLL_MS = 1_000
/** `--follow` reads pages until one has an event that it has printed, but at most `PAGES_MAX` for each poll. */
const PAGE = 200
const PAGES_MAX = 5
/** Maximum ids of printed events that `--follow` remembers. */
const SEEN_MAX = 20_000

/** Adds the `events` command. */
export function addEvents(program: Command, finish: Finish) {
  const command = withNode(topCommand(program, 'events', 'Clients', 80))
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
  command.action(async (flags) => {
    if (flags.follow) await follow(flags)
    finish(show(flags, await apiRequest(flags, 'GET /events', requestOf(flags, flags.limit, flags.after)), formatPage))
  })
  return command
}

function requestOf(flags: EventFlags, limit: number, after?: string): CliApiRequest<'GET /events'> {
  const { tenant, client, type, search, problems } = flags
  // The node checks the type, because it may know newer ones.
  const query = { client, type: type as Query<'GET /events'>['type'], search, problems, limit, after }
  return { to: 'list events', scope: tenant, query }
}

function formatPage({ events, next, silent }: EventPage): string {
  const older = next === null ? '' : `Older events: add --after ${next}\n`
  const table =
    events.length === 0 ? 'No events found. A node keeps its events until it restarts.\n' : formatEvents(events)
  return older + table + formatUnreachableNodes(silent)
}

/** Nodes' clocks differ, so an event is recognized by its id instead of its time. */
async function follow(flags: EventFlags): Promise<never> {
  process.once('SIGINT', () => exitAfterOutput(EXIT.ok))
  const seen = new Set<string>()
  const missing = new Set<string>()
  const print = (events: readonly RecentEvent[]) => {
    for (const event of events.toReversed())
      process.stdout.write(flags.json ? formatJson(event) : formatEventLine(event))
  }
  const isNew = ({ id }: RecentEvent) => !seen.has(id) && seen.add(id).size > 0
  const first = await apiRequest(flags, 'GET /events', requestOf(flags, Math.max(PAGE, flags.limit)))
  print(first.events.filter(isNew).slice(0, flags.limit))
  // Evictions can move events into a page that were too old for the first one.
  const oldest = first.next === null ? '' : (first.events.at(-1)?.time ?? '')
  for (;;) {
    await delay(POLL_MS)
    const fresh: RecentEvent[] = []
    let hasMore = false
    let pages = 0
    for await (const { events, next, silent } of apiPages(flags, 'GET /events', requestOf(flags, PAGE, ''))) {
      const unseen = events.filter((event) => event.time >= oldest && isNew(event))
      fresh.push(...unseen)
      hasMore = unseen.length === events.length && next !== null
      process.stderr.write(formatUnreachableNodes(silent.filter(({ node }) => !missing.has(node))))
      missing.clear()
      for (const { node } of silent) missing.add(node)
      if (!hasMore || ++pages === PAGES_MAX) break
    }
    if (hasMore) process.stderr.write('Events arrive too fast, so some are left out: narrow the selection\n')
    print(fresh)
    while (seen.size > SEEN_MAX) evictOldest(seen, SEEN_MAX)
  }
}
