/** A small MQTT broker for QoS 0 and 1, with sessions, retained messages and groups, that fails as a test tells it to. */
import { once } from 'node:events'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import { generate, type IPublishPacket, type Packet, parser } from 'mqtt-packet'

/**
 * What happens to a message. `drop` only acknowledges it, `ignore` does not even that, `repeat` delivers and
 * acknowledges it twice, and `close` ends its connection.
 */
export type Fate = 'deliver' | 'drop' | 'ignore' | 'repeat' | 'reject' | 'close'

interface Session {
  filters: string[]
  queue: Packet[]
  send: ((packet: Packet) => void) | null
}

/** Statuses and the deletions of retained messages are shorter than this, and never fail. */
const DATA_BYTES_MIN = 16
export const RECEIVE_MAXIMUM = 4

export class FaultyBroker {
  /** Decides the fate of the n-th data message. */
  fate: (n: number) => Fate = () => 'deliver'
  /** Called before a packet is sent. */
  onSend: (packet: Packet) => void = () => {}
  #published = 0
  #held: (() => void)[] | null = null
  readonly #sessions = new Map<string, Session>()
  readonly #retained: IPublishPacket[] = []
  readonly #server = createServer({ noDelay: true }, (socket) => this.#serve(socket))

  /** Returns the broker's URL. */
  async listen(): Promise<string> {
    await once(this.#server.listen(0, '127.0.0.1'), 'listening')
    return `mqtt://127.0.0.1:${(this.#server.address() as AddressInfo).port}`
  }

  close(): void {
    this.#server.close()
  }

  /** Holds back all packets for a while. */
  stall(ms: number): void {
    const held: (() => void)[] = []
    this.#held = held
    setTimeout(() => {
      this.#held = null
      for (const write of held) write()
    }, ms)
  }

  #serve(socket: Socket): void {
    let protocolVersion = 4
    let session: Session = { filters: [], queue: [], send: null }
    const send = (packet: Packet) => {
      this.onSend(packet)
      const write = () => socket.write(generate(packet, { protocolVersion }))
      if (this.#held === null) write()
      else this.#held.push(write)
    }
    const packets = parser().on('packet', (packet) => {
      if (packet.cmd === 'connect') {
        protocolVersion = packet.protocolVersion!
        if (!packet.clean) session = this.#sessions.get(packet.clientId) ?? session
        this.#sessions.set(packet.clientId, session)
        session.send = send
        send({
          cmd: 'connack',
          returnCode: 0,
          reasonCode: 0,
          sessionPresent: false,
          properties: { receiveMaximum: RECEIVE_MAXIMUM },
        })
        session.queue.splice(0).forEach(send)
      } else if (packet.cmd === 'subscribe') {
        session.filters = packet.subscriptions.map(({ topic }) => topic)
        send({ cmd: 'suback', messageId: packet.messageId!, granted: packet.subscriptions.map(({ qos }) => qos) })
        this.#retained.filter(({ topic }) => matches(session, topic)).forEach(send)
      } else if (packet.cmd === 'publish') this.#publish(packet, send, socket)
      else if (packet.cmd === 'disconnect') session.send = null
    })
    socket.on('data', (data) => packets.parse(data)).on('error', () => {})
  }

  #publish(packet: IPublishPacket, reply: (packet: Packet) => void, socket: Socket): void {
    const fate = packet.payload.length < DATA_BYTES_MIN ? 'deliver' : this.fate(++this.#published)
    if (fate === 'close') socket.destroy()
    if (fate === 'close' || fate === 'ignore') return
    for (let copies = fate === 'repeat' ? 2 : 1; copies > 0; copies--) {
      if (fate === 'deliver' || fate === 'repeat') this.#route(packet)
      if (packet.qos > 0)
        reply({ cmd: 'puback', messageId: packet.messageId!, reasonCode: fate === 'reject' ? 0x97 : 0 })
    }
  }

  #route(packet: IPublishPacket): void {
    if (packet.retain) this.#retained.push(packet)
    const all = [...this.#sessions.values()].filter((session) => matches(session, packet.topic))
    const isGroup = all[0]?.filters[0]?.startsWith('$share/')
    for (const { send, queue } of isGroup ? [all[this.#published % all.length]!] : all) {
      if (send === null) queue.push(packet)
      else send(packet)
    }
  }
}

/** The load generator's filters have a wildcard only at their end. */
function matches({ filters }: Session, topic: string): boolean {
  return filters.some((filter) => topic.startsWith(filter.replace(/^\$share\/\w+\/|[+#]$/g, '')))
}
