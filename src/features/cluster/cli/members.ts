import type { Result } from '../../../api-client/client.ts'
import { ID_PREFIX_LENGTH, resolveMembers } from '../../../cluster/resolve-member.ts'
import { shownState } from '../../../cluster/underlay/core/member.ts'
import { apiRequest } from '../../../command/api-client.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { type ShowFlags, show, type WatchFlags, watch } from '../../../command/output.ts'
import { formatAge, formatLine, formatTable } from '../../../command/table.ts'
import { formatDetails } from './status-details.ts'

type MemberList = Result<'GET /members'>
type Member = MemberList['members'][number]
type MemberStatus = Result<'GET /members/{id}'>

/** Prints the cluster members as the target node sees them. */
export async function members(flags: WatchFlags): Promise<number> {
  const { cluster } = await watch<MemberList>(flags, {
    query: () => apiRequest(flags, 'GET /members', { to: 'list the members' }),
    format: (list) => formatMembers(list, Date.now()),
  })
  return cluster.id === null ? EXIT.notReady : EXIT.ok
}

/** Prints one member and its status. @param node name or id */
export async function showMember(node: string, flags: ShowFlags): Promise<number> {
  const { members: all } = await apiRequest(flags, 'GET /members', { to: 'list the members' })
  const found = resolveMembers(all, node)
  // A node that has replaced another shares its name with it.
  const named = found.length > 1 ? found.filter(({ state }) => state !== 'left') : found
  if (named.length > 1)
    throw new CommandError(EXIT.failed, `${named.length} nodes are named "${node}": use the node id`)
  const member = await apiRequest(flags, 'GET /members/{id}', {
    to: 'show a member',
    params: { id: named[0]?.id ?? node },
  })
  show(flags, member, (found) => formatMember(found, Date.now()))
  return member.status.health.ready ? EXIT.ok : EXIT.notReady
}

/**
 * Formats the details of one cluster member.
 * @param nowMs the current Unix time in ms
 */
export function formatMember({ status, ...member }: MemberStatus, nowMs: number): string {
  const { name, id, since, zone, roles, version } = member
  const { tags } = status
  const place = [`roles ${roles.join(', ')}`]
  if (zone !== null) place.push(`zone ${zone}`)
  if (tags.length > 0) place.push(`tags ${tags.join(', ')}`)
  const lines = [
    `${name} (${id}) has been ${shownState(member)} for ${formatAge(nowMs - Date.parse(since))}`,
    `  runs       flockmq ${version}; ${place.join('; ')}`,
    `  serves     ${status.connections} connections`,
  ]
  return `${lines.map(formatLine).join('')}${formatDetails(status.health.reasons, status)}`
}

/**
 * Formats the table of cluster members.
 * @param nowMs the current Unix time in ms
 */
export function formatMembers({ cluster, members }: MemberList, nowMs: number): string {
  const rows = members.map((member) => row(member, nowMs))
  const header = ['NAME', 'ID', 'STATE', 'SINCE', 'ADDRESS', 'RPC', 'VERSION', 'ZONE', 'ROLES', 'INCARNATION']
  const alive = members.filter(({ state }) => state === 'alive').length
  const id = cluster.id === null ? 'not formed yet' : cluster.id
  const title = `cluster ${cluster.name} (${id}): ${members.length} known, ${alive} alive, * is the responding node`
  return `${title}\n${formatTable([header, ...rows])}`
}

function row(member: Member, nowMs: number): string[] {
  const { name, id, since, address, rpc, version, zone, roles, incarnation, self } = member
  const age = formatAge(nowMs - Date.parse(since))
  return [
    ...[
      `${name}${self ? '*' : ''}`,
      id.slice(0, ID_PREFIX_LENGTH),
      shownState(member),
      age,
      address || '-',
      rpc ?? '-',
    ],
    ...[version || '-', zone ?? '-', roles.join(',') || '-', String(incarnation)],
  ]
}
