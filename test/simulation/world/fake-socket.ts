import type { Transport } from '../../../src/mqtt/listener/index.ts'
import type { World } from '../simulator/world.ts'
import type { Machine } from './node.ts'

/** The events that a client receives from its connection. */
export interface FakeSocketEvents {
  /** Called when the broker writes the bytes. The returned function is called when they arrive. */
  leaving(bytes: Buffer): () => void
  closed(): void
}

interface Unread {
  size: number
  read: () => void
}

/**
 * The read buffer shared by all simulated sockets. Code that keeps its bytes without copying will find them
 * overwritten.
 */
const shared = Buffer.alloc(1 << 17)

/**
 * A simulated client connection. It delivers bytes in order with a delay, and can break at any byte or go silent
 * permanently.
 */
export class FakeSocket {
  readonly machine: Machine
  readonly transport: BrokerEnd
  onGone: () => void = () => {}
  /** When the client's last bytes reached the node's machine. */
  lastArrivalMs = Number.POSITIVE_INFINITY
  /** When the broker closed its side, or noticed that the client had. Infinite if its process died first. */
  brokerClosedMs = Number.POSITIVE_INFINITY
  readonly #world: World
  readonly #events: FakeSocketEvents
  readonly #arrivals: [number, number] = [0, 0]
  #sends = 0
  /** Whether the client's side is open. */
  #open = true
  /** Whether the connection has stopped carrying bytes. */
  #dead = false
  /** The data that has arrived while the client is not reading. Null while it reads. */
  #stuck: Unread[] | null = null

  constructor(world: World, machine: Machine, events: FakeSocketEvents) {
    this.#world = world
    this.machine = machine
    this.#events = events
    this.transport = new BrokerEnd(
      this,
      machine.process.guard((act: () => void) => act()),
    )
  }

  get open(): boolean {
    return this.#open
  }

  // --- the client's side

  send(bytes: Buffer): void {
    if (!this.#open) return
    this.lastArrivalMs = Number.POSITIVE_INFINITY
    const sent = ++this.#sends
    this.#travel(0, () => {
      if (sent === this.#sends) this.lastArrivalMs = this.#world.elapsedMs
      this.transport.arrives(bytes)
    })
  }

  /** Calls `done` when everything sent so far has reached the node's machine, or has been lost. */
  afterArrival(done: () => void): void {
    const { clock } = this.#world
    clock.after(this.#arrivals[0] - clock.monotonic(), done)
  }

  /** Closes the client's side gracefully, after the data already sent has arrived. */
  end(): void {
    if (!this.#open) return
    this.#open = false
    this.#travel(0, () => this.transport.endOfInput())
    this.onGone()
  }

  /** Breaks the connection and loses the data in flight. Both sides are notified unless `silent` is set. */
  cut(silent = false): void {
    if (!this.#open) return
    this.#open = false
    this.#dead = true
    this.onGone()
    if (!silent) this.#world.clock.after(this.#world.random.below(20), () => this.transport.closes())
    this.#world.defer(() => this.#events.closed())
  }

  stop(): void {
    this.#stuck ??= []
  }

  /** Resumes reading after {@link stop}. */
  go(): void {
    const waiting = this.#stuck ?? []
    this.#stuck = null
    for (const unread of waiting) this.#receive(unread)
    this.transport.drains()
  }

  /** Called when the broker's process has ended. */
  broke(): void {
    if (!this.#open) return
    this.#dead = true
    this.#world.clock.after(this.#world.random.below(30), () => this.#closed())
  }

  // --- the broker's side

  get backlog(): number {
    return this.#stuck?.reduce((sum, { size }) => sum + size, 0) ?? 0
  }

  deliver(bytes: Buffer): void {
    const unread = { size: bytes.length, read: this.#events.leaving(bytes) }
    this.#travel(1, () => this.#receive(unread))
  }

  noteBrokerClosed(): void {
    this.brokerClosedMs = Math.min(this.brokerClosedMs, this.#world.elapsedMs)
  }

  hangUp(): void {
    this.noteBrokerClosed()
    this.#travel(1, () => this.#closed())
  }

  #receive(unread: Unread): void {
    if (this.#stuck !== null) this.#stuck.push(unread)
    else if (this.#open) unread.read()
  }

  #closed(): void {
    if (!this.#open) return
    this.#open = false
    this.onGone()
    this.#events.closed()
  }

  #travel(side: 0 | 1, arrive: () => void): void {
    const { network, clock, random } = this.#world
    const { delayMsMin, delayMsMax } = network.options
    const nowMs = clock.monotonic()
    const atMs = Math.max(this.#arrivals[side], nowMs + delayMsMin + random.float() * (delayMsMax - delayMsMin))
    this.#arrivals[side] = atMs
    clock.after(atMs - nowMs, () => {
      if (!this.#dead) arrive()
    })
  }
}

/** The node's end of the connection, which the MQTT layer uses in place of a socket. */
class BrokerEnd implements Transport {
  onData: (buffer: Buffer) => void = () => {}
  onClose: (error: Error | null) => void = () => {}
  onDrain: () => void = () => {}
  readonly #line: FakeSocket
  /** Runs a callback in the node's process, if that is still alive. */
  readonly #within: (act: () => void) => void
  /** The events that occurred while the connection waits to be accepted. Null afterwards. */
  #early: (() => void)[] | null = null
  #unread: Buffer[] = []
  /** The latest read that waits for the event loop of a node with a finite CPU. */
  #queuedRead: { bytes: Buffer } | null = null
  #paused = false
  /** The client has closed its side. As on a socket, the broker notices that after it has read everything before. */
  #inputEnded = false
  #ended = false
  #closed = false

  constructor(line: FakeSocket, within: (act: () => void) => void) {
    this.#line = line
    this.#within = (act) => (this.#early === null ? within(act) : void this.#early.push(act))
  }

  /** Waits in the kernel's accept queue of a node with a finite CPU. Its input is read only after `accept` has run. */
  joinBacklog(accept: (nowMs: number) => void): void {
    const { process, budget } = this.#line.machine
    const early: (() => void)[] = []
    this.#early = early
    const accepted = () => {
      accept(process.loop!.nowMs())
      this.#early = null
      for (const act of early) this.#within(act)
    }
    budget!.connect(accepted, () => this.#line.open)
  }

  // --- called by the MQTT layer

  write(buffer: Buffer): boolean {
    if (this.#ended) return false
    this.#line.machine.budget?.charge('socketCall')
    this.#line.deliver(Buffer.from(buffer))
    return this.writableBytes === 0
  }

  get writableBytes(): number {
    return this.#line.backlog
  }

  pause(): void {
    this.#paused = true
  }

  resume(): void {
    this.#paused = false
    this.#line.machine.process.defer()(() => this.#feed())
  }

  end(buffer?: Buffer): void {
    if (this.#ended) return
    if (buffer !== undefined) this.write(buffer)
    this.#ended = true
    this.onData = () => {}
    this.#line.hangUp()
    this.#line.machine.process.defer()(() => {
      for (const bytes of this.#unread.splice(0)) this.onData(bytes)
      this.#close()
    })
  }

  destroy(): void {
    this.end()
  }

  setNoDelay(): void {}

  // --- called by the connection

  arrives(bytes: Buffer): void {
    // A busy node gets everything that has arrived meanwhile in one read, as it does from the kernel.
    const queued = this.#queuedRead
    if (queued !== null && queued.bytes.length + bytes.length <= shared.length) {
      queued.bytes = Buffer.concat([queued.bytes, bytes])
      return
    }
    const read = { bytes }
    if (this.#line.machine.budget) this.#queuedRead = read
    this.#within(() => {
      if (this.#queuedRead === read) this.#queuedRead = null
      this.#unread.push(read.bytes)
      this.#feed()
    })
  }

  endOfInput(): void {
    this.#within(() => {
      this.#inputEnded = true
      this.#feed()
    })
  }

  closes(): void {
    this.#within(() => this.#close())
  }

  drains(): void {
    this.#within(() => this.onDrain())
  }

  #feed(): void {
    while (!this.#paused && !this.#ended) {
      const next = this.#unread.shift()
      if (next === undefined) return this.#inputEnded ? this.#close() : undefined
      const size = next.copy(shared)
      if (size < next.length) this.#unread.unshift(next.subarray(size))
      this.#line.machine.budget?.chargeRead(next.subarray(0, size))
      this.onData(shared.subarray(0, size))
      shared.fill(0xa5, 0, size)
    }
  }

  #close(): void {
    if (this.#closed) return
    this.#closed = true
    this.#line.machine.budget?.charge('close')
    this.#line.noteBrokerClosed()
    this.#ended = true
    const { onClose } = this
    this.onData = () => {}
    this.onDrain = () => {}
    onClose(null)
  }
}
