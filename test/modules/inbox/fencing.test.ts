import { describe, expect, test, vi } from 'vitest'
import type { InboxId } from '../../../src/domain/ids.ts'
import { type NodeCommand, readNodes } from '../../../src/inbox/fencing/store/fencing.ts'
import { inboxCoprocessor } from '../../../src/inbox/store/coprocessor.ts'
import type { Effect, NodeEffect } from '../../../src/inbox/store/effects.ts'
import { groupInbox, inboxStart } from '../../../src/inbox/store/schema.ts'
import type { Command, Response } from '../../../src/inbox/store/tables.ts'
import type { Bounds, Write } from '../../../src/kv/engine/engine.ts'
import { MemoryEngine } from '../../../src/kv/engine/memory/engine.ts'
import { BoundedReader, engineReader } from '../../../src/kv/range/boundary.ts'
import { LIMITS, START_MS, TENANT, text, will } from './harness.ts'

const key = (name: string) => inboxStart(TENANT, name as InboxId)
const options = { qos: 1, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const

/** Several ranges on one engine, with commands applied as a store would. */
class Ranges {
  readonly engine = new MemoryEngine()
  readonly effects: Effect[] = []
  index = 0
  nowMs = START_MS

  reader(bounds: Bounds) {
    return new BoundedReader(engineReader(this.engine, 'inbox'), bounds)
  }

  apply(bounds: Bounds, ...commands: Command[]): Response[] {
    const context = { nowMs: this.nowMs, index: ++this.index, boundary: bounds }
    const { writes, responses, effects } = inboxCoprocessor.mutate(commands, this.reader(bounds), context)
    this.land(writes)
    this.effects.push(...effects)
    return responses
  }

  /** Applies the commands that the leader proposes by itself, until none is left. */
  work(bounds: Bounds): number {
    for (let rounds = 0; ; rounds++) {
      const due = inboxCoprocessor.nextDueMs(this.reader(bounds), bounds)
      if (due === null || due > this.nowMs) return rounds
      this.apply(bounds, ...inboxCoprocessor.due(this.reader(bounds), this.nowMs, 1_000, bounds))
    }
  }

  merge(left: Bounds, right: Bounds): Bounds {
    const all = { start: left.start, end: right.end }
    this.land(inboxCoprocessor.merge!(this.reader(all), all, right))
    return all
  }

  nodes(bounds: Bounds): Record<string, { present: number; fenced: number }> {
    const known = readNodes(this.reader(bounds), bounds.start)
    return Object.fromEntries(known.map(({ node, record }) => [node, pick(record)]))
  }

  wills(): string[] {
    return this.effects.flatMap((effect) => (effect.type === 'will' && !effect.isAwaited ? [text(effect.message)] : []))
  }

  attached(bounds: Bounds, name: string): string | null {
    const head = inboxCoprocessor.query({ type: 'head', key: key(name) }, this.reader(bounds), {
      nowMs: this.nowMs,
      boundary: bounds,
    })
    return (head as { connection: string | null } | null)?.connection ?? null
  }

  private land(writes: readonly Write[]): void {
    this.engine.apply({ writes: writes.map((write) => ({ family: 'inbox', write })), sync: false })
  }
}

function pick({ present, fenced }: { present: number; fenced: number }) {
  return { present, fenced }
}

function attach(name: string, node: string, nodeIncarnation: number, fields: object = {}): Command {
  return {
    type: 'attach',
    key: key(name),
    connection: `${node}/${nodeIncarnation}/${name}`,
    node,
    nodeIncarnation,
    cleanStart: false,
    expirySeconds: 60,
    will: null,
    user: 'u',
    address: '',
    protocol: 5,
    limits: LIMITS,
    ...fields,
  } as Command
}

function about(type: NodeCommand['type'], node: string, incarnation: number, at = key('a')): Command {
  return { type, key: at, node, incarnation }
}

const ALL: Bounds = {}
const LEFT: Bounds = { end: key('m') }
const RIGHT: Bounds = { start: key('m') }

describe('a fence', () => {
  test('detaches all sessions of the incarnation once, in slices, and fires their wills once', () => {
    const ranges = new Ranges()
    const names = Array.from({ length: 600 }, (_, i) => `c${i}`)
    for (const name of names) ranges.apply(ALL, attach(name, 'n1', 3, { will: will(name) }))
    ranges.apply(ALL, attach('other', 'n2', 1, { will: will('other') }))
    ranges.work(ALL)
    expect(ranges.apply(ALL, about('fence', 'n1', 3), about('fence', 'n1', 3))).toEqual(['done', 'none'])
    expect(ranges.wills()).toEqual([])
    expect(ranges.work(ALL)).toBeGreaterThan(2)
    expect(ranges.wills().toSorted()).toEqual(names.toSorted())
    expect(names.filter((name) => ranges.attached(ALL, name) !== null)).toEqual([])
    expect(ranges.attached(ALL, 'other')).toBe('n2/1/other')
    const sessions = ranges.effects.reduce((sum, each) => sum + (each.type === 'node' ? each.sessions : 0), 0)
    expect(sessions).toBe(600)
    ranges.apply(ALL, about('fence', 'n1', 2))
    ranges.work(ALL)
    expect(ranges.wills()).toHaveLength(600)
  })

  test('covers earlier incarnations but not later ones', () => {
    const ranges = new Ranges()
    expect(ranges.apply(ALL, about('fence', 'n1', 5))).toEqual(['done'])
    const later = ranges.apply(ALL, attach('a', 'n1', 5), attach('a', 'n1', 4), attach('b', 'n1', 6))
    expect(later).toEqual(['fenced', 'fenced', expect.objectContaining({ type: 'attached' })])
    ranges.work(ALL)
    expect(ranges.attached(ALL, 'b')).toBe('n1/6/b')
    expect(ranges.nodes(ALL)).toEqual({ n1: { present: 6, fenced: 5 } })
  })

  test("reassigns the entries of the node's group members", () => {
    const ranges = new Ranges()
    const group = inboxStart(TENANT, groupInbox({ tenant: TENANT, group: 'g', filter: 'f', ordered: false }))
    const open = { type: 'member-open', key: group, incarnation: 1, attachment: 1, credit: 1 } as const
    for (const [member, node] of [
      ['a', 'n1'],
      ['b', 'n2'],
    ] as const) {
      ranges.apply(ALL, { type: 'join', key: group, member, incarnation: 1, options, limits: LIMITS })
      ranges.apply(ALL, { ...open, member, connection: member, node, nodeIncarnation: 1 })
    }
    ranges.apply(ALL, about('fence', 'n1', 1))
    ranges.work(ALL)
    const trim = (member: string): Command => ({
      type: 'member-trim',
      key: group,
      member,
      connection: member,
      sequences: [],
    })
    expect(ranges.apply(ALL, trim('a'), trim('b'))).toEqual(['conflict', 'done'])
    const late = { ...open, member: 'a', connection: 'late', node: 'n1', nodeIncarnation: 1 }
    expect(ranges.apply(ALL, late)).toEqual(['conflict'])
  })

  test('rejects the later attaches of its own batch', () => {
    const responses = new Ranges().apply(ALL, attach('a', 'n1', 1), about('fence', 'n1', 1), attach('b', 'n1', 1))
    expect(responses).toMatchObject([{ type: 'attached' }, 'done', 'fenced'])
  })

  test('also detaches a session that was attached in the same batch', () => {
    const ranges = new Ranges()
    ranges.apply(ALL, about('fence', 'n1', 1))
    ranges.apply(ALL, attach('z', 'n1', 2), about('fence', 'n1', 2), { type: 'sweep', key: key('a') })
    ranges.work(ALL)
    expect(ranges.attached(ALL, 'z')).toBe(null)
  })
})

describe('a session held by another node', () => {
  test('cannot be attached until that node detaches it', () => {
    const ranges = new Ranges()
    const [first] = ranges.apply(ALL, attach('a', 'n1', 1)) as { incarnation: number }[]
    ranges.effects.length = 0
    expect(ranges.apply(ALL, attach('a', 'n2', 1))).toEqual(['held'])
    // The current owner is notified of the competing attach.
    expect(ranges.effects).toContainEqual(expect.objectContaining({ type: 'attached', connection: 'n2/1/a' }))
    expect(ranges.attached(ALL, 'a')).toBe('n1/1/a')
    const { incarnation } = first!
    const fence = { key: key('a'), incarnation, connection: 'n1/1/a' }
    ranges.apply(ALL, { type: 'detach', ...fence, expirySeconds: null, discardWill: false, sentUpTo: 0 })
    expect(ranges.effects).toContainEqual(expect.objectContaining({ type: 'freed' }))
    expect(ranges.apply(ALL, attach('a', 'n2', 1))).toMatchObject([{ type: 'attached', sessionPresent: true }])
  })

  test('can be attached as soon as that node is fenced, even before the sweep', () => {
    const ranges = new Ranges()
    ranges.apply(ALL, attach('a', 'n1', 1, { will: will('w') }), about('fence', 'n1', 1))
    expect(ranges.apply(ALL, attach('a', 'n2', 1))).toMatchObject([{ type: 'attached', sessionPresent: true }])
    ranges.work(ALL)
    expect(ranges.attached(ALL, 'a')).toBe('n2/1/a')
    expect(ranges.wills()).toEqual(['w'])
  })

  test('is taken over by a later connection of the same node, and by its next incarnation', () => {
    const ranges = new Ranges()
    ranges.apply(ALL, attach('a', 'n1', 1))
    expect(ranges.apply(ALL, attach('a', 'n1', 1, { connection: 'later' }))).toMatchObject([{ type: 'attached' }])
    expect(ranges.apply(ALL, attach('a', 'n1', 2))).toMatchObject([{ type: 'attached', sessionPresent: true }])
    ranges.work(ALL)
    expect(ranges.attached(ALL, 'a')).toBe('n1/2/a')
  })
})

describe('a node', () => {
  test('that returns with a new incarnation fences its previous one', () => {
    const ranges = new Ranges()
    ranges.apply(ALL, attach('a', 'n1', 1, { will: will('w') }))
    expect(ranges.apply(ALL, about('enter', 'n1', 2))).toEqual(['done'])
    ranges.work(ALL)
    expect(ranges.wills()).toEqual(['w'])
    expect(ranges.nodes(ALL)).toEqual({ n1: { present: 2, fenced: 1 } })
    expect(ranges.apply(ALL, about('enter', 'n1', 1))).toEqual(['fenced'])
  })

  test('that exits is no longer present, and needs no sweep', () => {
    const ranges = new Ranges()
    ranges.apply(ALL, about('enter', 'n1', 1))
    ranges.work(ALL)
    ranges.effects.length = 0
    expect(ranges.apply(ALL, about('exit', 'n1', 1), about('exit', 'n1', 1))).toEqual(['done', 'none'])
    expect(ranges.effects.filter(isFence)).toEqual([])
    expect(ranges.work(ALL)).toBe(0)
    expect(ranges.nodes(ALL)).toEqual({ n1: { present: 0, fenced: 1 } })
  })

  test('has its route removal tracked only in the first range, until it is done', () => {
    const ranges = new Ranges()
    const owes = (bounds: Bounds) => readNodes(ranges.reader(bounds), bounds.start)[0]!.record.owesRoutes
    ranges.apply(LEFT, about('enter', 'n1', 1))
    ranges.apply(RIGHT, about('enter', 'n1', 1, key('m')), about('fence', 'n1', 1, key('m')))
    expect([owes(LEFT), owes(RIGHT)]).toEqual([true, false])
    ranges.apply(LEFT, about('fence', 'n1', 1))
    expect(ranges.apply(LEFT, about('routed', 'n1', 0), about('routed', 'n1', 1))).toEqual(['none', 'done'])
    expect(owes(LEFT)).toBe(false)
  })
})

describe('after a split', () => {
  test('the right half finds the nodes that hold its sessions', () => {
    const ranges = new Ranges()
    ranges.apply(ALL, attach('a', 'n1', 1), attach('x', 'n2', 7))
    ranges.work(ALL)
    expect(ranges.nodes(RIGHT)).toEqual({})
    ranges.work(RIGHT)
    expect(ranges.nodes(RIGHT)).toEqual({ n2: { present: 7, fenced: 0 } })
    const reported = ranges.effects.filter((each): each is NodeEffect => each.type === 'node').at(-1)
    expect(reported).toMatchObject({ node: 'n2', present: 7 })
  })

  test('a sweep in progress continues in both halves', () => {
    const ranges = new Ranges()
    ranges.apply(ALL, attach('a', 'n1', 1), attach('x', 'n1', 1))
    ranges.apply(ALL, about('fence', 'n1', 1))
    ranges.work(LEFT)
    ranges.apply(RIGHT, attach('y', 'n1', 2))
    ranges.work(RIGHT)
    expect([ranges.attached(LEFT, 'a'), ranges.attached(RIGHT, 'x')]).toEqual([null, null])
    expect(ranges.attached(RIGHT, 'y')).toBe('n1/2/y')
  })
})

describe('after a merge', () => {
  test('an incarnation that only the right range had fenced is admitted, but older ones are not', () => {
    const ranges = new Ranges()
    ranges.apply(LEFT, about('enter', 'n1', 4), about('enter', 'n2', 2), about('fence', 'n3', 1))
    ranges.apply(RIGHT, about('fence', 'n1', 4, key('m')), about('enter', 'n2', 1, key('m')))
    ranges.apply(RIGHT, about('fence', 'n3', 9, key('m')))
    ranges.work(LEFT)
    ranges.work(RIGHT)
    const all = ranges.merge(LEFT, RIGHT)
    expect(ranges.nodes(all)).toEqual({
      n1: { present: 4, fenced: 3 },
      n2: { present: 2, fenced: 1 },
      n3: { present: 0, fenced: 9 },
    })
  })

  test('the sessions of an older incarnation in the right range are swept', () => {
    const ranges = new Ranges()
    ranges.apply(RIGHT, attach('x', 'n1', 1, { will: will('w') }))
    ranges.apply(LEFT, about('enter', 'n1', 2))
    ranges.work(LEFT)
    ranges.work(RIGHT)
    const all = ranges.merge(LEFT, RIGHT)
    ranges.work(all)
    expect(ranges.attached(all, 'x')).toBe(null)
    expect(ranges.wills()).toEqual(['w'])
  })
})

function isFence(effect: Effect): boolean {
  return effect.type === 'node' && effect.isFence
}

test('the session lookup of a CONNECT is one read, small enough for the read cache', () => {
  const ranges = new Ranges()
  ranges.apply(ALL, attach('known', 'n1', 1))
  const reader = ranges.reader(ALL)
  const [get, getMany] = [vi.spyOn(reader, 'get'), vi.spyOn(reader, 'getMany')]
  const head = (name: string) =>
    inboxCoprocessor.query({ type: 'head', key: key(name), wills: true }, reader, { nowMs: START_MS, boundary: ALL })
  expect(head('unknown')).toBeNull()
  expect(get).not.toHaveBeenCalled()
  expect(getMany.mock.calls.map(([keys]) => keys.length)).toEqual([2])
  expect(head('known')).toMatchObject({ connection: 'n1/1/known' })
})
