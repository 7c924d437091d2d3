/** Tests whether a gossip address can be reached. It sends only pings, which join no cluster and change no member. */
import { randomInt } from 'node:crypto'
import { isIP } from 'node:net'
import type { Clock } from '../../../base/time/clock.ts'
import type { NodeId } from '../../../domain/ids.ts'
import type { Address, ClusterId, MemberRecord } from '../core/index.ts'
import { type Header, type Message, type Packet, PROBE_SENDER } from '../core/message.ts'
import { decodePacket, encodeHeader, encodeMessage, joinPacket } from '../core/wire.ts'
import { endpointOf, isLoopback } from './addresses.ts'
import { ShellCounters } from './counters.ts'
import { isRefusal, type Keyring } from './keyring.ts'
import { bindSockets } from './sockets.ts'
import { ExchangeClient, type ExchangeFailure } from './tcp-client.ts'
import { DATAGRAM_BYTES_MAX, Transport } from './transport.ts'

const RESEND_MS = 400
const SENDS_MAX = 5
const SECRET_FAULTS = { undecryptable: 'other-secret', plain: 'no-secret', encrypted: 'needs-secret' } as const

export interface GossipProbe {
  address: Address
  udp: 'ok' | 'timeout'
  /** The outcomes about the secret describe the responder: it has another one, has none, or needs one. */
  tcp: 'ok' | ExchangeFailure | (typeof SECRET_FAULTS)[keyof typeof SECRET_FAULTS]
  /** The node that replied. Its record is sent only over TCP. */
  responder: { id: NodeId; clusterName: string; clusterId: ClusterId | ''; record: MemberRecord | null } | null
}

type ProbedCluster = Pick<Header, 'clusterName' | 'clusterId'>

/** Sends probes. Datagrams use the given transport, so that they meet the same firewall rules as gossip. */
export class AddressProber {
  readonly #transport: Pick<Transport, 'send' | 'keyring'>
  readonly #clock: Clock
  readonly #client: ExchangeClient
  /** The requests over UDP that await an ack, by sequence number. */
  readonly #pending = new Map<number, { nacked: boolean; end(ack: Packet | null): void }>()
  #closed = false

  constructor(transport: Pick<Transport, 'send' | 'keyring' | 'localAddress'>, clock: Clock) {
    this.#transport = transport
    this.#clock = clock
    const { localAddress } = transport
    this.#client = new ExchangeClient({ clock, frameBytesMax: DATAGRAM_BYTES_MAX, localAddress })
  }

  /** Pings an address over UDP and TCP. Takes at most 2 s, and never rejects. */
  async probe(address: Address, { clusterName, clusterId }: ProbedCluster): Promise<GossipProbe> {
    const seq = newSeq()
    const header = { clusterName, clusterId, sender: PROBE_SENDER, generation: 0 }
    const bytes = packetOf(header, { type: 'ping', seq, target: '' })
    const [udp, tcp] = await Promise.all([this.#overUdp(address, seq, bytes), this.#overTcp(address, bytes)])
    const reply = [tcp, udp].find((result) => typeof result !== 'string')
    return {
      address,
      udp: typeof udp === 'string' ? 'timeout' : 'ok',
      tcp: typeof tcp === 'string' ? tcp : 'ok',
      responder: reply === undefined ? null : responderOf(reply),
    }
  }

  /**
   * Has the member at `peer` ping this node at `address`, with SWIM's indirect probe. Resolves with whether it reached
   * this node, or with null if the member did not reply.
   */
  async isReachedBy(peer: Address, address: Address, own: Header): Promise<boolean | null> {
    const seq = newSeq()
    const reply = await this.#overUdp(peer, seq, packetOf(own, { type: 'ping-req', seq, target: own.sender, address }))
    return reply === 'timeout' ? null : reply !== 'nack'
  }

  /** Takes a decrypted datagram. Returns true if it held nothing but the reply to a probe. */
  receive(bytes: Uint8Array): boolean {
    if (this.#pending.size === 0) return false
    const packet = decodePacket(bytes, DATAGRAM_BYTES_MAX)
    if (typeof packet === 'string') return false
    const [reply] = packet.messages
    if (reply?.type !== 'ack' && reply?.type !== 'nack') return false
    const request = this.#pending.get(reply.seq)
    if (request === undefined) return false
    if (reply.type === 'ack') request.end(packet)
    else request.nacked = true
    return packet.messages.length === 1
  }

  close(): void {
    this.#closed = true
    this.#client.close()
    for (const request of this.#pending.values()) request.end(null)
  }

  #overUdp(to: Address, seq: number, bytes: Uint8Array): Promise<Packet | 'nack' | 'timeout'> {
    return new Promise((resolve) => {
      let cancel = () => {}
      const request = {
        nacked: false,
        end: (ack: Packet | null): void => {
          cancel()
          this.#pending.delete(seq)
          resolve(ack ?? (request.nacked ? 'nack' : 'timeout'))
        },
      }
      const send = (sent: number): void => {
        if (sent === SENDS_MAX || this.#closed) return request.end(null)
        cancel = this.#clock.after(RESEND_MS, () => send(sent + 1))
        this.#transport.send({ to, bytes })
      }
      this.#pending.set(seq, request)
      send(0)
    })
  }

  #overTcp(address: Address, request: Uint8Array): Promise<Packet | GossipProbe['tcp']> {
    const { keyring } = this.#transport
    const to = endpointOf(address)
    const exchange = { to, bytes: keyring.seal(request, 'request'), answered: true, timeoutMs: SENDS_MAX * RESEND_MS }
    return new Promise((resolve) => {
      const ended = (answer: Buffer | null | 'oversized', failure: ExchangeFailure) =>
        resolve(answer === null || answer === 'oversized' ? failure : readAnswer(answer, keyring))
      if (this.#closed || isIP(to.host) === 0 || !this.#client.begin(exchange, ended)) resolve('unreachable')
    })
  }
}

/** Probes an address from a process that runs no node. See {@link AddressProber.probe}. */
export async function probeGossip(
  address: Address,
  options: ProbedCluster & { keyring: Keyring; clock: Clock },
): Promise<GossipProbe> {
  const { keyring, clock } = options
  const { host } = endpointOf(address)
  const [loopback, wildcard] = isIP(host) === 6 ? (['::1', '::'] as const) : (['127.0.0.1', '0.0.0.0'] as const)
  const sockets = await bindSockets(isLoopback(host) ? loopback : wildcard, 0).catch(() => null)
  if (sockets === null) return { address, udp: 'timeout', tcp: 'unreachable', responder: null }
  const transport: Transport = new Transport({
    clock,
    counters: new ShellCounters(),
    sockets,
    keyring,
    handlers: {
      datagram: (_from, bytes) => void prober.receive(bytes),
      request: (request) => transport.answer({ request, bytes: null }),
      exchanged: () => {},
      refused: () => {},
    },
  })
  const prober = new AddressProber(transport, clock)
  const probe = await prober.probe(address, options)
  await transport.close()
  return probe
}

function readAnswer(answer: Buffer, keyring: Keyring): Packet | GossipProbe['tcp'] {
  const opened = keyring.open(answer, 'answer')
  if (typeof opened === 'string') return opened !== 'replayed' && isRefusal(answer) ? SECRET_FAULTS[opened] : 'closed'
  const packet = decodePacket(opened, DATAGRAM_BYTES_MAX)
  return typeof packet !== 'string' && packet.messages[0]?.type === 'ack' ? packet : 'closed'
}

function responderOf({ sender: id, clusterName, clusterId, messages }: Packet): GossipProbe['responder'] {
  const records = messages.flatMap((message) => (message.type === 'alive' ? [message.record] : []))
  return { id, clusterName, clusterId, record: records.find((record) => record.id === id) ?? null }
}

function packetOf(header: Header, message: Message): Uint8Array {
  return joinPacket(encodeHeader(header), [encodeMessage(message)])
}

function newSeq(): number {
  return randomInt(1, 2 ** 32)
}
