import { describe, expect, test } from 'vitest'
import type { TenantId } from '../../../src/base/ids.ts'
import { FlushQueue } from '../../../src/mqtt/connection/flush-queue.ts'
import { ReadScheduler, type Resumable } from '../../../src/mqtt/connection/read-scheduler.ts'
import { WriteBuffer } from '../../../src/mqtt/connection/write-buffer.ts'
import { LocalClients } from '../../../src/mqtt/lifecycle/local-clients.ts'
import { FakeSubscriber } from '../routing/fake-subscriber.ts'
import { identityOf } from '../session/values.ts'
import { Harness } from './harness.ts'

/** An event loop whose turns the test runs manually. */
class Loop {
  #next: (() => void)[] = []
  readonly defer = (callback: () => void): void => void this.#next.push(callback)

  turn(): void {
    for (const callback of this.#next.splice(0)) callback()
  }

  get planned(): number {
    return this.#next.length
  }
}

const LIMIT_MS = 5
/** Parsing 64 packets takes this long here. */
const BATCH_MS = 0.5

/** Simulates a connection that parses in batches until its input or the turn's budget ends. */
class Parser implements Resumable {
  readonly tenant: string
  work = 0
  waiting = false
  /** When its last batch was done. */
  doneAtMs = 0
  readonly #turn: ReadScheduler
  readonly #clock: { now: number }

  constructor(turn: ReadScheduler, clock: { now: number }, tenant = 't') {
    this.tenant = tenant
    this.#turn = turn
    this.#clock = clock
  }

  /** Input arrives. */
  data(batches: number): void {
    this.work += batches
    if (this.waiting) return
    this.#turn.begin()
    if (this.#turn.congested) this.#wait()
    else this.#parse()
  }

  resume(): void {
    this.waiting = false
    this.#parse()
  }

  #parse(): void {
    this.#turn.begin()
    while (this.work > 0) {
      this.work--
      this.#clock.now += BATCH_MS
      this.doneAtMs = this.#clock.now
      if (this.work > 0 && this.#turn.exhausted()) return this.#wait()
    }
  }

  #wait(): void {
    this.waiting = true
    this.#turn.later(this)
  }
}

describe('turns', () => {
  for (const flooding of [1, 10, 100]) {
    test(`${flooding} flooding connections stay within the turn limit, and a quiet one waits at most one turn for each`, () => {
      const clock = { now: 0 }
      const loop = new Loop()
      const turn = new ReadScheduler(LIMIT_MS, () => clock.now, loop.defer)
      const floods = Array.from({ length: flooding }, () => new Parser(turn, clock))
      const quiet = new Parser(turn, clock)
      let worstWaitMs = 0
      let worstTurnMs = 0
      for (let i = 0; i < 400; i++) {
        const beganMs = clock.now
        for (const flood of floods) flood.data(1000)
        const askedMs = clock.now
        const asks = i % 7 === 0 && !quiet.waiting
        if (asks) quiet.data(1)
        const readMs = clock.now
        loop.turn()
        worstTurnMs = Math.max(worstTurnMs, readMs - beganMs, clock.now - readMs)
        for (let k = 0; asks && quiet.work > 0; k++) {
          if (k > flooding + 5) throw new Error('The quiet one starves')
          loop.turn()
        }
        if (asks) worstWaitMs = Math.max(worstWaitMs, quiet.doneAtMs - askedMs)
      }
      expect(worstTurnMs).toBeLessThanOrEqual(LIMIT_MS + 2 * BATCH_MS)
      // Each connection ahead of it uses up one turn.
      expect(worstWaitMs).toBeLessThanOrEqual((flooding + 2) * (LIMIT_MS + 2 * BATCH_MS))
    })
  }

  test('deferred connections resume in FIFO order', () => {
    const clock = { now: 0 }
    const loop = new Loop()
    const turn = new ReadScheduler(LIMIT_MS, () => clock.now, loop.defer)
    const order: string[] = []
    const named = (name: string, ms: number): Resumable => ({
      tenant: 't',
      resume: () => {
        order.push(name)
        clock.now += ms
        if (ms > 0 && order.length < 6) turn.later(named(name, ms))
      },
    })
    turn.begin()
    turn.later(named('a', 3))
    turn.later(named('b', 3))
    turn.later(named('c', 3))
    expect(turn.congested).toBe(true)
    loop.turn()
    expect(order).toEqual(['a', 'b'])
    loop.turn()
    expect(order).toEqual(['a', 'b', 'c', 'a'])
    loop.turn()
    expect(order).toEqual(['a', 'b', 'c', 'a', 'b', 'c'])
    loop.turn()
    expect(turn.congested).toBe(false)
    expect(turn.deferrals).toBe(3 + 5)
  })

  test.each([1, 10, 1_000])(
    'a tenant that floods %i connections delays another tenant by only one turn',
    (flooding) => {
      const clock = { now: 0 }
      const loop = new Loop()
      const turn = new ReadScheduler(LIMIT_MS, () => clock.now, loop.defer)
      const floods = Array.from({ length: flooding }, () => new Parser(turn, clock, 'noisy'))
      const quiet = new Parser(turn, clock, 'quiet')
      for (let i = 0; i < 50; i++) {
        for (const flood of floods) flood.data(1_000)
        const askedMs = clock.now
        quiet.data(1)
        for (let turns = 0; quiet.work > 0; turns++) {
          expect(turns).toBeLessThan(3)
          loop.turn()
        }
        expect(quiet.doneAtMs - askedMs).toBeLessThanOrEqual(2 * (LIMIT_MS + 2 * BATCH_MS))
        loop.turn()
      }
      // Nor does the quiet one hold up the others.
      expect(floods.reduce((sum, { work }) => sum + work, 0)).toBeLessThan(flooding * 50_000)
    },
  )

  test.each([
    { messagesMs: 0, stepMs: 0.15, each: 1 },
    { messagesMs: 0.5, stepMs: 0.15, each: 1 },
    { messagesMs: 2, stepMs: 0.15, each: 4 },
    { messagesMs: 4.5, stepMs: 0.15, each: 8 },
    { messagesMs: 4.5, stepMs: 2, each: 1 },
    { messagesMs: 100, stepMs: 2, each: 6 },
  ])(
    'with $messagesMs ms of messages, $each CONNECTs of $stepMs ms run per turn, and no message waits behind them',
    ({ messagesMs, stepMs, each }) => {
      const clock = { now: 0 }
      const loop = new Loop()
      const turn = new ReadScheduler(LIMIT_MS, () => clock.now, loop.defer)
      let done = 0
      for (let i = 0; i < 100; i++) {
        turn.open(() => {
          clock.now += stepMs
          done++
        })
      }
      expect(done).toBe(1)
      loop.turn()
      const perTurn = Array.from({ length: 10 }, () => {
        expect(turn.congested).toBe(false)
        clock.now += messagesMs
        const before = done
        loop.turn()
        return done - before
      })
      expect(perTurn).toEqual(new Array(10).fill(each))
    },
  )

  test('an admitted arrival starts ahead of other new connections, which still get one step per turn', () => {
    const clock = { now: 0 }
    const loop = new Loop()
    const turn = new ReadScheduler(LIMIT_MS, () => clock.now, loop.defer)
    const order: string[] = []
    const step = (name: string) => () => {
      clock.now += 1
      order.push(name)
    }
    for (const name of ['new 1', 'new 2', 'new 3']) turn.later({ tenant: '', isConnecting: true, resume: step(name) })
    turn.admit(step('admitted'))
    loop.turn()
    expect(order).toEqual(['admitted', 'new 1'])
  })

  test('a step marked `alone` ends its turn, so other tenants run in between', () => {
    const loop = new Loop()
    const turn = new ReadScheduler(LIMIT_MS, () => 0, loop.defer)
    const order: string[] = []
    for (const name of ['a', 'b', 'c']) {
      turn.later({ tenant: 'noisy', isConnecting: true, continuesAsync: true, resume: () => void order.push(name) })
    }
    turn.later({ tenant: 'quiet', isConnecting: true, resume: () => void order.push('quiet') })
    const turns = [1, 2, 3].map(() => {
      loop.turn()
      return order.splice(0)
    })
    expect(turns).toEqual([['a'], ['quiet', 'b'], ['c']])
  })

  test('no turn is scheduled without input', () => {
    const loop = new Loop()
    const turn = new ReadScheduler(LIMIT_MS, () => 0, loop.defer)
    turn.begin()
    turn.begin()
    expect(loop.planned).toBe(1)
    loop.turn()
    expect(loop.planned).toBe(0)
  })
})

describe('the flush queue', () => {
  function setup() {
    const loop = new Loop()
    const queue = new FlushQueue(loop.defer)
    const writes: string[] = []
    const output = (name: string) => {
      const write = (buffer: Buffer) => {
        writes.push(`${name}:${buffer.length}`)
        return true
      }
      return new WriteBuffer({ write, writableBytes: 0 }, queue)
    }
    return { loop, queue, writes, output }
  }
  const bytes = Buffer.alloc(1 << 20)

  test('writes at the end of a read while the loop is quiet', () => {
    const { queue, writes, output, loop } = setup()
    output('a').append(bytes, 0, 10)
    queue.readEnded()
    expect(writes).toEqual(['a:10'])
    loop.turn()
    expect(writes).toEqual(['a:10'])
  })

  test('writes once per turn while the loop is busy', () => {
    const { queue, writes, output, loop } = setup()
    const [a, b] = [output('a'), output('b')]
    for (let read = 0; read < 4; read++) queue.readEnded()
    loop.turn()
    for (let read = 0; read < 4; read++) {
      a.append(bytes, 0, 10)
      b.append(bytes, 0, 1)
      queue.readEnded()
    }
    expect(writes).toEqual([])
    loop.turn()
    expect(writes).toEqual(['a:40', 'b:4'])
    // A turn with few reads makes the next one quiet.
    queue.readEnded()
    loop.turn()
    a.append(bytes, 0, 2)
    queue.readEnded()
    expect(writes).toEqual(['a:40', 'b:4', 'a:2'])
  })

  test('writes early if much output is buffered', () => {
    const { queue, writes, output, loop } = setup()
    for (let read = 0; read < 4; read++) queue.readEnded()
    loop.turn()
    const outputs = Array.from({ length: 33 }, (_, i) => output(String(i)))
    for (const each of outputs.slice(0, 32)) each.append(bytes, 0, bytes.length)
    queue.flushIfFull()
    queue.readEnded()
    expect(writes).toEqual([])
    outputs[32]!.append(bytes, 0, 1)
    queue.flushIfFull()
    expect(writes).toHaveLength(33)
    expect(queue.pendingBytes).toBe(0)
  })

  test('checks the buffered total at the end of a read too', () => {
    const { queue, writes, output, loop } = setup()
    for (let read = 0; read < 4; read++) queue.readEnded()
    loop.turn()
    for (let i = 0; i < 33; i++) output(String(i)).append(bytes, 0, bytes.length)
    queue.readEnded()
    expect(writes).toHaveLength(33)
  })

  test('output added during a flush is written in the next turn', () => {
    const { writes, output, loop } = setup()
    const [a, b] = [output('a'), output('b')]
    a.onRoom = () => {
      a.onRoom = null
      b.append(bytes, 0, 3)
      a.append(bytes, 0, 4)
    }
    a.append(bytes, 0, 1)
    loop.turn()
    expect(writes).toEqual(['a:1'])
    loop.turn()
    expect(writes).toEqual(['a:1', 'b:3', 'a:4'])
    expect(loop.planned).toBe(0)
  })
})

describe('the registry', () => {
  const tenant = 't' as TenantId
  const registered = (name: string, log: string[]) => ({
    takeOver: async () => void log.push(name),
  })

  test('each of three connections takes over the previous one', async () => {
    const log: string[] = []
    const registry = new LocalClients()
    const [a, b, c] = ['a', 'b', 'c'].map((name) => registered(name, log))
    expect(registry.claim(tenant, 'id', a!)).toBeNull()
    expect(registry.claim(tenant, 'id', b!)).toBeInstanceOf(Promise)
    expect(registry.claim(tenant, 'id', c!)).toBeInstanceOf(Promise)
    expect(log).toEqual(['a', 'b'])
    expect(registry.get(tenant, 'id')).toBe(c)
    // Releasing a replaced connection has no effect.
    registry.release(tenant, 'id', a!)
    registry.release(tenant, 'id', b!)
    expect(registry.get(tenant, 'id')).toBe(c)
    expect(registry.claim(tenant, 'id', c!)).toBeNull()
    registry.release(tenant, 'id', c!)
    expect([registry.get(tenant, 'id'), registry.count(tenant)]).toEqual([undefined, 0])
    expect(registry.claim(tenant, 'id', a!)).toBeNull()
  })

  test('keeps tenants apart, and counts each', () => {
    const log: string[] = []
    const registry = new LocalClients()
    const other = 'other' as TenantId
    const [a, b, c] = ['a', 'b', 'c'].map((name) => registered(name, log))
    void registry.claim(tenant, 'id', a!)
    expect(registry.claim(other, 'id', b!)).toBeNull()
    void registry.claim(other, 'id2', c!)
    expect([registry.count(tenant), registry.count(other), log]).toEqual([1, 2, []])
    expect([...registry.all()]).toEqual([a, b, c])
    registry.release(other, 'id', b!)
    expect(registry.count(other)).toBe(1)
  })
})

describe('a very expensive publish defers the next one to a later turn', () => {
  /**
   * Sends ten publishes in one read and returns how many were handled synchronously. Each one calls `spend` to use up a
   * turn.
   */
  async function handledAtOnce(harness: Harness, topics: (i: number) => string, spending: (spend: () => void) => void) {
    const publisher = await harness.connect()
    let spent = 0
    const { monotonic } = harness.clock
    Object.assign(harness.clock, { monotonic: () => monotonic() + spent * 2 * LIMIT_MS })
    spending(() => void spent++)
    const packets = Array.from({ length: 10 }, (_, i) => publisher.publishOf(topics(i), '', { qos: 1 }))
    publisher.send(...packets)
    const atOnce = spent
    await harness.until(() => spent === 10)
    await harness.settle()
    expect(publisher.lines()).toEqual(packets.map(({ packetId }) => `puback ${packetId}`))
    return atOnce
  }

  test('because its topic is not cached and many filters match', async () => {
    const harness = await new Harness().start()
    const match = harness.dist.match.bind(harness.dist)
    const spending = (spend: () => void) => {
      harness.dist.match = (tenant, topic) => {
        spend()
        return match(tenant, topic)
      }
    }
    expect(await handledAtOnce(harness, (i) => `t/${i}`, spending)).toBe(1)
  })

  test('because it has many subscribers', async () => {
    const harness = await new Harness().start()
    const subscribers = Array.from({ length: 1_000 }, (_, i) => new FakeSubscriber(`s${i}`))
    const options = { qos: 1, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
    for (const who of subscribers) harness.table.subscribe(identityOf().tenant, 't', who, options, () => {})
    await harness.settle()
    const spending = (spend: () => void) => {
      subscribers[0]!.deliver = spend
    }
    // The budget is checked at the start of each publish, so the second one still completes.
    expect(await handledAtOnce(harness, () => 't', spending)).toBe(2)
  })
})
