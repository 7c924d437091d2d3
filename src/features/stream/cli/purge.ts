import { systemClock } from '../../../base/time/clock.ts'
import type { TimeZone } from '../../../base/time/time-zone.ts'
import { apiRequest } from '../../../command/api-client.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { show } from '../../../command/output.ts'
import { apiPages } from '../../../command/pages.ts'
import { confirmLoss } from '../../../command/prompt.ts'
import { printFailure } from '../../../command/report-error.ts'
import { formatLine } from '../../../command/table.ts'
import { parseCivilTime } from '../../../stream/index.ts'
import { endOfStored } from '../stream-end.ts'
import type { Flags } from './declaration.ts'
import { type SelectionFlags, zoneOf } from './selection.ts'
import { formatContents, formatCount } from './tables.ts'
import { formatInBothZones, lacksZone, ZONE_OPTION_ADVICE, zoneAdvice } from './times.ts'

type PurgeFlags = Flags<'purge'>
type Bounds = Record<'from' | 'to', string | undefined>

const STEP_MS_MAX = 60_000
/** Maximum requests to count the selected messages. Each works for 2 s. */
const COUNT_STEPS_MAX = 5

/** Deletes the selected messages. It first shows what they are, unless `--yes` is given and every time has a zone. */
export async function purgeStream(name: string, flags: PurgeFlags): Promise<number> {
  const zone = zoneOf(flags)
  const { tenant, filter = '#' } = flags
  let bounds: Bounds = { from: flags.from, to: flags.to }
  if (!flags.yes) {
    const counted = await countPurge(name, flags, zone)
    await confirmLoss(counted.text)
    if (counted.bounds === null) return report(name, flags, 0)
    bounds = counted.bounds
  } else if (zone === undefined && (lacksZone(flags.from) || lacksZone(flags.to)))
    printFailure(`warning: ${(await countPurge(name, flags, zone)).text}`)
  let purged = 0
  const steps = apiPages(flags, 'DELETE /tenants/{tenant}/streams/{name}/messages', {
    to: 'purge a stream',
    params: { tenant, name },
    query: { filter, ...bounds, timeZone: zone?.name, after: '' },
    msMax: STEP_MS_MAX,
  })
  for await (const step of steps) purged += step.purged
  return report(name, flags, purged)
}

function report(name: string, flags: PurgeFlags, purged: number): number {
  return show(flags, { purged }, () => formatLine(`purged ${formatCount(purged)} from stream ${name}`))
}

/** Describes a purge. `bounds` selects just what was counted, however long the answer takes. It is null for an empty stream. */
async function countPurge(
  name: string,
  flags: SelectionFlags,
  zone: TimeZone | undefined,
): Promise<{ text: string; bounds: Bounds | null }> {
  const { tenant, filter = '#', from, to } = flags
  const request = { to: 'show a stream', params: { tenant, name } }
  const stream = await apiRequest(flags, 'GET /tenants/{tenant}/streams/{name}', request)
  if (stream.error !== undefined)
    throw new CommandError(EXIT.failed, `Cannot count the messages of stream ${name}: ${stream.error}`)
  const end = endOfStored(stream)
  const bounds = fixedBounds(flags, end, zone)
  const conditions = [
    filter === '#' ? '' : ` on ${filter}`,
    from === undefined ? '' : ` from ${formatInBothZones(from, zone)}`,
    to === undefined ? '' : ` before ${formatInBothZones(to, zone)}`,
  ].join('')
  const selected = conditions === '' ? 'all of them' : await countSelected(name, flags, bounds)
  const advice = zone === undefined ? (zoneAdvice(to) ?? zoneAdvice(from)) : null
  const text = `${advice === null ? '' : `${advice}${ZONE_OPTION_ADVICE}. `}Stream ${name} has ${formatContents(stream)}. Purging deletes ${selected}${conditions}`
  return { text, bounds: end === null ? null : bounds }
}

/** Resolves times such as `-1h`, which would move on, and ends the selection at `end` or earlier. */
function fixedBounds({ from, to }: SelectionFlags, end: string | null, zone: TimeZone | undefined): Bounds {
  const msOf = (text: string | undefined, what: string) =>
    text === undefined ? undefined : parseCivilTime(text, systemClock, `"${what}" time`, zone)
  const [fromMs, toMs] = [msOf(from, 'from'), msOf(to, 'to')]
  const endMs = Math.max(end === null ? 0 : Date.parse(end), fromMs ?? 0)
  const format = (ms: number) => new Date(ms).toISOString()
  return { from: fromMs === undefined ? undefined : format(fromMs), to: format(Math.min(toMs ?? endMs, endMs)) }
}

async function countSelected(name: string, flags: SelectionFlags, bounds: Bounds): Promise<string> {
  const { tenant, filter } = flags
  let messages = 0
  let count = 0
  const steps = apiPages(flags, 'GET /tenants/{tenant}/streams/{name}/count', {
    to: 'count messages',
    params: { tenant, name },
    query: { filter, ...bounds, after: '' },
    msMax: STEP_MS_MAX,
  })
  for await (const step of steps) {
    messages += step.messages
    if (++count === COUNT_STEPS_MAX && step.next !== null) return `at least ${formatCount(messages)}`
  }
  return formatCount(messages)
}
