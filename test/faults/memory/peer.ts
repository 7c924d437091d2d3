/** A lean MQTT client, of which one process can run thousands with large messages. It checks each payload by its CRC. */
import { once } from 'node:events'
import { connect as connectTcp, type Socket } from 'node:net'
import { connect as connectTls } from 'node:tls'
import { crc32 } from 'node:zlib'
import { onTestFinished } from 'vitest'
import { FRAME_READY, FrameReader, PACKET } from '../../../src/mqtt/codec/index.ts'
import * as wire from '../../clients/conformance/wire.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'

export const upTo = (count: number): number[] => Array.from({ length: count }, (_, i) => i)

export class Peer {
  readonly socket: Socket
  readonly version: wire.Version
  /** The CRC of each payload that has arrived. */
  readonly payloads: number[] = []
  /** The reason codes of all SUBACKs. */
  readonly granted: number[] = []
  /** The publishes that were acknowledged with success. */
  acknowledged = 0
  connack: number | null = null
  disconnect: number | null = null
  isClosed = false
  acknowledges = true
  /** Called after each SUBACK, before the next packet. */
  onSuback = () => {}
  readonly #reader = new FrameReader(Number.POSITIVE_INFINITY)

  constructor(node: NodeProcess, version: wire.Version = 5) {
    const { certificate: ca } = node.options
    const address = { host: '127.0.0.1', port: node.mqttPort }
    this.version = version
    this.socket = ca === undefined ? connectTcp({ ...address, noDelay: true }) : connectTls({ ...address, ca })
    this.socket.on('data', (chunk: Buffer) => this.#onData(chunk))
    this.socket.on('error', () => {})
    this.socket.on('close', () => (this.isClosed = true))
    onTestFinished(() => void this.socket.destroy())
  }

  static async connect(node: NodeProcess, fields: wire.ConnectFields): Promise<Peer> {
    const peer = new Peer(node, fields.version)
    peer.send(wire.connect(fields))
    await Promise.race([once(peer.socket, 'data'), once(peer.socket, 'close')])
    if (peer.connack !== 0) throw new Error(`${fields.clientId} got CONNACK ${peer.connack}. ${node.exitReport ?? ''}`)
    return peer
  }

  /** Connects many clients, a hundred at a time. */
  static async crowd(node: NodeProcess, count: number, fieldsOf: (i: number) => wire.ConnectFields): Promise<Peer[]> {
    const peers: Peer[] = []
    while (peers.length < count) {
      const next = upTo(Math.min(100, count - peers.length)).map((i) => Peer.connect(node, fieldsOf(peers.length + i)))
      peers.push(...(await Promise.all(next)))
    }
    return peers
  }

  send(...packets: Buffer[]): void {
    this.socket.write(packets.length === 1 ? packets[0]! : Buffer.concat(packets))
  }

  subscribe(filters: readonly string[], qos = 1): void {
    this.send(wire.subscribe({ version: this.version, filters: filters.map((filter) => [filter, qos]) }))
  }

  publish(messages: readonly wire.PublishFields[]): void {
    const { version } = this
    this.send(...messages.map((fields, i) => wire.publish({ version, qos: 1, packetId: 1 + (i % 65_535), ...fields })))
  }

  #onData(chunk: Buffer): void {
    const reader = this.#reader
    const replies: Buffer[] = []
    reader.push(chunk)
    while (reader.next() === FRAME_READY) {
      const body = reader.buffer.subarray(reader.body, reader.end)
      const reply = this.#handle(reader.first, body)
      if (reply) replies.push(reply)
    }
    if (replies.length > 0 && this.acknowledges) this.send(...replies)
  }

  #handle(first: number, body: Buffer): Buffer | undefined {
    const type = first >> 4
    const id = body.length >= 2 ? body.readUInt16BE(0) : 0
    if (type === PACKET.PUBLISH) return this.#onPublish((first >> 1) & 3, body)
    if (type === PACKET.PUBREL) return wire.ack('pubcomp', id)
    if (type === PACKET.PUBREC) return wire.ack('pubrel', id)
    if (type === PACKET.CONNACK) this.connack = body[1]!
    if (type === PACKET.DISCONNECT) this.disconnect = body[0]!
    if ((type === PACKET.PUBACK || type === PACKET.PUBCOMP) && (body[2] ?? 0) < 0x80) this.acknowledged++
    if (type === PACKET.SUBACK) {
      for (const code of body.subarray(this.#afterProperties(body, 2))) this.granted.push(code)
      this.onSuback()
    }
    return undefined
  }

  #onPublish(qos: number, body: Buffer): Buffer | undefined {
    const idAt = 2 + body.readUInt16BE(0)
    this.payloads.push(crc32(body.subarray(this.#afterProperties(body, idAt + (qos > 0 ? 2 : 0)))))
    return qos === 0 ? undefined : wire.ack(qos === 1 ? 'puback' : 'pubrec', body.readUInt16BE(idAt))
  }

  #afterProperties(body: Buffer, start: number): number {
    if (this.version < 5) return start
    let [at, length] = [start, 0]
    do length += (body[at]! & 0x7f) * 128 ** (at - start)
    while (body[at++]! >= 0x80)
    return at + length
  }
}

/** Waits until a sum over the peers reaches its target. Fails if it stalls, if one of them is closed, or if the node exits. */
export async function untilSum(
  node: NodeProcess,
  peers: readonly Peer[],
  target: number,
  countOf: (peer: Peer) => number,
): Promise<void> {
  const sum = () => peers.reduce((total, peer) => total + countOf(peer), 0)
  for (let last = sum(); last < target; last = sum()) {
    await until(`${countOf} adds up to more than ${last} of ${target}`, async () => {
      await node.assertAlive()
      const closed = peers.filter(({ isClosed }) => isClosed).length
      if (closed > 0) throw new Error(`${closed} clients were disconnected. ${node.exitReport ?? ''}`)
      return sum() > last
    })
  }
}

export async function subscribeAll(
  node: NodeProcess,
  peers: readonly Peer[],
  filterOf: (i: number) => string,
  qos = 1,
): Promise<void> {
  for (const [i, peer] of peers.entries()) peer.subscribe([filterOf(i)], qos)
  await untilSum(node, peers, peers.length, ({ granted }) => granted.length)
}

/** Publishes at QoS 1 unless a message says otherwise, and waits for the acknowledgements. */
export async function publishAll(
  node: NodeProcess,
  peer: Peer,
  messages: readonly wire.PublishFields[],
): Promise<void> {
  const target = peer.acknowledged + messages.filter(({ qos }) => qos !== 0).length
  peer.publish(messages)
  await untilSum(node, [peer], target, ({ acknowledged }) => acknowledged)
}
