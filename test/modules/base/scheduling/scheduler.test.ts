import { describe, expect, test } from 'vitest'
import { Scheduler, type Step, type WorkClass } from '../../../../src/base/scheduling/scheduler.ts'
import { World } from '../../../simulation/simulator/world.ts'
import { Loop, realScheduler } from '../../../support/scheduler.ts'

const LIMIT_MS = 5
/** Parsing 64 packets takes this long here. */
const BATCH_MS = 0.5

/** Simulates a connection that parses in batches until its input or the turn's budget ends. */
class Parser implements Step {
  readonly tenant: string
  work = 0
  waiting = false
  /** When its last batch was done. */
  doneAtMs = 0
  readonly #turn: Scheduler
  readonly #clock: { now: number }

  constructor(turn: Scheduler, clock: { now: number }, tenant = 't') {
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
    this.#turn.add('live', this)
  }
}

describe('turns', () => {
  for (const flooding of [1, 10, 100]) {
    test(`${flooding} flooding connections stay within the turn limit, and a quiet one waits at most one turn for each`, () => {
      const clock = { now: 0 }
      const loop = new Loop()
      const turn = new Scheduler({ clock: { monotonic: () => clock.now }, defer: loop.defer })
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
    const turn = new Scheduler({ clock: { monotonic: () => clock.now }, defer: loop.defer })
    const order: string[] = []
    const named = (name: string, ms: number): Step => ({
      tenant: 't',
      resume: () => {
        order.push(name)
        clock.now += ms
        if (ms > 0 && order.length < 6) turn.add('live', named(name, ms))
      },
    })
    turn.begin()
    turn.add('live', named('a', 3))
    turn.add('live', named('b', 3))
    turn.add('live', named('c', 3))
    expect(turn.congested).toBe(true)
    loop.turn()
    expect(order).toEqual(['a', 'b'])
    loop.turn()
    expect(order).toEqual(['a', 'b', 'c', 'a'])
    loop.turn()
    expect(order).toEqual(['a', 'b', 'c', 'a', 'b', 'c'])
    loop.turn()
    expect(turn.congested).toBe(false)
  })

  test.each([1, 10, 1_000])(
    'a tenant that floods %i connections delays another tenant by only one turn',
    (flooding) => {
      const clock = { now: 0 }
      const loop = new Loop()
      const turn = new Scheduler({ clock: { monotonic: () => clock.now }, defer: loop.defer })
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
      const turn = new Scheduler({ clock: { monotonic: () => clock.now }, defer: loop.defer })
      let done = 0
      for (let i = 0; i < 100; i++) {
        turn.arrive(() => {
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
    const turn = new Scheduler({ clock: { monotonic: () => clock.now }, defer: loop.defer })
    const order: string[] = []
    const step = (name: string) => () => {
      clock.now += 1
      order.push(name)
    }
    for (const name of ['new 1', 'new 2', 'new 3']) turn.add('arrival', { tenant: '', resume: step(name) })
    turn.add('admitted', { tenant: '', resume: step('admitted') })
    loop.turn()
    expect(order).toEqual(['admitted', 'new 1'])
  })

  test('no turn is scheduled without input', () => {
    const loop = new Loop()
    const turn = new Scheduler({ clock: { monotonic: () => 0 }, defer: loop.defer })
    turn.begin()
    turn.begin()
    expect(loop.planned).toBe(1)
    loop.turn()
    expect(loop.planned).toBe(0)
  })
})

describe('classes', () => {
  function setup() {
    const clock = { now: 0 }
    const loop = new Loop()
    const scheduler = new Scheduler({ clock: { monotonic: () => clock.now }, defer: loop.defer })
    const usedMs: Record<string, number> = {}
    /** Starts a job that never ends. */
    const job = (workClass: WorkClass, tenant: string, stepMs: number) => {
      const resume = () => {
        clock.now += stepMs
        usedMs[tenant] = (usedMs[tenant] ?? 0) + stepMs
        scheduler.add(workClass, { tenant, resume })
      }
      scheduler.add(workClass, { tenant, resume })
    }
    return { clock, loop, scheduler, usedMs, job }
  }

  test.each([1, 100])('%i jobs in each class together keep a turn short, and no class starves', (jobs) => {
    const { clock, loop, usedMs, job } = setup()
    for (const workClass of ['live', 'arrival', 'background'] as const)
      for (let i = 0; i < jobs; i++) job(workClass, workClass, 0.125)
    for (let i = 0; i < 100; i++) loop.turn()
    expect(usedMs).toEqual({ live: 512.5, arrival: 137.5, background: 137.5 })
    expect(clock.now / 100).toBeLessThan(1.6 * LIMIT_MS)
  })

  test('background work on an idle node delays the next input by a fraction of a millisecond', () => {
    const { clock, loop, job } = setup()
    job('background', 't', 0.125)
    loop.turn()
    expect(clock.now).toBe(0.375)
  })

  test('a tenant with long steps gets no more time than one with short steps', () => {
    const { loop, usedMs, job } = setup()
    job('live', 'long', 5.125)
    job('live', 'short', 0.125)
    for (let i = 0; i < 100; i++) loop.turn()
    expect(usedMs.short).toBe(usedMs.long)
  })

  test('a turn ends although the clock does not advance', () => {
    const { loop, usedMs, job } = setup()
    job('background', 't', 0)
    loop.turn()
    expect([usedMs.t, loop.planned]).toEqual([0, 1])
  })

  test('sockets that close together are closed in order, over several turns', () => {
    const { clock, loop, scheduler } = setup()
    const closed: number[] = []
    const all = Array.from({ length: 100 }, (_, i) => i)
    for (const i of all) {
      scheduler.depart(() => {
        clock.now += 0.125
        closed.push(i)
      })
    }
    expect(closed).toHaveLength(41)
    loop.turn()
    expect(closed).toHaveLength(52)
    while (loop.planned > 0) loop.turn()
    expect(closed).toEqual(all)
  })

  test('forEach visits every item in slices, and reports an error', async () => {
    const { clock, loop, scheduler } = setup()
    const seen: string[] = []
    const visited = scheduler.forEach('t', 'abcdefg', (item) => {
      clock.now += 0.125
      if (item === 'g') throw new Error('bad item')
      seen.push(item)
    })
    expect(seen.join('')).toBe('abc')
    while (loop.planned > 0) loop.turn()
    await expect(visited).rejects.toThrow('bad item')
    expect(seen.join('')).toBe('abcdef')
  })

  test('the time of asynchronous steps counts, and tenants take turns', async () => {
    let nowMs = 0
    const scheduler = realScheduler({ monotonic: () => nowMs })
    let order = ''
    const work = async (tenant: string) => {
      await scheduler.turn('live', tenant)
      order += tenant
      nowMs += 3
    }
    const all = Promise.all([...'aaaaabb'].map(work))
    while (order.replaceAll('.', '').length < 7) {
      await new Promise(setImmediate)
      order += '.'
    }
    await all
    expect(order).toBe('aa.bb.aa.a.')
  })
})

test('a long job rests only while clients send', async () => {
  const world = new World({ seed: 1 })
  const scheduler = new Scheduler(world)
  const rest = scheduler.pace()
  const restsMs = async (stepMs: number, hasInput: boolean) => {
    await world.run(stepMs)
    const endMs = world.clock.monotonic()
    if (hasInput) scheduler.inputAtMs = endMs
    await world.resolve(rest(stepMs) ?? Promise.resolve())
    return world.clock.monotonic() - endMs
  }
  expect(await restsMs(10, true)).toBe(0)
  expect(await restsMs(1_000, false)).toBe(0)
  expect([await restsMs(10, true), await restsMs(500, true), await restsMs(10, false)]).toEqual([20, 50, 0])
})

describe('a fleet', () => {
  function start() {
    const clock = { now: 0 }
    const loop = new Loop()
    return { clock, loop, turn: new Scheduler({ clock: { monotonic: () => clock.now }, defer: loop.defer }) }
  }

  test('that sends one packet on each connection does not prolong a turn beyond 100 ms', () => {
    const { clock, loop, turn } = start()
    const devices = Array.from({ length: 5_000 }, () => new Parser(turn, clock))
    for (const device of devices) device.data(1)
    expect(clock.now).toBe(100 + BATCH_MS)
    while (turn.congested) loop.turn()
    expect(devices.filter(({ work }) => work > 0)).toEqual([])
  })

  test('is a crowd while more than 512 of its connections wait', () => {
    const { loop, turn } = start()
    const wait = () => turn.add('live', { tenant: 'fleet', resume: () => {} })
    for (let i = 0; i < 512; i++) wait()
    expect(turn.isCrowded('fleet')).toBe(false)
    wait()
    expect([turn.isCrowded('fleet'), turn.isCrowded('other')]).toEqual([true, false])
    loop.turn()
    expect(turn.isCrowded('fleet')).toBe(false)
  })
})
