import { describe, expect, test } from 'vitest'
import { silentLogger } from '../../src/base/logging.ts'
import type { InboxRanges } from '../../src/inbox/feed/types.ts'
import { InboxLeaseHolder } from '../../src/inbox/leases/lease-holder.ts'
import { coveringRanges, rangeOf } from '../../src/inbox/leases/range-cover.ts'
import type { Command, Response } from '../../src/inbox/store/command.ts'
import type { LeaseRequest, LeaseResponse, MatchMessage } from '../../src/kv/lease/index.ts'
import type { RangeDescriptor } from '../../src/kv/range/coprocessor.ts'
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
class Front {
  readonly clock = new Clocks()
  readonly requests: { range: string; request: LeaseRequest }[] = []
  readonly commands: Command[] = []
  readonly lost: string[] = []
  readonly suspended = new Set<string>()
  readonly renewed: number[] = []
  landscape = [range('r', 1)]
  lonely = false
  enterAnswer: Response = 'done'
  finishRenewal = () => {}
  readonly leases: InboxLeaseHolder
  #receive!: (from: string, range: string, message: MatchMessage) => void
  #incarnation = 4

  constructor() {
    this.leases = new InboxLeaseHolder({
      node: 'n1',
      clock: this.clock,
      log: silentLogger,
      here: () => [],
      incarnations: { next: () => ++this.#incarnation },
      slept: () => {},
      requestLocally: () => {},
      ports: {
        landscape: () => this.landscape,
        lonely: () => this.lonely,
        fastTakeover: () => true,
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
    const ranges: Pick<InboxRanges, 'mutateWith' | 'mutate'> = {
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
  test('registers its incarnation, and closes its connections before its lease ends', () => {
    const front = new Front()
    front.grant()
    expect(front.commands).toMatchObject([{ type: 'enter', node: 'n1', incarnation: 5 }])
    front.owns('c', 'x')
    front.pass(8_500)
    expect(front.lost).toEqual([])
    front.pass(500)
    expect(front.lost).toEqual(['c'])
    expect(front.leases.holds(Buffer.from('x'))).toBe(false)
    expect(front.leases.closed).toBe(1)
  })

  test('that was paused closes its connections at the first lease check, not at its next tick', () => {
    const front = new Front()
    front.grant()
    front.owns('c', 'x')
    front.clock.nowMs += 8_700
    front.leases.check(front.clock.monotonic())
    expect(front.lost).toEqual([])
    front.clock.nowMs += 200
    front.leases.check(front.clock.monotonic())
    expect(front.lost).toEqual(['c'])
  })

  test('closes its connections after a machine suspend, which the monotonic clock does not show', () => {
    const front = new Front()
    front.grant()
    front.owns('c', 'x')
    front.clock.nowMs += 20_000
    front.clock.jumpedMs += 20_000
    front.clock.sleptMs += 20_000
    front.leases.tick()
    expect(front.lost).toEqual(['c'])
  })

  test.each([5_000, -5_000, 86_400_000])('keeps its connections when the wall clock steps by %i ms', (stepMs) => {
    const front = new Front()
    front.grant()
    front.owns('c', 'x')
    front.clock.nowMs += stepMs
    front.clock.jumpedMs += stepMs
    front.leases.tick()
    expect(front.lost).toEqual([])
    expect(front.leases.held).toBe(1)
  })

  test('makes attaches wait for a lease, and rejects them if none is granted', async () => {
    const front = new Front()
    const first = code(front.leases.ready(Buffer.from('x'), 4_000))
    front.grant()
    expect(await first).toBe('ready')
    front.pass(10_000)
    const second = code(front.leases.ready(Buffer.from('x'), 4_000))
    front.pass(4_000)
    expect(await second).toBe('UNAVAILABLE')
  })

  test('that is fenced closes everything, takes a new incarnation, and attaches nothing until its routes are restored', async () => {
    const front = new Front()
    front.grant()
    front.owns('c', 'x')
    front.pass(1_000)
    front.answer({ type: 'refused', reason: 'fenced' })
    expect(front.lost).toEqual(['c'])
    expect(front.leases.incarnation).toBe(6)
    expect(front.renewed).toEqual([6])
    front.pass(250)
    front.grant()
    expect(front.commands.at(-1)).toMatchObject({ type: 'enter', incarnation: 6 })
    const attach = code(front.leases.ready(Buffer.from('x'), 4_000))
    front.finishRenewal()
    expect(await attach).toBe('ready')
  })

  test('whose incarnation is already fenced takes the next one, until one is accepted', () => {
    const front = new Front()
    front.enterAnswer = 'fenced'
    front.grant()
    front.pass(250)
    front.grant()
    front.enterAnswer = 'done'
    front.pass(250)
    front.grant()
    expect(front.leases.incarnation).toBe(7)
  })

  test('that is standalone keeps its lease whatever the clock does', () => {
    const front = new Front()
    front.lonely = true
    front.leases.tick()
    front.grant()
    front.owns('c', 'x')
    front.clock.nowMs += 100_000
    front.leases.check(front.clock.monotonic())
    front.leases.tick()
    expect(front.leases.holds(Buffer.from('x'))).toBe(true)
    expect(front.lost).toEqual([])
  })

  test("uses the parent's lease for both halves of a split, and requests a lease for each", () => {
    const front = new Front()
    front.grant()
    front.owns('left', 'a')
    front.owns('right', 'z')
    // With only one half known, the owner of the other keys is unknown.
    front.landscape = [range('r', 2, undefined, 'm')]
    front.pass(1_000)
    expect(front.leases.holds(Buffer.from('z'))).toBe(true)
    front.landscape = [range('r', 2, undefined, 'm'), range('s', 2, 'm')]
    front.requests.length = 0
    front.pass(1_000)
    expect(front.leases.holds(Buffer.from('z'))).toBe(true)
    expect(new Set(front.requests.map(({ range: of, request }) => `${of}@${request.version}`))).toEqual(
      new Set(['r@2', 's@2']),
    )
    front.requests.length = 0
    front.pass(1_000)
    const rest = front.requests.splice(0).filter(({ range: of }) => of === 'r')
    front.requests.push(...rest)
    front.grant()
    front.requests.length = 0
    front.pass(6_500)
    expect(front.lost).toEqual(['right'])
  })

  test('that stops sends exit to the ranges that it entered', async () => {
    const front = new Front()
    front.grant()
    await front.leases.leave()
    expect(front.commands.at(-1)).toMatchObject({ type: 'exit', node: 'n1', incarnation: 5 })
  })

  test('that stops with a session attached, or possibly attached, sends no exit and is left to be fenced', async () => {
    for (const keep of [(front: Front) => front.owns('a', 'k'), ({ leases }: Front) => void leases.owners.changing++]) {
      const front = new Front()
      front.grant()
      keep(front)
      await front.leases.leave()
      expect(front.commands.filter(({ type }) => type === 'exit')).toEqual([])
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
    const found = ['', 'fz', 'g', 'oz', 'p', 'z'].map((key) => rangeOf(all, Buffer.from(key))!.id)
    expect(found).toEqual(['a', 'a', 'b', 'b', 'c', 'c'])
    expect(rangeOf([], Buffer.from('x'))).toBe(null)
  })
})

describe('a lease that is not renewed', () => {
  function suspendedFront(): Front {
    const front = new Front()
    front.grant()
    front.owns('c', 'k')
    front.pass(2_250)
    expect([...front.suspended]).toEqual([])
    front.pass(250)
    expect([...front.suspended]).toEqual(['c'])
    return front
  }

  test('suspends connections until the next grant', () => {
    const front = suspendedFront()
    front.pass(4_000)
    front.grant()
    expect([[...front.suspended], front.lost]).toEqual([[], []])
  })

  test('keeps a connection in the child of a split suspended until the parent, which knows of any fence, grants too', () => {
    const front = suspendedFront()
    front.landscape = [range('r', 2, undefined, 'h'), range('child', 2, 'h')]
    front.pass(500)
    front.requests.splice(0, Number.POSITIVE_INFINITY, ...front.requests.filter((request) => request.range === 'child'))
    front.grant()
    expect([...front.suspended]).toEqual(['c'])
    front.pass(500)
    front.grant()
    expect([[...front.suspended], front.lost]).toEqual([[], []])
  })

  test('closes suspended connections if their range was split and merged again, which may have erased a fence', () => {
    const front = suspendedFront()
    front.landscape = [range('r', 3)]
    front.pass(250)
    expect(front.lost).toEqual(['c'])
  })
})
