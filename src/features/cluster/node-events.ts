import { identityOf, parentOf } from '../../cluster/member-metadata.ts'
import { type MemberRecord, shownState, type UnderlayNotice, type UnderlayPort } from '../../cluster/underlay/index.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { EventBus, EventDetail } from '../../events/index.ts'

type Reason = EventDetail<'node.changed'>['reason']

export interface NodeEventParts {
  underlay: Pick<UnderlayPort, 'self' | 'members' | 'on'>
  events: Pick<EventBus, 'report'>
  /** False while this node is starting. The members that it meets then were there before it. */
  hasJoined(): boolean
}

/** Reports what gossip tells this node about the others as `node.changed` events. Returns a function that stops it. */
export function reportNodeEvents({ underlay, events, hasJoined }: NodeEventParts): () => void {
  let isCutOff = false
  const report = (host: MemberRecord, reason: Reason, what: string) => {
    const { name } = identityOf(host)
    const detail = {
      reason,
      member: name,
      memberId: host.id,
      incarnation: host.incarnation,
      message: `${name} ${what}`,
    }
    events.report('node.changed', '' as TenantId, '', 0, detail)
  }
  return underlay.on((notice) => {
    if (!('host' in notice) || typeof notice.host !== 'object') return
    if (parentOf(notice.host) !== undefined || parentOf(underlay.self) !== undefined) return
    const change = changeOf(notice)
    if (change === null || (change[0] === 'joined' && !hasJoined())) return
    report(notice.host, ...change)
    const states = underlay.members().flatMap((member) => (parentOf(member) === undefined ? shownState(member) : []))
    const reached = 1 + states.filter((state) => state === 'alive' || state === 'suspect').length
    const lost = states.filter((state) => state === 'dead').length
    if (lost > reached && !isCutOff)
      report(underlay.self, 'cut-off', `is cut off: it reaches only ${reached} of ${reached + lost} nodes`)
    isCutOff = lost > reached
  })
}

/** Gossip cannot tell a dead node from one that is cut off. Its return does, by whether it has restarted. */
function changeOf(notice: UnderlayNotice): [Reason, string] | null {
  switch (notice.type) {
    case 'joined':
      return notice.host.state === 'alive' ? ['joined', 'has joined the cluster'] : null
    case 'dead':
      if (notice.by === notice.host.id) return ['stopped', 'was stopped']
      return ['unreachable', 'does not respond: it has died, or the network is cut']
    case 'left':
      return ['left', 'has left the cluster']
    case 'restarted':
      return ['restarted', 'is back after a restart']
    case 'alive': {
      const { host, previous } = notice
      if (previous.state !== 'dead' || host.generation !== previous.generation) return null
      return ['reconnected', 'is back without a restart: the network was cut, or a process was paused']
    }
    default:
      return null
  }
}
