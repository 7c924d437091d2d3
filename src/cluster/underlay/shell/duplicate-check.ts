/**
 * At startup, checks whether another running node has this node's id, which happens when a data directory is copied.
 * The check runs before this node announces itself. Otherwise the other nodes would take the copy for a restart of the
 * original, and disconnect from the original.
 *
 * The check first pings known peers, which reply with the address that they have on record for this id. It then pings
 * that address, and gets an acknowledgement only if a process with this id is running there. Pings change nothing in
 * the cluster and work with every release.
 */
import type { Clock } from '../../../base/time/clock.ts'
import type { NodeId } from '../../../domain/ids.ts'
import type { Address, ClusterId } from '../core/index.ts'
import type { Message, Packet } from '../core/message.ts'
import { decodePacket, encodeHeader, encodeMessage, joinPacket } from '../core/wire.ts'
import type { ShellCounters } from './counters.ts'
import type { Keyring } from './keyring.ts'
import type { Sockets } from './sockets.ts'
import { DATAGRAM_BYTES_MAX, Transport } from './transport.ts'

const RESEND_MS = 250
/**
 * At startup, a node pings its peers to find out whether another process has its node id. The search ends after this
 * many rounds that reveal no new address. A duplicate that it misses is stopped when it is detected later.
 */
const QUIET_ROUNDS = 3
const ADDRESSES_MAX = 128

export interface DuplicateCheck {
  clusterName: string
  clusterId: ClusterId
  hostId: NodeId
  /**
   * At startup, a node pings its peers to check that no other process has its node id. This number identifies this
   * process in those pings, so it must differ from the number of any such process.
   */
  generation: number
  ownAddress: Address
  /** The addresses to ping first: remembered peers and seed nodes. */
  contacts: readonly Address[]
  /**
   * The sockets used to ping other nodes while looking for one with this node's id. They are closed when that check
   * ends.
   */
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
  const { promise: finished, resolve: finish } = Promise.withResolvers<Address | null>()
  let roundsLeft = QUIET_ROUNDS
  let cancelRound = () => {}

  const onPacket = (packet: Packet, from: Address) => {
    for (const message of packet.messages) {
      if (message.type === 'ack' && packet.sender === hostId) return finish(from)
      if (message.type !== 'alive' || message.record.id !== hostId) continue
      const { address } = message.record
      // The peer knows this node id under this process's own address. Any earlier process at that address must have
      // ended, so no other node is using the id.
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
