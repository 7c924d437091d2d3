import type { Result } from '../../../api-client/client.ts'
import type { Health } from '../../../cluster/health.ts'
import { formatAge, formatLine } from '../../../command/table.ts'
import { contentsOf } from '../../../domain/range-contents.ts'

/** Maximum stored values in the text of `status`. */
const STORED_SHOWN_MAX = 20

type NodeStatus = Result<'GET /status'>
type BalancingProgress = NonNullable<NodeStatus['balancing']>
type FailureTolerance = NonNullable<NodeStatus['tolerance']>

/** Formats a node's health problems, cluster, failure tolerance, balancing and listeners. */
export function formatDetails(reasons: Health['reasons'], details: Partial<NodeStatus>): string {
  const { cluster, tolerance, balancing, damage, slowNodes = [], listeners = [] } = details
  const lines = reasons.map(({ part, message }) => `  ${formatPart(part)}: ${message}`)
  if (cluster !== undefined) {
    const { name, id, members, alive, stopped = 0 } = cluster
    const counts = `${members} members, ${alive} alive${stopped > 0 ? `, ${stopped} stopped` : ''}`
    lines.push(`  cluster    ${name} (${id ?? 'not formed yet'}), ${counts}`)
  }
  if (tolerance !== undefined && cluster?.id !== null) lines.push(...toleranceLines(tolerance))
  for (const { message } of slowNodes) {
    if (!reasons.some((reason) => reason.message === message))
      lines.push(`  demoted    ${formatLine(message).trimEnd()}`)
  }
  if (balancing !== undefined && cluster?.id !== null) lines.push(`  balancing  ${formatBalancing(balancing)}`)
  for (const { message } of balancing?.notLeading ?? []) lines.push(`             ${formatLine(message).trimEnd()}`)
  const { differing = 0, differences = [], stored = [], storedCount = 0 } = details.settings ?? {}
  for (const { message } of differences) lines.push(`  differs    ${formatLine(message).trimEnd()}`)
  if (differing > differences.length) lines.push(`             and ${differing - differences.length} more settings`)
  const disputed = stored.filter((each) => each.differing.length > 0 || each.waitsFor.length > 0)
  for (const { message, waitsFor } of disputed.slice(0, STORED_SHOWN_MAX))
    lines.push(`  ${waitsFor.length > 0 ? 'waiting ' : 'disputed'}   ${formatLine(message).trimEnd()}`)
  // The response has the disputed values first, but may not have all of them.
  const atLeast = disputed.length === stored.length && storedCount > stored.length ? 'at least ' : ''
  if (disputed.length > STORED_SHOWN_MAX)
    lines.push(`             and ${atLeast}${disputed.length - STORED_SHOWN_MAX} more disputed values`)
  if (details.backup !== undefined && cluster?.id !== null) lines.push(`  backup     ${formatBackup(details.backup)}`)
  for (const text of details.encryption?.warnings ?? []) lines.push(`  encryption ${formatLine(text).trimEnd()}`)
  if (damage !== undefined) {
    lines.push(`  damage     ${damage.state}: ${damage.summary}`)
    for (const { at, kind, detail } of damage.findings)
      lines.push(`             ${at} ${kind}: ${formatLine(detail).trimEnd()}`)
  }
  for (const { name, type, address, closed } of listeners)
    lines.push(`  ${closed ? 'closed   ' : 'listening'}  ${name} (${type}) ${address}`)
  return lines.map((line) => `${line}\n`).join('')
}

/** The message about a range names it, because a repair needs its id. Its heading says what the range stores. */
function formatPart(part: string): string {
  return part.replace(/^range (\S+)$/, (_, id: string) => contentsOf([id]))
}

function formatBackup({ lastSuccess, lastAttempt }: NonNullable<NodeStatus['backup']>): string {
  if (lastSuccess !== null)
    return `${formatAge(Math.max(0, Date.now() - Date.parse(lastSuccess)))} ago (${lastSuccess})`
  return lastAttempt === null ? 'none recorded' : `none has succeeded; the last attempt began at ${lastAttempt}`
}

function formatBalancing({ finished, pendingRanges, pending }: BalancingProgress): string {
  if (finished) return 'finished'
  if (pendingRanges === 0) return 'not finished: waiting for the leaders of some ranges to report their state'
  const more = pendingRanges > pending.length ? ', ...' : ''
  return `not finished: ${pendingRanges} ${pendingRanges === 1 ? 'range' : 'ranges'} (${contentsOf(pending)}${more})`
}

function toleranceLines(tolerance: FailureTolerance): string[] {
  const { zones, twoFailuresCommand, networkSplits } = tolerance
  const lines = [`  tolerates  ${formatTolerance(tolerance)}`]
  if (zones !== undefined) lines.push(`             ${formatZones(zones)}`)
  if (twoFailuresCommand !== undefined) lines.push(`             to tolerate 2 node failures: ${twoFailuresCommand}`)
  if (networkSplits !== undefined) lines.push(`  network    ${formatLine(networkSplits.message).trimEnd()}`)
  return lines
}

function formatTolerance({ nodeFailures, limitedBy, rangesWithoutQuorum }: FailureTolerance): string {
  const failures = `${nodeFailures} node ${nodeFailures === 1 ? 'failure' : 'failures'}`
  const ranges = limitedBy.length === 0 ? '' : ` (${contentsOf(limitedBy)})`
  if (rangesWithoutQuorum === 0) return `${failures}${formatLimit(limitedBy)}`
  return `${failures}: ${rangesWithoutQuorum} ${rangesWithoutQuorum === 1 ? 'range has' : 'ranges have'} no quorum${ranges}`
}

function formatZones({ count, failures, limitedBy, nodesWithoutZone }: NonNullable<FailureTolerance['zones']>): string {
  const tolerated = `${failures} zone ${failures === 1 ? 'failure' : 'failures'}`
  if (nodesWithoutZone.length > 0) return `${tolerated}: node.zone is not set on ${nodesWithoutZone.join(', ')}`
  if (count < 3) return `${tolerated}: the nodes are in ${count === 1 ? '1 zone' : '2 zones'}, and 3 are needed`
  return `${tolerated} of ${count} zones${formatLimit(limitedBy)}`
}

function formatLimit(ranges: readonly string[]): string {
  return ranges.length === 0 ? '' : `, limited by the replicas of ${contentsOf(ranges)}`
}
