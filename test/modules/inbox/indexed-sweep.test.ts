import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { silentLogger } from '../../../src/base/logging.ts'
import { systemClock } from '../../../src/base/time/clock.ts'
import type { InboxId } from '../../../src/domain/ids.ts'
import { withIndexedSweep } from '../../../src/inbox/fencing/indexed-sweep.ts'
import { readNodes } from '../../../src/inbox/fencing/store/fencing.ts'
import type { Holder } from '../../../src/inbox/fencing/store/holders.ts'
import { InboxObserver } from '../../../src/inbox/observer.ts'
import { inboxCoprocessor } from '../../../src/inbox/store/coprocessor.ts'
import { groupInbox, inboxStart, nameOf } from '../../../src/inbox/store/schema.ts'
import type { Command } from '../../../src/inbox/store/tables.ts'
import { InboxTxn } from '../../../src/inbox/store/transaction.ts'
import { within } from '../../../src/kv/engine/bytes.ts'
import type { Bounds, Write } from '../../../src/kv/engine/engine.ts'
import { MemoryEngine } from '../../../src/kv/engine/memory/engine.ts'
import { BoundedReader, engineReader } from '../../../src/kv/range/boundary.ts'
import type { RangeDescriptor, Reader } from '../../../src/kv/range/coprocessor.ts'
import { LIMITS, START_MS, TENANT, text, will } from './harness.ts'

const key = (name: string) => inboxStart(TENANT, name as InboxId)
const GROUP = inboxStart(TENANT, groupInbox({ tenant: TENANT, group: 'g', filter: 'f', ordered: false }))
const OPTIONS = { qos: 1, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
const MIDDLE = key('m')

function describeRange(id: string, bounds: Bounds): RangeDescriptor {
  return { id, service: 'inbox', epoch: { version: 0, confVersion: 0 }, replicas: [], ...bounds }
}

/** One or two ranges with their observer. The test decides when the observer and its scans make progress. */
class Store {
  ranges = [describeRange('left', {})]
  /** While false, the leader proposes the commands of 0.2.0 and earlier. */
  isIndexed = true
  readonly wills: string[] = []
  readonly proposed = new Set<Command['type']>()
  /** The number of point reads and cursor moves so far. */
  reads = 0
  readonly #engine = new MemoryEngine()
  readonly #reports: (() => void)[] = []
  readonly #scans: (() => void)[] = []
  readonly observer = new InboxObserver(silentLogger, (step) => void this.#scans.push(step), systemClock)
  readonly #indexed = withIndexedSweep(inboxCoprocessor, this.observer)

  get #leader() {
    return this.isIndexed ? this.#indexed : inboxCoprocessor
  }

  constructor() {
    this.observer.opened(this.ranges[0]!, this.reader({}))
  }

  reader(bounds: Bounds): Reader {
    const below = new BoundedReader(engineReader(this.#engine, 'inbox'), bounds)
    const cursor = (part?: Bounds) => {
      const opened = below.cursor(part)
      const next = opened.next.bind(opened)
      return Object.assign(opened, { next: () => this.#counted(next()) })
    }
    return { get: (each) => this.#counted(below.get(each)), cursor }
  }

  rangeOf(at: Uint8Array): RangeDescriptor {
    return this.ranges.find((range) => within(at, range))!
  }

  /** Applies commands as one entry. The observer receives its effects only at the next `report`. */
  apply(commands: readonly Command[], range = this.rangeOf(commands[0]!.key)): void {
    const reader = this.reader(range)
    const entry = { nowMs: START_MS, index: 1 }
    const { writes, effects } = inboxCoprocessor.mutate(commands, reader, { ...entry, boundary: range })
    this.#write(writes)
    for (const effect of effects) if (effect.type === 'will') this.wills.push(text(effect.message))
    this.#reports.push(() => this.observer.applied(range, { ...entry, writes, effects, leader: false, reader }))
  }

  report(): void {
    for (const report of this.#reports.splice(0)) report()
  }

  scan(): void {
    while (this.#scans.length > 0) this.#scans.shift()!()
  }

  /** Returns a function that applies what the leader proposes now, unless the range has split or merged meanwhile. */
  propose(range: RangeDescriptor): (() => void) | null {
    const commands = this.#leader.due(this.reader(range), START_MS, 1_000, range)
    for (const { type } of commands) this.proposed.add(type)
    if (commands.length === 0) return null
    return () => {
      if (this.ranges.includes(range)) this.apply(commands, range)
    }
  }

  /** Lets each leader propose, at most `roundsMax` times. Returns the number of entries. */
  work(roundsMax = 100): number {
    let entries = 0
    for (const range of this.ranges) {
      for (let left = roundsMax; left > 0; left--, entries++) {
        this.report()
        const apply = this.propose(range)
        if (apply === null) break
        apply()
      }
    }
    this.report()
    return entries
  }

  splitOrMerge(): void {
    const right = this.ranges[1]
    if (right === undefined) {
      const [parent, child] = [describeRange('left', { end: MIDDLE }), describeRange('right', { start: MIDDLE })]
      this.ranges = [parent, child]
      this.report()
      this.observer.split(parent, child, this.reader(child))
      return
    }
    const all = describeRange('left', {})
    this.ranges = [all]
    this.#write(inboxCoprocessor.merge!(this.reader(all), all, right))
    this.#reports.push(() => this.observer.merged(all, right, this.reader(all)))
  }

  /** Closes and opens a replica, as a restart or a snapshot does. */
  reopen(range = this.ranges[0]!): void {
    this.report()
    this.observer.closed(range)
    this.observer.opened(range, this.reader(range))
  }

  storedHolders(at: Uint8Array): readonly Holder[] {
    const boundary = this.rangeOf(at)
    return new InboxTxn(this.reader(boundary), { nowMs: START_MS, index: 1, boundary }).inbox(at).holders()
  }

  #counted<Value>(value: Value): Value {
    this.reads++
    return value
  }

  #write(writes: readonly Write[]): void {
    this.#engine.apply({ writes: writes.map((write) => ({ family: 'inbox', write })), sync: false })
  }
}

function attach(name: string, node: string, nodeIncarnation: number, fields: object = {}): Command {
  const client = { cleanStart: false, expirySeconds: 60, user: 'u', address: '', protocol: 5, limits: LIMITS } as const
  const owner = { connection: `${node}/${nodeIncarnation}`, node, nodeIncarnation }
  return { type: 'attach', key: key(name), will: will(name), ...client, ...owner, ...fields }
}

function detach(name: string, node: string, nodeIncarnation: number): Command {
  const owner = { key: key(name), incarnation: 0, connection: `${node}/${nodeIncarnation}` }
  return { type: 'detach', ...owner, expirySeconds: null, discardWill: true, sentUpTo: 0 }
}

function fence(node: string, incarnation: number, at = key('a')): Command {
  return { type: 'fence', key: at, node, incarnation }
}

/** Returns a store with `count` offline sessions, whose names sort between `m` and `z`. */
function withOffline(count: number): Store {
  const store = new Store()
  const names = Array.from({ length: count }, (_, i) => `offline-${i}`)
  store.apply(names.flatMap((name) => [attach(name, 'n1', 1), detach(name, 'n1', 1)]))
  store.work()
  return store
}

test('the wills of a fenced node take the same entries and reads, however many sessions are offline', () => {
  const [few, many] = [10, 2_000].map((offline) => {
    const store = withOffline(offline)
    expect(store.observer.holders.size).toBe(0)
    store.apply([attach('a', 'n1', 1), attach('z', 'n1', 1), attach('other', 'n2', 1), fence('n1', 1)])
    store.reads = 0
    const entries = store.work()
    expect(store.wills).toEqual(['a', 'z'])
    return { entries, reads: store.reads }
  })
  expect(many).toEqual(few)
  expect(many!.entries).toBe(2)
})

test('many sessions are detached in slices, and each is counted once', () => {
  const store = withOffline(1)
  let counted = 0
  store.observer.nodeChanged = (_, { sessions }) => (counted += sessions)
  const names = Array.from({ length: 600 }, (_, i) => `c${i}`)
  store.apply([...names.map((name) => attach(name, 'n1', 1)), fence('n1', 1)])
  store.report()
  const apply = store.propose(store.ranges[0]!)!
  apply()
  apply()
  expect(store.wills).toHaveLength(256)
  store.work()
  expect(store.wills).toEqual(names)
  expect(counted).toBe(600)
})

test('the scanning sweep of earlier releases still finds the sessions of a fenced node', () => {
  const store = withOffline(300)
  store.isIndexed = false
  store.proposed.clear()
  store.apply([attach('z', 'n1', 1)])
  store.splitOrMerge()
  store.apply([fence('n1', 1, MIDDLE)])
  store.work()
  expect(store.wills).toEqual(['z'])
  expect([...store.proposed].sort()).toEqual(['index', 'sweep'])
})

test('a sweep does not end before the observer has seen the attaches that preceded the fence', () => {
  const store = withOffline(1)
  store.apply([attach('a', 'n1', 1), fence('n1', 1)])
  store.propose(store.ranges[0]!)!()
  store.work()
  expect(store.wills).toEqual(['a'])
})

test('a replica that has just opened detaches what it has found, and ends the sweep only after its scan', () => {
  const store = withOffline(300)
  store.apply([attach('a', 'n1', 1), attach('z', 'n1', 1), fence('n1', 1)])
  store.reopen()
  store.work()
  expect(store.wills).toEqual(['a'])
  store.scan()
  store.work()
  expect(store.wills).toEqual(['a', 'z'])
  expect(store.propose(store.ranges[0]!)).toBeNull()
})

test('the right half of a split records a dead node and publishes its wills before any scan reaches them', () => {
  const store = withOffline(2_000)
  store.apply([attach('z', 'n1', 1)])
  store.splitOrMerge()
  store.work(1)
  const right = store.ranges[1]!
  expect(readNodes(store.reader(right), MIDDLE)).toMatchObject([{ node: 'n1', record: { present: 1 } }])
  store.apply([fence('n1', 1, MIDDLE)])
  store.work(1)
  expect(store.wills).toEqual(['z'])
})

test('after any history, the index lists every holder, and no fenced node holds an inbox', async () => {
  const NAMES = ['a', 'b', 'y', 'z']
  const STEPS = ['attach', 'attach', 'clean', 'detach', 'remove', 'open', 'close', 'leave', 'fence', 'restart'] as const
  const STORE_STEPS = [
    'propose',
    'propose',
    'commit',
    'commit',
    'report',
    'scan',
    'split',
    'reopen',
    'release',
  ] as const
  const step = fc.tuple(
    fc.constantFrom(...STEPS, ...STORE_STEPS),
    fc.constantFrom(...NAMES),
    fc.constantFrom('n1', 'n2'),
  )
  const property = fc.property(fc.array(step, { minLength: 20, maxLength: 60 }), (steps) => {
    // There are more offline sessions than a scan reads in its first step.
    const store = withOffline(70)
    const incarnations = { n1: 1, n2: 1 }
    const proposals: (() => void)[] = []
    for (const [kind, name, node] of steps) {
      const nodeIncarnation = incarnations[node]
      const member = { key: GROUP, member: name, connection: `${node}/${nodeIncarnation}` }
      const run: Record<typeof kind, () => unknown> = {
        attach: () => store.apply([attach(name, node, nodeIncarnation)]),
        clean: () => store.apply([attach(name, node, nodeIncarnation, { cleanStart: true, expirySeconds: 0 })]),
        detach: () => store.apply([detach(name, node, nodeIncarnation)]),
        remove: () => store.apply([{ type: 'remove', key: key(name), incarnation: null }]),
        open: () =>
          store.apply([
            { type: 'join', key: GROUP, member: name, incarnation: 1, options: OPTIONS, limits: LIMITS },
            { type: 'member-open', ...member, incarnation: 1, attachment: 1, credit: 1, node, nodeIncarnation },
          ]),
        close: () => store.apply([{ type: 'member-close', ...member }]),
        leave: () => store.apply([{ type: 'leave', key: GROUP, member: name, incarnation: null }]),
        fence: () => store.apply([fence(node, nodeIncarnation, key(name))]),
        restart: () => incarnations[node]++,
        propose: () => proposals.push(store.propose(store.rangeOf(key(name))) ?? (() => {})),
        commit: () => proposals.shift()?.(),
        report: () => store.report(),
        scan: () => store.scan(),
        split: () => store.splitOrMerge(),
        reopen: () => store.reopen(store.rangeOf(key(name))),
        release: () => (store.isIndexed = !store.isIndexed),
      }
      run[kind]()
    }
    store.isIndexed = true
    store.scan()
    expect(store.work()).toBeLessThan(100)
    for (const at of [GROUP, ...NAMES.map(key)]) {
      const range = store.rangeOf(at)
      const records = readNodes(store.reader(range), range.start)
      for (const { node, nodeIncarnation } of store.storedHolders(at)) {
        expect(records.find((each) => each.node === node)!.record.present).toBe(nodeIncarnation)
        const listed = store.observer.holders.of(node).find((each) => each.nodeIncarnation === nodeIncarnation)
        expect(listed?.names).toContain(nameOf(at))
      }
    }
    for (const range of store.ranges) for (const node of ['n1', 'n2']) store.apply([fence(node, 100)], range)
    store.work()
    expect(store.observer.holders.size).toBe(0)
  })
  await fc.assert(property, { numRuns: 150 })
})
