import { connect, type Socket } from 'node:net'
import {
  generate,
  type IConnackPacket,
  type IConnectPacket,
  type IPublishPacket,
  type ISubscribePacket,
  type Packet,
  type PacketCmd,
  parser,
  type QoS,
} from 'mqtt-packet'
import { until } from '../support/wait.ts'

/** The Session Expiry Interval of a session that never expires. */
export const NEVER = 0xffffffff

export type ConnectOptions = Partial<Omit<IConnectPacket, 'cmd' | 'clientId'>>

/** One MQTT connection under the caller's control. It acknowledges nothing unless `onPacket` does. */
export class Client {
  /** Received packets that `next` has not returned yet. */
  readonly packets: Packet[] = []
  onPacket = (packet: Packet): void => void this.packets.push(packet)
  closed = false
  readonly #socket: Socket
  readonly #protocolVersion: number
  #packetId = 1_000

  /** Sends CONNECT. The default is an MQTT 5 session that is resumed and never expires. */
  constructor(port: number, clientId: string, options: ConnectOptions = {}) {
    const { protocolVersion = 5, clean = false } = options
    this.#protocolVersion = protocolVersion
    const packets = parser({ protocolVersion }).on('packet', (packet) => this.onPacket(packet))
    this.#socket = connect({ port, host: '127.0.0.1', noDelay: true })
      .on('data', (bytes: Buffer) => packets.parse(bytes))
      .on('error', () => {})
      .on('close', () => (this.closed = true))
    const properties = { sessionExpiryInterval: clean ? 0 : NEVER }
    this.send({ cmd: 'connect', clientId, protocolVersion, clean, keepalive: 0, properties, ...options })
  }

  /** Connects, and throws unless the broker accepts. */
  static async connect(port: number, clientId: string, options?: ConnectOptions): Promise<Connected> {
    const client = new Client(port, clientId, options)
    const connack = await client.next('connack')
    const code = connack.reasonCode ?? connack.returnCode
    if (code !== 0) throw new Error(`CONNECT of ${clientId} was refused with code ${code}`)
    return Object.assign(client, { connack })
  }

  send(packet: Packet): void {
    this.#socket.write(generate(packet, { protocolVersion: this.#protocolVersion }))
  }

  /** Removes and returns the first received packet of that type. */
  async next<Cmd extends PacketCmd>(cmd: Cmd): Promise<Packet & { cmd: Cmd }> {
    const index = () => this.packets.findIndex((packet) => packet.cmd === cmd)
    await until(cmd, () => index() >= 0 || this.closed)
    if (index() < 0) throw new Error(`The connection closed before ${cmd}: ${JSON.stringify(this.packets)}`)
    return this.packets.splice(index(), 1)[0] as Packet & { cmd: Cmd }
  }

  async subscribe(filter: string, qos: QoS, properties: ISubscribePacket['properties'] = {}): Promise<void> {
    this.send({ cmd: 'subscribe', messageId: ++this.#packetId, subscriptions: [{ topic: filter, qos }], properties })
    const [code] = (await this.next('suback')).granted
    if (code !== qos) throw new Error(`SUBSCRIBE to ${filter} was answered with code ${code}`)
  }

  /** Publishes at QoS 1, unless `options` say 2, and completes the handshake. */
  async publish(topic: string, payload: string | Buffer, options: Partial<IPublishPacket> = {}): Promise<void> {
    const messageId = ++this.#packetId
    this.send({ cmd: 'publish', topic, payload, qos: 1, retain: false, dup: false, messageId, ...options })
    const { reasonCode = 0 } = await this.next(options.qos === 2 ? 'pubrec' : 'puback')
    if (reasonCode >= 0x80) throw new Error(`PUBLISH to ${topic} was refused with code ${reasonCode}`)
    if (options.qos !== 2) return
    this.send({ cmd: 'pubrel', messageId })
    await this.next('pubcomp')
  }

  /** Sends DISCONNECT and waits until the broker has closed the connection. */
  async disconnect(): Promise<void> {
    this.send({ cmd: 'disconnect' })
    await until('the broker to close the connection', () => this.closed)
  }

  /** Closes the connection without DISCONNECT, so that the will is due. */
  drop(): void {
    this.#socket.destroy()
  }
}

export type Connected = Client & { connack: IConnackPacket }
