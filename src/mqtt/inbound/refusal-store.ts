/**
 * Stores the packet ids of refused publishes in a persistent session, so that any node also refuses a retransmission.
 *
 * The ids are kept in the session's existing set of QoS 2 packet ids that await PUBREL. A refused id is stored there as
 * 65,536 plus the id, so it cannot collide with a real one. Nodes of older releases can store such numbers too, so this
 * works during a rolling upgrade without a feature gate.
 */
import type { Attached, Inbox, SessionHandle } from '../../inbox/index.ts'
import type { RefusalStore } from './refused-publishes.ts'

const OFFSET = 65_536

export function refusalStore(inbox: Pick<Inbox, 'receive' | 'release'>, owner: SessionHandle): RefusalStore {
  return {
    add: (packetId) => inbox.receive(owner, OFFSET + packetId),
    remove: (packetId) => inbox.release(owner, OFFSET + packetId),
  }
}

/**
 * Returns the packet ids of the client's publishes that the broker had refused before this connection began. They are
 * read from the client's stored session.
 */
export function refusedPacketIds({ received }: Pick<Attached, 'received'>): number[] {
  return received.filter(({ packetId }) => packetId > OFFSET).map(({ packetId }) => packetId - OFFSET)
}
