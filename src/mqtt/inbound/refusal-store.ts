/**
 * Stores the packet ids of refused publishes in a persistent session, for `refused-publishes.ts`. A session already
 * holds a set of packet ids: its unreleased QoS 2 publishes. A refusal is stored in that set as 65,536 plus the packet
 * id, which no MQTT packet can carry. Older broker versions can store such ids too, so this needs no feature gate.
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

/** Returns the packet ids of the refused publishes that a stored session held when the client connected to it. */
export function refusedPacketIds({ received }: Pick<Attached, 'received'>): number[] {
  return received.filter(({ packetId }) => packetId > OFFSET).map(({ packetId }) => packetId - OFFSET)
}
