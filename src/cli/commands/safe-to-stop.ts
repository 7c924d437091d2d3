import { lookup } from 'node:dns/promises'
import { setTimeout as delay } from 'node:timers/promises'
import type { RangeInfo } from '../../admin/ranges/views.ts'
import { apiRequest } from '../api-client.ts'
import { CommandError, EXIT } from '../exit.ts'
import { type ShowFlags, show } from '../output.ts'
import { fetchRanges } from './ranges.ts'

export type SafeToStopFlags = ShowFlags & { wait?: boolean; whileResolves?: string }

interface StopCheck {
  node: string
  safe: boolean
  /** The ranges that need this node for their quorum, at most 10. */
  ranges: string[]
}

const POLL_MS = 2_000
/** A wait ends after this many failed checks in a row, or this many lookups in a row that find no address. */
const FAILURES_MAX = 5
const LISTED_MAX = 10

/** Reports whether the node can stop without taking a range's quorum with it, and optionally waits until it can. */
export async function safeToStop(flags: SafeToStopFlags): Promise<number> {
  const { wait = false, whileResolves } = flags
  if (whileResolves !== undefined && !wait) throw new CommandError(EXIT.usage, '--while-resolves needs --wait')
  let shown = ''
  let failures = 0
  let misses = 0
  for (;;) {
    try {
      const result = await check(flags)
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

async function check(flags: ShowFlags): Promise<StopCheck> {
  const { hostId } = await apiRequest(flags, 'GET /status', { to: 'get the node id' })
  const drain = await apiRequest(flags, 'GET /drain/{node}', { to: 'check the quorums', params: { node: hostId } })
  const all = (await fetchRanges(flags, null)).ranges
  const ranges = all.filter((range) => needsNode(range, drain)).map(({ id }) => id)
  return { node: drain.node, safe: ranges.length === 0, ranges: ranges.slice(0, LISTED_MAX) }
}

/**
 * True if the range has a quorum, but its other voters do not form one: too many are down, behind or draining. Waiting
 * cannot help a range that has already lost its quorum, or that has fewer than three voters, so those do not count.
 */
function needsNode({ id, replicas }: RangeInfo, node: { id: string; quorumAtRisk?: readonly string[] }): boolean {
  const voters = replicas.filter(({ kind }) => kind === 'voter')
  const quorum = Math.floor(voters.length / 2) + 1
  const running = voters.filter(({ role, halted }) => role !== null && halted === null)
  if (voters.length < 3 || running.length < quorum || !running.some((voter) => voter.id === node.id)) return false
  const current = running.filter((voter) => voter.id !== node.id && voter.note === 'ok')
  return current.length < quorum || node.quorumAtRisk?.includes(id) === true
}

/** False if the lookup itself fails, so that a DNS outage does not end a wait. */
function hasNoAddress(name: string): Promise<boolean> {
  return lookup(name).then(
    () => false,
    ({ code }: NodeJS.ErrnoException) => code === 'ENOTFOUND',
  )
}

function format({ node, safe, ranges }: StopCheck): string {
  if (safe) return `${node} can be stopped\n`
  const cause = 'other voters are down, behind or draining; `flockmq ranges` shows them'
  return `Stopping ${node} leaves ${ranges.join(', ')} without a quorum: ${cause}\n`
}
