import { lookup } from 'node:dns/promises'
import { setTimeout as delay } from 'node:timers/promises'
import type { Problem } from '../../../api/problems.ts'
import { CERTIFICATE_PART } from '../../../cluster/health.ts'
import { apiRequest } from '../../../command/api-client.ts'
import type { FlagsOf } from '../../../command/commander.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { type ShowFlags, show } from '../../../command/output.ts'
import { fetchRanges } from '../../ranges/cli/ranges.ts'
import { rangesNeeding, type StopCheck } from '../stop-check.ts'
import type { declareSafeToStop } from './declaration.ts'

type SafeToStopFlags = FlagsOf<typeof declareSafeToStop>

interface Verdict extends StopCheck {
  /** Why the node's `rpc.tls` files would keep it from rejoining. */
  certificate?: string
}

const POLL_MS = 2_000
/** A wait ends after this many failed checks in a row, or this many lookups in a row that find no address. */
const FAILURES_MAX = 5
/** A reservation queries all nodes twice and writes the cluster metadata, and each step can wait for a timeout. */
const RESERVE_MS_MAX = 60_000

/**
 * Reports whether the node can stop without taking a range's quorum with it, and could rejoin afterwards. With `--wait`,
 * it waits until the node can, and reserves that permission.
 */
export async function safeToStop(flags: SafeToStopFlags): Promise<number> {
  const { wait = false, whileResolves } = flags
  if (whileResolves !== undefined && !wait) throw new CommandError(EXIT.usage, '--while-resolves needs --wait')
  let shown = ''
  let failures = 0
  let misses = 0
  for (;;) {
    try {
      const checked = await check(flags)
      const result = wait && checked.safe ? await reserve(flags, checked) : checked
      failures = 0
      if (shown !== format(result)) show(flags, result, format)
      shown = format(result)
      if (result.safe) return EXIT.ok
    } catch (error) {
      const isTemporary = error instanceof CommandError && error.exitCode === EXIT.failed
      if (!wait || !isTemporary || ++failures >= FAILURES_MAX) throw error
    }
    if (!wait) return EXIT.notReady
    misses = whileResolves !== undefined && (await hasNoAddress(whileResolves)) ? misses + 1 : 0
    if (misses >= FAILURES_MAX)
      throw new CommandError(EXIT.notReady, `Stopped waiting: ${whileResolves} has no address`)
    await delay(POLL_MS)
  }
}

async function check(flags: ShowFlags): Promise<Verdict> {
  const { hostId, health } = await apiRequest(flags, 'GET /status', { to: 'get the node id' })
  const drain = await apiRequest(flags, 'GET /drain/{node}', { to: 'check the quorums', params: { node: hostId } })
  const ranges = rangesNeeding(await fetchRanges(flags, null), drain)
  const result = { node: drain.node, safe: ranges.length === 0, ranges, reserved: false }
  const certificate = health.reasons.find(({ part }) => part === CERTIFICATE_PART)
  return certificate === undefined ? result : { ...result, safe: false, certificate: certificate.message }
}

/** Reserves the stop. With a token that may only read, the check alone decides. */
async function reserve(flags: ShowFlags, checked: StopCheck): Promise<StopCheck> {
  try {
    return await apiRequest(flags, 'POST /stop-reservation', { to: 'reserve the stop', msMax: RESERVE_MS_MAX })
  } catch (error) {
    const { status } = ((error as Error).cause ?? {}) as Partial<Problem>
    if (status !== 403) throw error
    process.stderr.write(
      'The stop is not reserved, because the API token lacks the API role operate: stop one node at a time\n',
    )
    return checked
  }
}

/** False if the lookup itself fails, so that a DNS outage does not end a wait. */
function hasNoAddress(name: string): Promise<boolean> {
  return lookup(name).then(
    () => false,
    ({ code }: NodeJS.ErrnoException) => code === 'ENOTFOUND',
  )
}

function format({ node, safe, ranges, error, certificate }: Verdict): string {
  if (safe) return `${node} can be stopped\n`
  if (certificate !== undefined) return `${node} could not rejoin after a restart. ${certificate}\n`
  if (error !== undefined) return `Cannot reserve the stop of ${node}: ${error}\n`
  const cause = 'other voters are down, behind, draining or about to stop; `flockmq ranges` shows their state'
  return `Stopping ${node} leaves ${ranges.join(', ')} without a quorum: ${cause}\n`
}
