import { counted } from '../../../base/text/phrases.ts'
import { formatLine } from '../../../command/table.ts'
import { largestBacklogs, type SizedConnector } from '../../../domain/largest-backlogs.ts'
import { formatLargest } from '../../queues/cli/problems.ts'
import { formatSpace } from '../../space/cli/format.ts'
import { type DoctorReport, type Finding, groupsOf, listed } from '../report.ts'

const RELATED_MAX = 4

export function formatReport(
  { findings, nodes, ports, largestQueues = [], space }: DoctorReport,
  connectors: readonly SizedConnector[] = [],
): string {
  const unchecked = nodes.filter(({ state }) => state !== 'checked')
  const errors = findings.filter(({ severity }) => severity === 'error').length
  const found =
    findings.length === 0
      ? 'No problems found'
      : `${counted(errors, 'error')}, ${counted(findings.length - errors, 'warning')}`
  const probes = ports.length === 0 ? '' : ` with ${counted(ports.length, 'port probe')}`
  const lines = [
    ...findings.flatMap(linesOf),
    `${found}. Checked ${counted(nodes.length - unchecked.length, 'node')}${probes}.`,
    ...groupsOf(unchecked, ({ state }) => state).map(
      (same) => `Not checked: ${listed(same.map(({ name }) => name))} (${same[0].state.replace('-', ' ')}).`,
    ),
  ]
  const stored =
    formatLargest(largestBacklogs(largestQueues, connectors), 'Large queue: ') +
    (space ? formatSpace(space, 'Space: ') : '')
  return lines.map((line) => formatLine(line)).join('') + stored
}

function linesOf({ severity, check, message, related }: Finding): string[] {
  const more = related.length > RELATED_MAX ? [`${related.length - RELATED_MAX} more: see --json`] : []
  const indented = [...related.slice(0, RELATED_MAX), ...more].map((line) => `         - ${line}`)
  return [`${severity.padEnd(8)} ${check}: ${message}`, ...indented]
}
