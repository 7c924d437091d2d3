import { describe, expect, test } from 'vitest'
import { silentLogger } from '../../../src/base/logging.ts'
import { Scheduler } from '../../../src/base/scheduling/scheduler.ts'
import { InboxLeaseHolder } from '../../../src/inbox/leases/lease-holder.ts'
import { coveringRanges } from '../../../src/inbox/leases/range-cover.ts'
import type { InboxRanges } from '../../../src/inbox/ranges.ts'
import type { Command, Response } from '../../../src/inbox/store/tables.ts'
import { spanAt } from '../../../src/kv/engine/bytes.ts'
import type { LeaseRequest, LeaseResponse, MatchMessage } from '../../../src/kv/lease/index.ts'
import type { RangeDescriptor } from '../../../src/kv/range/coprocessor.ts'
import { Loop } from '../../support/scheduler.ts'
import { TestClock } from './harness.ts'

const at = (key: string | undefined) => (key === undefined ? undefined : Buffer.from(key))

function range(id: string, version: number, start?: string, end?: string, store = 'leader'): RangeDescriptor {
  const replicas = [{ store, replica: 1, role: 'voter' as const }]
  return {
    id,
    service: 'inbox',
    epoch: { version, confVersion: 1 },
    start: at(start),
    end: at(end),
    replicas,
  }
}

/** A test clock whose wall time and monotonic time can diverge. */
class Clocks extends TestClock {
  jumpedMs = 0
  sleptMs = 0

  suspendedMs(): number {
    return this.sleptMs
  }

  override monotonic(): number {
    return super.monotonic() - this.jumpedMs
  }
}

/** One lease-holding node. The test acts as the leader of its ranges. */
class HolderFixture {
  readonly clock = new Clocks()
  readonly loop = new Loop()
  /** The time that the scheduler sees for closing a connection. */
  closeMs = 0
  readonly requests: { range: string; request: LeaseRequest }[] = []
  readonly commands: Command[] = []
  readonly lost: string[] = []
  readonly suspended = new Set<string>()
  readonly renewed: number[] = []
  gossipedRanges = [range('r', 1)]
  lonely = false
  isCutOff = false
  enterAnswer: Response = 'done'
  finishRenewal = () => {}
  readonly leases: InboxLeaseHolder
  #receive!: (from: string, range: string, message: MatchMessage) => void
  #incarnation = 4

  constructor() {
    const clock = { monotonic: () => this.lost.length * this.closeMs, after: () => () => {} }
    this.leases = new InboxLeaseHolder({
      scheduler: new Scheduler({ clock, defer: this.loop.defer }),
      node: 'n1',
      clock: this.clock,
      log: silentLogger,
      here: () => [],
      incarnations: { next: () => ++this.#incarnation },
      slept: () => {},
      requestLocally: () => {},
      ports: {
        gossipedRanges: () => this.gossipedRanges,
        lonely: () => this.lonely,
        refusesConnections: async () => false,
        attach: (receive) => {
          this.#receive = receive
        },
        send: (_store, to, message) => {
          if (message.type === 'request') this.requests.push({ range: to, request: message.request })
        },
      },
    })
    this.leases.renew = (incarnation) => {
      this.renewed.push(incarnation)
      return new Promise((resolve) => {
        this.finishRenewal = resolve
      })
    }
    const ranges: Pick<InboxRanges, 'mutateWith' | 'mutate' | 'isCutOff' | 'isReachable'> = {
      isReachable: () => !this.isCutOff,
      isCutOff: () => this.isCutOff,
      mutateWith: (_key, command, done) => {
        this.commands.push(command)
        done(null, command.type === 'enter' ? this.enterAnswer : 'done', 0)
      },
      mutate: async (_key, command) => {
        this.commands.push(command)
        return 'done'
      },
    }
    this.leases.start(ranges as InboxRanges)
  }

  owns(connection: string, key: string): void {
    const lost = () => {
      this.lost.push(connection)
      this.leases.owners.remove(connection)
    }
    const suspend = (isSuspended: boolean) => void this.suspended[isSuspended ? 'add' : 'delete'](connection)
    const nodeIncarnation = this.leases.incarnation
    this.leases.addOwner(connection, { key: Buffer.from(key), nodeIncarnation, lost, suspend })
  }

  /** Responds to all lease requests since the last call. */
  answer(answer: { type: 'granted'; forMs: number } | { type: 'refused'; reason: 'fenced' | 'version' }): void {
    for (const { range: of, request } of this.requests.splice(0)) {
      const { holder, incarnation } = request
      const given = { ...answer, holder, incarnation, sequence: request.sequence, index: 0 } as LeaseResponse
      this.#receive('leader', of, { type: 'answer', answer: given })
    }
  }

  grant(): void {
    this.answer({ type: 'granted', forMs: 9_800 })
  }

  pass(ms: number): void {
    for (let passed = 0; passed < ms; passed += 250) {
      this.clock.advance(250)
      this.leases.tick()
    }
  }
}

const code = (promise: Promise<void>) =>
  promise.then(
    () => 'ready',
    (error: { code: string }) => error.code,
  )

describe('a lease holder', () => {
  test('registers its incarnation, and closes its connections before its lease ends if it is cut off', () => {
    const fixture = new HolderFixture()
    fixture.isCutOff = true
    fixture.grant()
    expect(fixture.commands).toMatchObject([{ type: 'enter', node: 'n1', incarnation: 5 }])
    fixture.owns('c', 'x')
    fixture.pass(8_500)
    expect(fixture.lost).toEqual([])
    fixture.pass(500)
    expect(fixture.lost).toEqual(['c'])
    expect(fixture.leases.holds(Buffer.from('x'))).toBe(false)
    expect(fixture.leases.closed).toBe(1)
  })

  test('that was paused suspends its connections at the first lease check, not at its next tick', () => {
    const fixture = new HolderFixture()
    fixture.grant()
    fixture.owns('c', 'x')
    fixture.clock.nowMs += 20_000
    fixture.leases.check(fixture.clock.monotonic())
    expect([[...fixture.suspended], fixture.lost, fixture.leases.answersPings]).toEqual([['c'], [], false])
  })

  test('suspends its connections after a machine suspend, which the monotonic clock does not show', () => {
    const fixture = new HolderFixture()
    fixture.grant()
    fixture.owns('c', 'x')
    fixture.clock.nowMs += 20_000
    fixture.clock.jumpedMs += 20_000
    fixture.clock.sleptMs += 20_000
    fixture.leases.tick()
    expect([...fixture.suspended]).toEqual(['c'])
    expect(fixture.leases.holds(Buffer.from('x'))).toBe(false)
  })

  test.each([5_000, -5_000, 86_400_000])('keeps its connections when the wall clock steps by %i ms', (stepMs) => {
    const fixture = new HolderFixture()
    fixture.grant()
    fixture.owns('c', 'x')
    fixture.clock.nowMs += stepMs
    fixture.clock.jumpedMs += stepMs
    fixture.leases.tick()
    expect(fixture.lost).toEqual([])
    expect(fixture.leases.held).toBe(1)
  })

  test('makes attaches wait for a lease, and rejects them if none is granted', async () => {
    const fixture = new HolderFixture()
    const first = code(fixture.leases.ready(Buffer.from('x'), 4_000))
    fixture.grant()
    expect(await first).toBe('ready')
    fixture.pass(10_000)
    const second = code(fixture.leases.ready(Buffer.from('x'), 4_000))
    fixture.pass(4_000)
    expect(await second).toBe('UNAVAILABLE')
  })

  test('sends one extra request however many attaches wait', () => {
    const fixture = new HolderFixture()
    fixture.requests.length = 0
    for (let i = 0; i < 1_000; i++) void code(fixture.leases.ready(Buffer.from('x'), 4_000))
    expect(fixture.requests).toHaveLength(1)
  })

  test('that is fenced closes everything, takes a new incarnation, and attaches nothing until its routes are restored', async () => {
    const fixture = new HolderFixture()
    fixture.grant()
    fixture.owns('c', 'x')
    fixture.pass(1_000)
    fixture.answer({ type: 'refused', reason: 'fenced' })
    expect(fixture.lost).toEqual(['c'])
    expect(fixture.leases.incarnation).toBe(6)
    expect(fixture.renewed).toEqual([6])
    fixture.pass(250)
    fixture.grant()
    expect(fixture.commands.at(-1)).toMatchObject({ type: 'enter', incarnation: 6 })
    const attach = code(fixture.leases.ready(Buffer.from('x'), 4_000))
    fixture.finishRenewal()
    expect(await attach).toBe('ready')
  })

  test('that is fenced closes a fleet over many turns, and keeps the rest suspended even with a new lease', () => {
    const fixture = new HolderFixture()
    fixture.closeMs = 1
    fixture.grant()
    const fleet = Array.from({ length: 50 }, (_, i) => `c${i}`)
    for (const connection of fleet) fixture.owns(connection, connection)
    fixture.pass(1_000)
    fixture.answer({ type: 'refused', reason: 'fenced' })
    fixture.pass(250)
    fixture.grant()
    expect(fixture.lost).toEqual(['c0'])
    expect([...fixture.suspended]).toEqual(fleet.slice(1))
    fixture.loop.turn()
    expect(fixture.lost).toEqual(['c0', 'c1'])
    while (fixture.loop.planned > 0) fixture.loop.turn()
    expect(fixture.lost).toEqual(fleet)
    expect(fixture.leases.closed).toBe(50)
  })

  test('whose incarnation is already fenced takes the next one, until one is accepted', () => {
    const fixture = new HolderFixture()
    fixture.enterAnswer = 'fenced'
    fixture.grant()
    fixture.pass(250)
    fixture.grant()
    fixture.enterAnswer = 'done'
    fixture.pass(250)
    fixture.grant()
    expect(fixture.leases.incarnation).toBe(7)
  })

  test('that is standalone keeps its lease whatever the clock does', () => {
    const fixture = new HolderFixture()
    fixture.lonely = true
    fixture.leases.tick()
    fixture.grant()
    fixture.owns('c', 'x')
    fixture.clock.nowMs += 100_000
    fixture.leases.check(fixture.clock.monotonic())
    fixture.leases.tick()
    expect(fixture.leases.holds(Buffer.from('x'))).toBe(true)
    expect(fixture.lost).toEqual([])
  })

  test("uses the parent's lease for both halves of a split, and requests a lease for each", () => {
    const fixture = new HolderFixture()
    fixture.grant()
    fixture.owns('left', 'a')
    fixture.owns('right', 'z')
    // With only one half known, the owner of the other keys is unknown.
    fixture.gossipedRanges = [range('r', 2, undefined, 'm')]
    fixture.pass(1_000)
    expect(fixture.leases.holds(Buffer.from('z'))).toBe(true)
    fixture.gossipedRanges = [range('r', 2, undefined, 'm'), range('s', 2, 'm')]
    fixture.requests.length = 0
    fixture.pass(1_000)
    expect(fixture.leases.holds(Buffer.from('z'))).toBe(true)
    expect(new Set(fixture.requests.map(({ range: of, request }) => `${of}@${request.version}`))).toEqual(
      new Set(['r@2', 's@2']),
    )
    fixture.requests.length = 0
    fixture.pass(1_000)
    const rest = fixture.requests.splice(0).filter(({ range: of }) => of === 'r')
    fixture.requests.push(...rest)
    fixture.grant()
    fixture.requests.length = 0
    fixture.isCutOff = true
    fixture.pass(6_500)
    expect(fixture.lost).toEqual(['right'])
  })

  test('that stops sends exit to the ranges that it entered', async () => {
    const fixture = new HolderFixture()
    fixture.grant()
    await fixture.leases.leave()
    expect(fixture.commands.at(-1)).toMatchObject({ type: 'exit', node: 'n1', incarnation: 5 })
  })

  test('that stops with a session attached, or possibly attached, sends no exit and is left to be fenced', async () => {
    for (const keep of [
      (fixture: HolderFixture) => fixture.owns('a', 'k'),
      ({ leases }: HolderFixture) => void leases.owners.changing++,
    ]) {
      const fixture = new HolderFixture()
      fixture.grant()
      keep(fixture)
      await fixture.leases.leave()
      expect(fixture.commands.filter(({ type }) => type === 'exit')).toEqual([])
    }
  })
})

describe('range descriptors of different ages', () => {
  const ids = (ranges: readonly RangeDescriptor[] | null) => ranges?.map(({ id }) => id) ?? null
  test('the newest ones are selected, provided that they cover all keys', () => {
    expect(ids(coveringRanges([]))).toBe(null)
    expect(ids(coveringRanges([range('r', 1)]))).toEqual(['r'])
    expect(ids(coveringRanges([range('r', 1), range('s', 2, 'm')]))).toBe(null)
    expect(ids(coveringRanges([range('s', 2, 'm'), range('r', 1), range('r', 2, undefined, 'm')]))).toEqual(['r', 's'])
    // After a merge, the left range covers everything again.
    expect(ids(coveringRanges([range('r', 3), range('s', 2, 'm'), range('r', 2, undefined, 'm')]))).toEqual(['r'])
  })

  test('a key is found in exactly one range', () => {
    const all = coveringRanges([range('a', 1, undefined, 'g'), range('b', 1, 'g', 'p'), range('c', 1, 'p')])!
    const found = ['', 'fz', 'g', 'oz', 'p', 'z'].map((key) => spanAt(all, Buffer.from(key))!.id)
    expect(found).toEqual(['a', 'a', 'b', 'b', 'c', 'c'])
    expect(spanAt([], Buffer.from('x'))).toBeUndefined()
  })
})

describe('a lease that is not renewed', () => {
  function suspendedFixture(): HolderFixture {
    const fixture = new HolderFixture()
    fixture.grant()
    fixture.owns('c', 'k')
    fixture.pass(2_250)
    expect([...fixture.suspended]).toEqual([])
    fixture.pass(250)
    expect([...fixture.suspended]).toEqual(['c'])
    return fixture
  }

  test('suspends connections until the next grant', () => {
    const fixture = suspendedFixture()
    fixture.pass(4_000)
    fixture.grant()
    expect([[...fixture.suspended], fixture.lost]).toEqual([[], []])
  })

  test('resumes connections after it has expired, if the node was not fenced', () => {
    const fixture = suspendedFixture()
    fixture.pass(25_000)
    expect([fixture.leases.holds(Buffer.from('k')), fixture.leases.answersPings]).toEqual([false, true])
    fixture.grant()
    expect([[...fixture.suspended], fixture.lost]).toEqual([[], []])
  })

  test('closes connections that have been suspended for 30 s, not counting a stall of this process', () => {
    const fixture = suspendedFixture()
    fixture.clock.nowMs += 60_000
    fixture.pass(29_000)
    expect(fixture.lost).toEqual([])
    fixture.pass(1_000)
    expect(fixture.lost).toEqual(['c'])
  })

  test('answers no pings while the node is cut off', () => {
    const fixture = suspendedFixture()
    fixture.isCutOff = true
    fixture.pass(3_000)
    expect(fixture.leases.answersPings).toBe(false)
  })

  test('keeps a connection in the child of a split suspended until the parent, which knows of any fence, grants too', () => {
    const fixture = suspendedFixture()
    fixture.gossipedRanges = [range('r', 2, undefined, 'h'), range('child', 2, 'h')]
    fixture.pass(500)
    fixture.requests.splice(
      0,
      Number.POSITIVE_INFINITY,
      ...fixture.requests.filter((request) => request.range === 'child'),
    )
    fixture.grant()
    expect([...fixture.suspended]).toEqual(['c'])
    fixture.pass(500)
    fixture.grant()
    expect([[...fixture.suspended], fixture.lost]).toEqual([[], []])
  })

  test('closes suspended connections if their range was split and merged again, which may have erased a fence', () => {
    const fixture = suspendedFixture()
    fixture.gossipedRanges = [range('r', 3)]
    fixture.pass(250)
    expect(fixture.lost).toEqual(['c'])
  })
})
