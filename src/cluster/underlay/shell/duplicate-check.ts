/**
 * Checks whether another running node has this node's id, before this node announces itself. Duplicate ids come from
 * copied data directories. Without the check, the copy would claim a higher incarnation, and the other nodes would drop
 * their links to the original.
 *
 * The check first pings known peers. A peer replies with its record for this id, which contains an address. The check
 * then pings that address, and only a running process with this id acknowledges. Pings change nothing in the cluster
 * and work with every release.
 */
import type { Clock } from '../../../base/clock.ts'
import type { NodeId } from '../../../base/ids.ts'
import type { Address, ClusterId } from '../core/index.ts'
import type { Message, Packet } from '../core/message.ts'
import { decodePacket, encodeHeader, encodeMessage, joinPacket } from '../core/wire.ts'
import type { ShellCounters } from './counters.ts'
import type { Keyring } from './keyring.ts'
import type { Sockets } from './sockets.ts'
import { DATAGRAM_BYTES_MAX, Transport } from './transport.ts'

const RESEND_MS = 250
/**
 * The startup check for another node with this node's id ends after this many rounds of pings that reveal no new
 * address. If the check misses a duplicate, the duplicate is still stopped when it is detected later.
 */
const QUIET_ROUNDS = 3
const ADDRESSES_MAX = 128

export interface DuplicateCheck {
  clusterName: string
  clusterId: ClusterId
  hostId: NodeId
  /**
   * The number that identifies this process in the pings that check for a duplicate node id. It must differ from that
   * of any running process with the same node id.
   */
  generation: number
  ownAddress: Address
  /** The addresses to ping first: remembered peers and seed nodes. */
  contacts: readonly Address[]
  /** The sockets from which the check for a duplicate node id sends its pings. They are closed when the check ends. */
  sockets: Sockets
  keyring: Keyring
  counters: ShellCounters
  clock: Clock
}

/** Resolves with the address of a running node that has this node's id, or with null if none is found. */
export async function findDuplicate(check: DuplicateCheck): Promise<Address | null> {
  const { clusterName, clusterId, hostId, generation, ownAddress, sockets, keyring, counters, clock } = check
  const pings: Message[] = [{ type: 'ping', seq: 1, target: hostId }]
  const bytes = joinPacket(
    encodeHeader({ clusterName, clusterId, sender: hostId, generation }),
    pings.map(encodeMessage),
  )
  const addresses = new Set(check.contacts.filter((address) => address !== ownAddress))
  let finish: (duplicate: Address | null) => void = () => {}
  const finished = new Promise<Address | null>((resolve) => {
    finish = resolve
  })
  let roundsLeft = QUIET_ROUNDS
  let cancelRound = () => {}

  const onPacket = (packet: Packet, from: Address) => {
    for (const message of packet.messages) {
      if (message.type === 'ack' && packet.sender === hostId) return finish(from)
      if (message.type !== 'alive' || message.record.id !== hostId) continue
      const { address } = message.record
      // A peer's record for this node id points to this process's own address. The record must be from an earlier
      // process at that address, which has ended, so there is no duplicate node.
      if (address === ownAddress) return finish(null)
      if (addresses.has(address) || addresses.size >= ADDRESSES_MAX) continue
      addresses.add(address)
      roundsLeft = QUIET_ROUNDS - 1
      transport.send({ to: address, bytes })
    }
  }
  const transport: Transport = new Transport({
    clock,
    counters,
    sockets,
    keyring,
    handlers: {
      datagram: (from, received) => {
        const packet = decodePacket(received, DATAGRAM_BYTES_MAX)
        if (typeof packet !== 'string' && packet.clusterId === clusterId) onPacket(packet, from)
      },
      request: (request) => transport.answer({ request, bytes: null }),
      exchanged: () => {},
      refused: () => {},
    },
  })
  const round = () => {
    if (addresses.size === 0 || roundsLeft-- === 0) return finish(null)
    for (const to of addresses) transport.send({ to, bytes })
    cancelRound = clock.after(RESEND_MS, round)
  }

  round()
  const duplicate = await finished
  cancelRound()
  await transport.close()
  return duplicate
}
