import { connect as openSocket, type Socket } from 'node:net'
import {
  generate,
  type IConnackPacket,
  type IConnectPacket,
  type IPublishPacket,
  type Packet,
  type Parser,
  parser,
} from 'mqtt-packet'
import type { Random } from '../../../src/base/time/clock.ts'
import type { Anomaly, ConnectionRecord, History } from './checker.ts'

/** A client's end of a connection. */
export interface Link {
  write(bytes: Buffer): void
  /** Closes the connection immediately. `onClose` is called afterwards. */
  destroy(): void
  /** The node at the other end. Set only in a cluster. */
  readonly node?: string
  /** The credentials for the CONNECT packet. Set only if the broker requires a login. */
  readonly login?: { username: string; password: Buffer }
}

/**
 * Opens a connection. The handlers are called asynchronously, and `onClose` exactly once, even if the connection is
 * refused.
 */
export type Dial = (handlers: { onData: (bytes: Buffer) => void; onClose: () => void }) => Link

/** The environment that all clients of a run share. */
export interface ClientEnvironment {
  dial: Dial
  history: History
  random: Random
  now(): number
  later(ms: number, callback: () => void): void
}

export type Version = 4 | 5

export interface PeerOptions {
  clientId: string
  /** Selects the tenant, as in `acme/alice`. Default: none. */
  username?: string
  version: Version
  surroundings: ClientEnvironment
  /** Receive Maximum of an MQTT 5 client, which the broker must obey. Default 65,535. */
  receiveMaximum?: number
  /** The session ends with its connection. Default false. */
  transient?: boolean
  /** The maximum delay before it reconnects, in ms. Default 20. */
  redialMsMax?: number
  /** A connection that has been silent for this long is closed, in ms. Default: no timeout. */
  patienceMs?: number
}

const REDIAL_MS_MAX = 20
const CHECKS_PER_PATIENCE = 3
const NEVER_SECONDS = 0xffffffff
/** Bad credentials and Not authorized, after which a real client would not retry. */
const BAD_LOGIN_CODES = { 4: [4, 5], 5: [0x86, 0x87] }

/**
 * A client with a persistent session that reconnects automatically.
 *
 * It encodes and decodes packets with `mqtt-packet`, so that a bug in the broker's codec cannot mask itself.
 */
export abstract class Peer {
  readonly clientId: string
  protected readonly version: Version
  protected readonly around: ClientEnvironment
  protected readonly receiveMaximum: number
  protected readonly transient: boolean
  /** The number of connections so far. */
  protected connection = 0
  /** The last connection on which the broker sent a DISCONNECT. */
  protected disconnectedByBroker = 0
  /** The last connection that this client closed because the broker was silent. */
  protected timedOut = 0
  readonly #username: string | undefined
  readonly #redialMsMax: number
  readonly #patienceMs: number
  /** Connections that were left open. */
  readonly #strays = new Set<Link>()
  #link: Link | null = null
  #parser: Parser | null = null
  #accepted = false
  #dialledMs = 0
  #acceptedMs = 0
  /** True after the first CONNACK. From then on, the broker must keep the session. */
  #established = false
  #wanted = false

  constructor(options: PeerOptions) {
    this.clientId = options.clientId
    this.#username = options.username
    this.version = options.version
    this.around = options.surroundings
    this.receiveMaximum = options.version === 5 ? (options.receiveMaximum ?? 65_535) : 65_535
    this.transient = options.transient ?? false
    this.#redialMsMax = options.redialMsMax ?? REDIAL_MS_MAX
    this.#patienceMs = options.patienceMs ?? Number.POSITIVE_INFINITY
  }

  /** True if the client is connected and was accepted. */
  get online(): boolean {
    return this.#accepted
  }

  /** The current connection. Undefined with a single node. */
  protected get way(): ConnectionRecord | undefined {
    const node = this.#link?.node
    return node === undefined ? undefined : { node, dialledMs: this.#dialledMs, acceptedMs: this.#acceptedMs }
  }

  /** Connects, and reconnects automatically from now on. */
  join(): void {
    this.#wanted = true
    if (this.#link === null) this.#dial()
  }

  /** Disconnects, with or without a DISCONNECT packet. */
  leave(politely: boolean): void {
    this.#wanted = false
    if (politely && this.#accepted) this.send({ cmd: 'disconnect' })
    this.#link?.destroy()
  }

  /** Sends DISCONNECT, and waits for the broker to close the connection. */
  part(): void {
    this.#wanted = false
    if (this.#accepted) this.send({ cmd: 'disconnect' })
    else this.#link?.destroy()
  }

  /** Drops the connection. The client then reconnects. */
  drop(): void {
    this.#link?.destroy()
  }

  /** Opens a new connection and leaves the old one open, which the broker must close. */
  stray(): void {
    if (this.#link === null || !this.#accepted) return
    this.#strays.add(this.#link)
    this.#closed()
  }

  /** The number of abandoned connections that are still open. */
  get strays(): number {
    return this.#strays.size
  }

  /** Closes the abandoned connections. */
  closeAbandoned(): void {
    for (const link of this.#strays) link.destroy()
  }

  /** Called for a packet on an abandoned connection. */
  protected onStalePacket(_packet: Packet): void {}

  protected onPingResponse(): void {}

  /** Additional fields of the CONNECT packet. */
  protected get introduction(): Partial<IConnectPacket> {
    return {}
  }

  protected abstract connected(): void
  protected abstract received(packet: Packet): void
  /** Called when an accepted connection has ended or was abandoned. */
  protected disconnected(): void {}
  /** Called when the broker no longer has the session, so that the client's state is obsolete. */
  protected abstract forgotten(): void

  protected send(packet: Packet): void {
    this.#link?.write(generate(packet, { protocolVersion: this.version }))
  }

  protected notice(kind: Anomaly['kind'], detail: string): void {
    this.around.history.anomalies.push({
      kind,
      session: this.clientId,
      detail: `${detail} (connection ${this.connection})`,
    })
  }

  #dial(): void {
    this.connection++
    const packets = parser({ protocolVersion: this.version })
    const isCurrent = () => this.#parser === packets
    let heardMs = this.around.now()
    this.#dialledMs = heardMs
    packets.on('packet', (packet) => {
      if (isCurrent()) this.#receive(packet)
      else if (this.#strays.has(link)) this.onStalePacket(packet)
    })
    packets.on('error', (error) => this.notice('protocol', `unreadable bytes: ${error.message}`))
    const link = this.around.dial({
      onData: (bytes) => {
        heardMs = this.around.now()
        if (isCurrent() || this.#strays.has(link)) packets.parse(bytes)
      },
      onClose: () => {
        this.#strays.delete(link)
        if (isCurrent()) this.#closed()
      },
    })
    this.#parser = packets
    this.#link = link
    this.send({
      cmd: 'connect',
      clientId: this.clientId,
      protocolId: 'MQTT',
      protocolVersion: this.version,
      clean: this.transient,
      keepalive: 0,
      ...(this.#username === undefined ? {} : { username: this.#username }),
      ...link.login,
      ...(this.version === 5
        ? {
            properties: {
              sessionExpiryInterval: this.transient ? 0 : NEVER_SECONDS,
              receiveMaximum: this.receiveMaximum,
            },
          }
        : {}),
      ...this.introduction,
    })
    if (Number.isFinite(this.#patienceMs)) this.#watch(link, () => heardMs)
  }

  /**
   * Closes the connection once it has been silent for too long. It must also have been silent at every check, because
   * after a stall of this process the timers run before the sockets are read.
   */
  #watch(link: Link, heardMs: () => number, silentChecks = 0): void {
    const heardBeforeMs = heardMs()
    this.around.later(this.#patienceMs / CHECKS_PER_PATIENCE, () => {
      if (this.#link !== link) return
      const checks = heardMs() === heardBeforeMs ? silentChecks + 1 : 0
      if (checks >= CHECKS_PER_PATIENCE && this.around.now() - heardMs() > this.#patienceMs) {
        this.timedOut = this.connection
        return link.destroy()
      }
      if (this.#accepted) this.send({ cmd: 'pingreq' })
      this.#watch(link, heardMs, checks)
    })
  }

  #closed(): void {
    const wasAccepted = this.#accepted
    this.#link = null
    this.#parser = null
    this.#accepted = false
    if (wasAccepted) this.disconnected()
    if (!this.#wanted) return
    this.around.later(1 + this.around.random.float() * this.#redialMsMax, () => {
      if (this.#wanted && this.#link === null) this.#dial()
    })
  }

  #receive(packet: Packet): void {
    if (packet.cmd === 'disconnect') this.disconnectedByBroker = this.connection
    if (packet.cmd === 'connack') this.#accept(packet)
    else if (packet.cmd === 'pingresp') this.onPingResponse()
    else if (packet.cmd !== 'disconnect') this.received(packet)
  }

  #accept({ sessionPresent, reasonCode, returnCode }: IConnackPacket): void {
    const code = (this.version === 5 ? reasonCode : returnCode)!
    if (this.#link?.login && BAD_LOGIN_CODES[this.version].includes(code)) {
      this.notice('protocol', `a valid login was refused with 0x${code.toString(16)} by ${this.#link.node}`)
    }
    // A broker that is starting or stopping may refuse the connection. The client then reconnects.
    if (code !== 0) return
    this.#accepted = true
    this.#acceptedMs = this.around.now()
    if (this.#established && !sessionPresent) {
      if (!this.transient) this.notice('session-lost', 'CONNACK without Session Present')
      this.forgotten()
    }
    this.#established = true
    this.connected()
  }
}

/** The reason code of an acknowledgement, 0 before MQTT 5. */
export function reasonOf(packet: Packet): number {
  return ('reasonCode' in packet ? packet.reasonCode : 0) ?? 0
}

/** Returns a message's payload: its id, plus padding derived from the id so that corruption is detectable. */
export function payloadOf(id: string): string {
  let sum = 0
  for (const char of id) sum = (sum * 31 + char.charCodeAt(0)) % 9_973
  return `${id} ${String.fromCharCode(97 + (sum % 26)).repeat(sum % 300)}`
}

/** Returns the id at the start of a payload, or a `damaged:` marker if the payload is corrupted. */
export function idOf({ payload }: Pick<IPublishPacket, 'payload'>): string {
  const text = payload.toString()
  const id = text.split(' ', 1)[0]!
  return payloadOf(id) === text ? id : `damaged:${text.slice(0, 40)}`
}

/** Connects over TCP to a port that changes with every start of the broker. */
export function dialTcp(port: () => number, host = '127.0.0.1'): Dial {
  return dialSocket(() => openSocket({ port: port(), host }))
}

/** Connects through the socket that `open` returns. Null refuses the connection. */
export function dialSocket(open: () => Socket | null): Dial {
  return ({ onData, onClose }) => {
    const socket = open()
    if (socket === null) setImmediate(onClose)
    socket?.setNoDelay(true)
    socket?.on('data', onData)
    // A completed TLS handshake also shows that the broker is not silent.
    socket?.on('secureConnect', () => onData(Buffer.alloc(0)))
    socket?.on('error', () => {})
    socket?.on('close', onClose)
    return {
      write: (bytes) => {
        if (socket?.destroyed === false) socket.write(bytes)
      },
      destroy: () => void socket?.destroy(),
    }
  }
}
