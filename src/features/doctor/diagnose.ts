/** Derives the findings of `flockmq doctor` from the facts of all nodes. It does no I/O. */
import type { Health } from '../../cluster/health.ts'
import { STATEFUL_ROLES } from '../../cluster/roles.ts'
import type { Notice } from '../../rpc/generated/doctor.ts'
import { certificateNotices, resourceNotices } from './limits.ts'
import { namesakeAdvice, networkFindings } from './network.ts'
import { type DoctorReport, type ExaminedNode, type Finding, finding, groupsOf, listed, SEVERITIES } from './report.ts'

/** NTP keeps clocks within milliseconds, so a larger difference means that it does not run. */
const CLOCK_DIFFERENCE_MS_MAX = 5_000
/** The health reasons that a lost node or link causes. Each can cause the later ones. */
const CONNECTIVITY_PARTS = [
  'network',
  'rpc',
  'cluster',
  'members',
  'slow',
  ...STATEFUL_ROLES,
  'range',
  'ranges',
  'node',
  'workers',
  'replicas',
]
/** The health reasons with which a ready node still serves every client. */
const HARMLESS_PARTS = ['admission', 'clock', 'members', 'slow']
/** The start of a notice about a file that several endpoints may share. */
const TLS_KEY = /\S+\.tls\.\w+(?=: )/

/** @param shared the notices about the whole cluster, such as differing settings */
export function diagnose(nodes: readonly ExaminedNode[], shared: readonly Notice[], nowMs: number): DoctorReport {
  const network = networkFindings(nodes)
  const findings = [...network, ...clockFindings(nodes), ...versionFindings(nodes)]
  const unchecked = uncheckedFindings(nodes, network)
  const probed = new Set(nodes.flatMap(({ facts }) => facts?.ports.map(({ message }) => message) ?? []))
  const rank = ({ check }: Finding) => CONNECTIVITY_PARTS.indexOf(check)
  for (const reported of reportedFindings(nodes, nowMs).sort((a, b) => rank(a) - rank(b))) {
    if (probed.has(withoutNodes(reported))) continue
    const cause =
      findings.find((other) => explains(other, reported)) ??
      (reported.check === 'replicas' ? (unchecked[0] ?? network[0]) : undefined)
    if (cause === undefined) findings.push(reported)
    else cause.related.push(reported.message)
  }
  findings.push(...unchecked)
  findings.push(...shared.map((notice) => finding(severityOf([notice]), notice.part, [], notice.message)))
  return {
    findings: SEVERITIES.flatMap((severity) => findings.filter((each) => each.severity === severity)),
    nodes: nodes.map(({ facts: _facts, ...node }) => node),
    ports: nodes.flatMap(
      ({ name, facts }) =>
        facts?.ports.map(({ id: _id, seedName: _seedName, ...check }) => ({ from: name, ...check })) ?? [],
    ),
    largestQueues: [],
    space: { shortInSeconds: null, node: null, ceilings: [] },
  }
}

export function healthNotices({ reasons, draining }: Pick<Health, 'reasons' | 'draining'>): Notice[] {
  return reasons.map(({ part, message }) => {
    if (draining && part === 'node') return { isError: false, part: 'drain', message }
    const [kind, range] = part.split(' ') as [string, string?]
    const text = range === undefined || message.includes(range) ? message : `${part}: ${message}`
    return { isError: !HARMLESS_PARTS.includes(kind), part: kind, message: text }
  })
}

function withoutNodes({ nodes, message }: Finding): string {
  return message.slice(`${listed(nodes)}: `.length)
}

function severityOf(notices: readonly Notice[]): Finding['severity'] {
  return notices.some(({ isError }) => isError) ? 'error' : 'warning'
}

function explains(cause: Finding, effect: Finding): boolean {
  if (cause.check === effect.check && ['clock', 'encryption'].includes(cause.check)) return true
  const areConnectivity = [cause, effect].every(({ check }) => CONNECTIVITY_PARTS.includes(check))
  const isShared = cause.check !== 'network' || effect.nodes.some((node) => cause.nodes.includes(node))
  return areConnectivity && isShared && cause.severity === 'error'
}

/** Returns one finding for each notice, however many nodes and endpoints have it. */
function reportedFindings(nodes: readonly ExaminedNode[], nowMs: number): Finding[] {
  const all = nodes.flatMap(({ name, facts }) => {
    if (facts === null) return []
    const { notices, resources } = facts
    const limits = resources ? resourceNotices(resources) : []
    const unreported = limits.filter(({ part }) => !notices.some((notice) => notice.isError && notice.part === part))
    return [...notices, ...unreported, ...certificateNotices(facts, nodes, nowMs)].map((each) => ({ name, ...each }))
  })
  return groupsOf(all, ({ part, message }) => [part, message.replace(TLS_KEY, '')]).map((same) => {
    const names = same.map(({ name }) => name)
    const text = same[0].message.replace(TLS_KEY, () =>
      listed(same.flatMap(({ message }) => TLS_KEY.exec(message) ?? [])),
    )
    return finding(severityOf(same), same[0].part, names, `${listed(names)}: ${text}`)
  })
}

function uncheckedFindings(nodes: readonly ExaminedNode[], network: readonly Finding[]): Finding[] {
  const unchecked = nodes.filter(({ name, state }) =>
    state === 'unreachable' ? !network.some((each) => each.nodes.includes(name)) : state === 'stopped',
  )
  const adviceFor = ({ id, name, state }: ExaminedNode) =>
    state === 'stopped' ? null : namesakeAdvice(id, name, nodes)
  return groupsOf(unchecked, (node) => [node.state, adviceFor(node)]).map((same) => {
    const names = same.map(({ name }) => name)
    if (same[0].state === 'stopped') {
      return finding(
        'warning',
        'members',
        names,
        `Stopped: ${listed(names)}. Start each, or remove it with \`flockmq decommission\``,
      )
    }
    const advice = adviceFor(same[0])
    const remedy = advice === null ? ': run `flockmq doctor` there' : `. ${advice}`
    return finding('error', 'members', names, `No report from ${listed(names)} (${same[0].error})${remedy}`)
  })
}

function versionFindings(nodes: readonly ExaminedNode[]): Finding[] {
  const running = nodes.filter(({ state }) => state === 'checked' || state === 'older-release')
  const versions = groupsOf(running, ({ version }) => version)
  if (versions.length <= 1) return []
  const texts = versions.map((same) => `${same[0].version} on ${listed(same.map(({ name }) => name))}`)
  const names = running.map(({ name }) => name)
  return [finding('warning', 'versions', names, `Versions differ: ${texts.join('; ')}. Finish the upgrade`)]
}

/** The median clock counts as right, so that the result does not depend on the node that reports. */
function clockFindings(nodes: readonly ExaminedNode[]): Finding[] {
  const measured = nodes.filter(({ facts }) => facts !== null).sort((a, b) => a.clockAheadMs - b.clockAheadMs)
  const median = measured[(measured.length - 1) >> 1]
  const wrong = measured.filter(
    ({ clockAheadMs }) => Math.abs(clockAheadMs - median!.clockAheadMs) > CLOCK_DIFFERENCE_MS_MAX,
  )
  if (wrong.length === 0) return []
  const texts = wrong.map(({ name, clockAheadMs }) => {
    const seconds = Math.round((clockAheadMs - median!.clockAheadMs) / 1_000)
    return `${name} is ${Math.abs(seconds)} s ${seconds < 0 ? 'behind' : 'ahead'}`
  })
  const names = wrong.map(({ name }) => name)
  return [
    finding('warning', 'clock', names, `Compared with the wall clock of ${median!.name}, ${listed(texts)}: check NTP`),
  ]
}
