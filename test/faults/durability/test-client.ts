import { generate, type IConnectPacket, type Packet, type PacketCmd, parser } from 'mqtt-packet'
import type { Until } from './fleet.ts'
import type { Dial, Link } from './peer.ts'

/** The Session Expiry Interval that means never. */
export const NEVER = 0xffffffff

/** A scripted MQTT 5 client that records the packets it receives. It acknowledges nothing by itself. */
export class TestClient {
  readonly received: Packet[] = []
  closed = false
  readonly #until: Until
  readonly #link: Link
  #packetId = 0

  constructor(dial: Dial, until: Until) {
    this.#until = until
    const packets = parser({ protocolVersion: 5 })
    packets.on('packet', (packet) => void this.received.push(packet))
    this.#link = dial({
      onData: (bytes) => void packets.parse(bytes),
      onClose: () => {
        this.closed = true
      },
    })
  }

  /** Connects without Clean Start, and returns the CONNACK. */
  async connect(clientId: string, fields: Partial<IConnectPacket> = {}): Promise<Packet & { cmd: 'connack' }> {
    const properties = { sessionExpiryInterval: NEVER, ...fields.properties }
    const head = { cmd: 'connect', protocolId: 'MQTT', protocolVersion: 5, clean: false, keepalive: 0 } as const
    this.send({ ...head, ...this.#link.login, clientId, ...fields, properties })
    return await this.expect('connack')
  }

  send(packet: Packet): void {
    this.#link.write(generate(packet, { protocolVersion: 5 }))
  }

  /** Rejects if the broker refuses the subscription. */
  async subscribe(filter: string, qos: 1 | 2): Promise<void> {
    this.send({ cmd: 'subscribe', messageId: ++this.#packetId, subscriptions: [{ topic: filter, qos }] })
    const { granted } = await this.expect('suback')
    const [code = 0x80] = granted as number[]
    if (code >= 0x80) throw new Error(`SUBSCRIBE to "${filter}" was refused with 0x${code.toString(16)}`)
  }

  /** Resolves with the acknowledgement. A QoS 2 exchange stops at PUBREC. */
  async publish(
    topic: string,
    payload: string,
    fields: { qos?: 1 | 2; retain?: boolean; expirySeconds?: number } = {},
  ): Promise<void> {
    const { qos = 1, retain = false, expirySeconds } = fields
    const properties = expirySeconds === undefined ? {} : { messageExpiryInterval: expirySeconds }
    const messageId = ++this.#packetId
    this.send({ cmd: 'publish', topic, payload, qos, retain, dup: false, messageId, properties })
    await this.expect(qos === 1 ? 'puback' : 'pubrec', messageId)
  }

  /** Takes the next packet of this type and packet id, leaving earlier packets in place. */
  async expect<Cmd extends PacketCmd>(cmd: Cmd, packetId?: number): Promise<Packet & { cmd: Cmd }> {
    const fits = (packet: Packet) => packet.cmd === cmd && (packetId === undefined || packet.messageId === packetId)
    const at = () => this.received.findIndex(fits)
    if (!(await this.#until(() => at() >= 0 || this.closed)) || at() < 0) {
      throw new Error(
        `No ${cmd}; received ${this.received.map((packet) => packet.cmd).join(', ')}, closed: ${this.closed}`,
      )
    }
    return this.received.splice(at(), 1)[0] as Packet & { cmd: Cmd }
  }

  /** The payloads of the received PUBLISH packets. */
  get payloads(): string[] {
    return this.received.flatMap((packet) => (packet.cmd === 'publish' ? [packet.payload.toString()] : []))
  }

  /** Drops the connection without DISCONNECT, which triggers the will. */
  drop(): void {
    this.#link.destroy()
  }
}
