import type { UnderlayNotice } from '../underlay/contract.ts'
import type { Input } from './core/index.ts'

type MembershipInput = Extract<Input, { type: 'host-up' | 'host-down' }>

/**
 * Translates a SWIM membership event into an input for the state machine that replicates gossiped state. Returns null
 * if the event is irrelevant. Suspect members count as up.
 */
export function toMembershipInput(notice: UnderlayNotice): MembershipInput | null {
  switch (notice.type) {
    case 'joined':
    case 'alive':
    case 'suspect':
    case 'dead':
    case 'left':
    case 'restarted':
    case 'changed':
    case 'forgotten': {
      const { id: host, generation, state } = notice.host
      return state === 'alive' || state === 'suspect'
        ? { type: 'host-up', host, generation }
        : { type: 'host-down', host }
    }
    default:
      return null
  }
}
