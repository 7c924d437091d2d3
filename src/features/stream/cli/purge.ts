import type { TimeZone } from '../../../base/time/time-zone.ts'
import { apiRequest } from '../../../command/api-client.ts'
import { show } from '../../../command/output.ts'
import { apiPages } from '../../../command/pages.ts'
import { confirmLoss } from '../../../command/prompt.ts'
import { printFailure } from '../../../command/report-error.ts'
import { formatLine } from '../../../command/table.ts'
import { endOfStored } from '../stream-end.ts'
import type { Flags } from './declaration.ts'
import { type SelectionFlags, zoneOf } from './selection.ts'
import { formatContents, formatCount, type StreamDetail } from './tables.ts'
import { formatInBothZones, lacksZone, ZONE_OPTION_ADVICE, zoneAdvice } from './times.ts'

type PurgeFlags = Flags<'purge'>

const STEP_MS_MAX = 60_000
/** Maximum requests to count the selected messages. Each works for 2 s. */
const COUNT_STEPS_MAX = 5

/** Deletes the selected messages. It first shows what they are, unless `--yes` is given and every time has a zone. */
export async function purgeStream(name: string, flags: PurgeFlags): Promise<number> {
  const zone = zoneOf(flags)
  const { tenant, filter = '#', from } = flags
  const timeZone = zone?.name
  const readStream = () =>
    apiRequest(flags, 'GET /tenants/{tenant}/streams/{name}', { to: 'show a stream', params: { tenant, name } })
  let { to } = flags
  if (!flags.yes) {
    const stream = await readStream()
    const described = await describePurge(stream, flags, zone)
    await confirmLoss(described.text)
    // Messages that arrive during the confirmation are kept.
    if (described.isEmpty) return report(name, flags, 0)
    to ??= endOfStored(stream) ?? undefined
  } else if (zone === undefined && (lacksZone(from) || lacksZone(to)))
    printFailure(`warning: ${(await describePurge(await readStream(), flags, zone)).text}`)
  let purged = 0
  const steps = apiPages(flags, 'DELETE /tenants/{tenant}/streams/{name}/messages', {
    to: 'purge a stream',
    params: { tenant, name },
    query: { filter, from, to, timeZone, after: '' },
    msMax: STEP_MS_MAX,
  })
  for await (const step of steps) purged += step.purged
  return report(name, flags, purged)
}

function report(name: string, flags: PurgeFlags, purged: number): number {
  return show(flags, { purged }, () => formatLine(`purged ${formatCount(purged)} from stream ${name}`))
}

async function describePurge(
  stream: StreamDetail,
  flags: SelectionFlags,
  zone: TimeZone | undefined,
): Promise<{ text: string; isEmpty: boolean }> {
  const { filter = '#', from, to } = flags
  const { name } = stream
  const conditions = [
    filter === '#' ? '' : ` on ${filter}`,
    from === undefined ? '' : ` from ${formatInBothZones(from, zone)}`,
    to === undefined ? '' : ` before ${formatInBothZones(to, zone)}`,
  ].join('')
  const selected = conditions === '' ? 'all of them' : await countSelected(name, flags, zone?.name)
  const advice = zone === undefined ? (zoneAdvice(to) ?? zoneAdvice(from)) : null
  const text = `${advice === null ? '' : `${advice}${ZONE_OPTION_ADVICE}. `}Stream ${name} has ${formatContents(stream)}. Purging deletes ${selected}${conditions}`
  return { text, isEmpty: stream.messages === 0 || selected === formatCount(0) }
}

async function countSelected(name: string, flags: SelectionFlags, timeZone: string | undefined): Promise<string> {
  const { tenant, filter, from, to } = flags
  let messages = 0
  let count = 0
  const steps = apiPages(flags, 'GET /tenants/{tenant}/streams/{name}/count', {
    to: 'count messages',
    params: { tenant, name },
    query: { filter, from, to, timeZone, after: '' },
    msMax: STEP_MS_MAX,
  })
  for await (const step of steps) {
    messages += step.messages
    if (++count === COUNT_STEPS_MAX && step.next !== null) return `at least ${formatCount(messages)}`
  }
  return formatCount(messages)
}
