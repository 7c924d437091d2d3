/** Reduces the failed probes of all pairs of nodes to one finding for each cause. */
import type { PortCheck } from '../../rpc/generated/doctor.ts'
import { distinct, type ExaminedNode, type Finding, finding, groupsOf, listed } from './report.ts'

const PORTS: Record<string, string> = { 'gossip-udp': 'gossip UDP', 'gossip-tcp': 'gossip TCP', rpc: 'RPC' }

/** What one node has found at another. */
interface Path {
  from: string
  to: string
  kind: 'rejected' | 'down' | 'blocked'
  /** True for a seed that the node does not need, because it is in a cluster. */
  isSpare: boolean
  failed: PortCheck[]
}

export function networkFindings(nodes: readonly ExaminedNode[]): Finding[] {
  const checks = nodes.flatMap(({ facts }) => facts?.ports ?? [])
  const running = new Set([
    ...checks.filter(({ outcome }) => outcome === 'ok').map(targetOf),
    ...nodes.filter(({ facts }) => facts !== null).map(({ id }) => id),
  ])
  const paths = nodes.flatMap((node) => pathsOf(node, running))
  const sourcesOf = (group: Path[]) => distinct(group.map(({ from }) => from))
  const probersOf = (to: string) => nodes.filter(({ facts }) => facts?.ports.some((check) => check.to === to))
  return groupsOf(paths, symptomOf).flatMap((alike) => {
    // A fault of one node shows on the paths from it and to it.
    const { from, to } = alike[0]
    if ([from, to].some((node) => alike.every((path) => path.from === node || path.to === node)))
      return describe(alike, nodes)
    const byTarget = groupsOf(alike, (path) => path.to)
    const bySources = groupsOf(
      byTarget,
      (group) => sourcesOf(group).length === probersOf(group[0].to).length || sourcesOf(group),
    )
    // The two sides of a partition report each other.
    const bySides = groupsOf(
      bySources.map((groups) => groups.flat()),
      (group) => [sourcesOf(group), distinct(group.map((path) => path.to))].sort(),
    )
    return bySides.map((groups) => describe(groups.flat(), nodes))
  })
}

function targetOf({ id, to }: PortCheck): string {
  return id || to
}

function pathsOf({ name: from, facts }: ExaminedNode, running: ReadonlySet<string>): Path[] {
  const failures = facts?.ports.filter(({ outcome }) => outcome !== 'ok') ?? []
  return groupsOf(failures, targetOf).map((failed): Path => {
    const { id, to } = failed[0]
    // A wrong secret also silences the ports that cannot report it.
    const rejected = failed.find(({ outcome }) => outcome === 'rejected')
    if (rejected !== undefined) return { from, to, kind: 'rejected', isSpare: false, failed: [rejected] }
    const kind = running.has(targetOf(failed[0])) ? 'blocked' : 'down'
    return { from, to, kind, isSpare: id === '' && facts!.isMember, failed }
  })
}

function symptomOf({ kind, isSpare, failed }: Path): unknown {
  return [kind, isSpare, kind === 'down' || failed.map(({ port, cause }) => (kind === 'rejected' ? cause : port))]
}

/** The text of the first path stands for the others, which differ only in their addresses. */
function describe(paths: Path[], examined: readonly ExaminedNode[]): Finding {
  const { kind, isSpare, failed } = paths[0]!
  const named = paths.map((path) => ({ ...path, to: withSeedName(path.to, examined) }))
  const subject = subjectOf(named, kind === 'rejected' ? 'work with' : 'reach')
  const ports = kind === 'blocked' ? ` over ${failed.map(({ port }) => PORTS[port]).join(' and ')}` : ''
  const texts = distinct((kind === 'blocked' ? failed : failed.slice(0, 1)).map(({ message }) => message))
  const addresses = distinct(paths.map((path) => path.failed[0]!.address)).filter((each) => each !== failed[0]!.address)
  if (addresses.length > 0) texts.push(`The same applies to ${listed(addresses)}`)
  if (kind === 'down' && failed[0]!.id !== '')
    texts.push(
      namesakeAdvice(failed[0]!.id, failed[0]!.to, examined) ?? 'If it is not running, start it or decommission it',
    )
  if (kind === 'down' && isSpare)
    texts.push('If it is retired, remove it from cluster.seeds and run `flockmq config reload`')
  const message = [subject + ports, ...texts].join('. ')
  const nodes = paths.flatMap(({ from, to, failed: [first] }) => (first!.id === '' ? [from] : [from, to]))
  return finding(isSpare ? 'warning' : 'error', 'network', nodes, message)
}

/** One node may remember the name of a retired seed that a newer node has never met. */
function withSeedName(to: string, nodes: readonly ExaminedNode[]): string {
  const check = nodes.flatMap(({ facts }) => facts?.ports ?? []).find((each) => each.to === to && each.seedName)
  return check === undefined ? to : `${check.seedName} at ${to}`
}

/** Returns what to do about a node that is down while another runs under its name, or null if none does. */
export function namesakeAdvice(id: string, name: string, nodes: readonly ExaminedNode[]): string | null {
  const namesake = nodes.find((node) => node.name === name && node.id !== id && node.id !== '' && node.facts !== null)
  if (namesake === undefined) return null
  return `Another ${name} runs at ${namesake.address}. If that is its rebuilt host, wait until it has replaced the old node. Otherwise start the old node, or decommission it by its id`
}

function subjectOf(paths: Path[], verb: string): string {
  const sources = distinct(paths.map(({ from }) => from))
  const isAllPairs = groupsOf(paths, ({ from, to }) => [from, to]).length === sources.length * (sources.length - 1)
  if (isAllPairs && paths.every(({ to }) => sources.includes(to))) return `${listed(sources)} cannot ${verb} each other`
  const rows = groupsOf(paths, ({ from }) => from).map((own) => ({
    from: own[0].from,
    targets: listed(own.map(({ to }) => to)),
  }))
  const clauses = groupsOf(rows, ({ targets }) => targets).map(
    (same) => `${listed(same.map(({ from }) => from))} cannot ${verb} ${same[0].targets}`,
  )
  if (clauses.length <= 3) return clauses.join(', and ')
  return `${listed(sources)} cannot ${verb} ${listed(paths.map(({ to }) => to))}`
}
