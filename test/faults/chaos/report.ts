import { mkdtempSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { ChaosReport } from './run.ts'

/** Maximum findings listed per kind. */
const DETAILS_MAX = 20

/** The report as Markdown. */
export function markdown(report: ChaosReport): string {
  const { options, rounds, faults, counts, findings, errors, rssMibMax, noNetwork } = report
  const { seed, nodes, rate, without, ms } = options
  const minutes = Math.round(ms / 6_000) / 10
  return [
    '# Chaos',
    '',
    `Seed ${seed}, ${nodes} nodes, ${minutes} minutes, ${rate} publishes per second. **${verdict(report)}**`,
    `Storage engine: ${options.engine ?? 'rocksdb'}. Workers per node: ${options.workers ?? 1}.`,
    `Connectors: ${options.connectors?.join(', ') || 'none'}.`,
    `Devices per storm: ${options.storm ?? 0}. Slow disks: ${options.slowDisks ? 'yes' : 'no'}.`,
    ...(without.length > 0 ? [`Not checked: ${without.join(', ')}.`] : []),
    ...(noNetwork === null ? [] : [`No network faults were injected: ${noNetwork}.`]),
    '',
    row('', 'count'),
    row('---', '---:'),
    row('rounds', rounds.length),
    ...Object.entries(faults).map(([kind, count]) => row(`faults: ${kind}`, count)),
    ...Object.entries(counts).map(([name, count]) => row(name, count)),
    row('highest RSS, MiB', rssMibMax.map(Math.round).join(' / ')),
    '',
    '## Findings',
    '',
    ...(findings.length === 0 ? ['None.'] : []),
    ...[...new Set(findings.map(({ kind }) => kind))].flatMap((kind) => {
      const all = findings.filter((finding) => finding.kind === kind)
      const shown = all.slice(0, DETAILS_MAX).map(({ session, detail }) => `- ${session}: ${detail}`)
      return [`### ${kind}: ${all.length}`, '', ...shown, '']
    }),
    '## Rounds',
    '',
    row('round', 'at', 'faults', 'acknowledged', 'recovered after, ms', 'drained after, ms', 'RSS, MiB', 'findings'),
    row('---:', '---:', '---:', '---:', '---:', '---:', '---', '---:'),
    ...rounds.map((round) =>
      row(
        ...[round.round, `${Math.round(round.atMs / 1_000)} s`, round.faults.length, round.acknowledged],
        ...[round.healMs === null ? 'never' : Math.round(round.healMs), Math.round(round.drainMs)],
        round.rssMib.map((mib) => (mib === null ? '-' : Math.round(mib))).join(' / '),
        round.findings.length,
      ),
    ),
    '',
    ...rounds.flatMap(({ round, faults: done }) => [`Round ${round}:`, '', ...done.map((fault) => `- ${fault}`), '']),
    ...(errors.length === 0
      ? []
      : ['## Errors logged by nodes', '', ...errors.slice(0, 100).map((line) => `- ${line}`), '']),
  ].join('\n')
}

export function verdict({ findings, rounds }: ChaosReport): string {
  return findings.length === 0 ? `Clean after ${rounds.length} rounds.` : `${findings.length} findings.`
}

/**
 * Writes a report that has findings to a new temporary file, because they may be hard to reproduce. The file is JSON,
 * which unlike the Markdown omits nothing. Returns its path, or null if the run was clean.
 */
export function saveFindings(report: ChaosReport): string | null {
  if (report.findings.length === 0) return null
  const path = join(mkdtempSync(join(tmpdir(), 'flockmq-chaos-')), 'report.json')
  writeFileSync(path, `${JSON.stringify(report, null, 2)}\n`)
  return path
}

function row(...cells: (string | number)[]): string {
  return `| ${cells.join(' | ')} |`
}
