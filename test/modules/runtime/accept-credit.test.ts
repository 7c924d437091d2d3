/** The credit on which workers accept connections, with a model of the kernel's backlog instead of sockets. */
import { setImmediate as nextTurn } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { systemClock } from '../../../src/base/time/clock.ts'
import type { ServerHandle, SharedListener } from '../../../src/mqtt/index.ts'
import { CreditedAccept } from '../../../src/mqtt/listener/credited-accept.ts'
import {
  AcceptCredit,
  BURST_MIN,
  type CreditHolder,
  PERIOD_POLLS,
  WINDOW_MIN,
} from '../../../src/runtime/workers/accept-credit.ts'

class Worker implements CreditHolder {
  load = 0
  credit = 0
  capacity = Number.POSITIVE_INFINITY
  isResponsive = true
  isRunning = true
  readonly handles = new Set<ServerHandle>()
  readonly commands: (() => void)[] = []
  readonly accept: CreditedAccept
  #hasUpdate = false
  readonly #node: Node

  constructor(node: Node) {
    this.#node = node
    const clock = { ...systemClock, monotonic: () => node.nowMs }
    const listen = (handle: ServerHandle) => void this.handles.add(handle)
    this.accept = new CreditedAccept({ name: 'tcp', backlog: 1, clock, listen, notify: () => (this.#hasUpdate = true) })
  }

  creditOf = () => this.credit
  duplicate = () => {}
  recall = () => void this.commands.push(() => this.accept.recall())

  grant(listener: SharedListener, credit: number, handle: ServerHandle | undefined): void {
    const duplicate: ServerHandle = { close: () => void this.handles.delete(duplicate) }
    this.credit += credit
    listener.reserve(credit)
    this.commands.push(() => this.accept.grant(credit, handle && duplicate))
  }

  /** Like libuv, a turn accepts one connection per handle. */
  turn(): void {
    const node = this.#node
    for (const command of this.commands.splice(0)) command()
    for (const _ of this.handles) {
      if (node.backlog === 0) break
      node.backlog--
      this.accept.accepted()
    }
    const update = this.#hasUpdate ? this.accept.takeUpdate() : null
    this.#hasUpdate = false
    if (update === null) return
    node.updates++
    this.credit -= update.accepted + update.unused
    this.load += update.accepted
    node.credit.listener.settle(update.accepted, update.unused)
    node.credit.updated(this, update)
  }
}

class Node {
  readonly workers = [new Worker(this), new Worker(this), new Worker(this)]
  readonly credit: AcceptCredit
  nowMs = 0
  backlog = 0
  updates = 0
  isPaused = false
  free: number

  constructor(connectionsMax = 1e6) {
    this.free = connectionsMax
    const [pause, resume] = [true, false].map((isPaused) => () => void (this.isPaused = isPaused))
    const listener: SharedListener = {
      name: 'tcp',
      socket: { handle: { close: () => {} }, canPause: true, addSpare: () => {}, pause: pause!, resume: resume! },
      capacity: () => this.free,
      reserve: (credit) => void (this.free -= credit),
      settle: (_accepted, unused) => void (this.free += unused),
      release: () => {},
    }
    const eligible = () => this.workers.filter(({ isResponsive }) => isResponsive)
    this.credit = new AcceptCredit(listener, { all: () => this.workers, eligible })
    for (let i = 0; i < BURST_MIN; i++) this.credit.dispatched()
  }

  get loads(): number[] {
    return this.workers.map(({ load }) => load)
  }

  async run(turns: number, turnMs = 0): Promise<void> {
    for (let i = 0; i < turns; i++) {
      this.nowMs += turnMs
      for (const worker of this.workers) if (worker.isRunning) worker.turn()
      await nextTurn()
    }
  }
}

test('in a burst the main process gets one message for many connections, and accepts again afterwards', async () => {
  const node = new Node()
  node.backlog = 3_000
  await node.run(1_100)
  expect([node.isPaused, node.backlog]).toEqual([true, 0])
  expect(node.updates).toBeLessThan(3_000 / 16)
  for (let i = 0; i < 2 * PERIOD_POLLS; i++) node.credit.poll()
  expect(node.isPaused).toBe(true)
  await node.run(1)
  expect([node.isPaused, node.free]).toEqual([false, 1e6 - 3_000])
  expect(node.workers.map(({ handles }) => handles.size)).toEqual([0, 0, 0])
})

test('the others stay within a window of a stalled worker until it counts as unresponsive', async () => {
  const node = new Node()
  node.workers[0]!.isRunning = false
  node.backlog = 1_000
  await node.run(200)
  expect(node.loads).toEqual([0, WINDOW_MIN, WINDOW_MIN])
  node.workers[0]!.isResponsive = false
  node.credit.poll()
  await node.run(500)
  expect([node.loads[0], node.backlog]).toEqual([0, 0])
})

test('the workers stop short of the limit, and the main process gets all that remains of it', async () => {
  const node = new Node(500)
  node.backlog = 1_000
  await node.run(300)
  expect(node.isPaused).toBe(false)
  expect(node.free).toBeGreaterThan(0)
  expect(1_000 - node.backlog + node.free).toBe(500)
})

test('the main process keeps accepting close to a limit', () => {
  expect(new Node(2 * WINDOW_MIN).isPaused).toBe(false)
})

test('a worker with slow turns accepts many connections in each', async () => {
  const node = new Node()
  node.backlog = 100_000
  await node.run(60, 100)
  const before = node.backlog
  await node.run(20, 100)
  expect((before - node.backlog) / 20 / node.workers.length).toBeGreaterThan(8)
})

test('the main process accepts until a stalled worker has closed its handle of a port that is to be closed', async () => {
  const node = new Node()
  await node.run(3)
  const stalled = node.workers[0]!
  stalled.isRunning = stalled.isResponsive = false
  let isEnded = false
  void node.credit.end().then(() => (isEnded = true))
  await node.run(3)
  for (let i = 0; i < BURST_MIN; i++) node.credit.dispatched()
  expect([stalled.handles.size, node.isPaused, isEnded]).toEqual([1, false, false])
  stalled.isRunning = true
  await node.run(3)
  expect([stalled.handles.size, isEnded]).toEqual([0, true])
})
