import { describe, expect, onTestFinished, test } from 'vitest'
import { seededRandom } from '../../../src/base/time/clock.ts'
import type { InboxId } from '../../../src/domain/ids.ts'
import type { ExportPosition, ExportResult } from '../../../src/inbox/backup/store/types.ts'
import { decodePack, encodePack, entriesAt, entriesIn, isPack } from '../../../src/inbox/queue/store/entry-pack.ts'
import { QUEUE_RECORD } from '../../../src/inbox/queue/store/queue-record.ts'
import { NO_LAG } from '../../../src/inbox/queue/store/types.ts'
import { reconcileInboxes } from '../../../src/inbox/reconcile/inbox.ts'
import { inboxCoprocessor } from '../../../src/inbox/store/coprocessor.ts'
import { readRecord } from '../../../src/inbox/store/records.ts'
import {
  ALL_TENANTS,
  groupInbox,
  inboxStart,
  isEntryKey,
  sequenceOf,
  startOf,
} from '../../../src/inbox/store/schema.ts'
import type { Command } from '../../../src/inbox/store/tables.ts'
import type { Write } from '../../../src/kv/engine/engine.ts'
import { copiedRows } from '../../../src/kv/engine/scan.ts'
import { engineReader } from '../../../src/kv/range/boundary.ts'
import { dryRun } from '../../../src/kv/range/reconcile.ts'
import { useThresholds } from '../../simulation/reference/thresholds.ts'
import { LIMITS, message, TENANT, World } from './harness.ts'
import { Lone } from './lone.ts'

const key = inboxStart(TENANT, 'c' as InboxId)
const limits = { ...LIMITS, messagesMax: 150 }
const options = { qos: 2, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
const node = { node: 'n1', nodeIncarnation: 1 }

const hex = (bytes: Uint8Array) => Buffer.from(bytes).toString('hex')
const isEntry = (row: Uint8Array) => isEntryKey(row, startOf(row) ?? row)
const entryRows = ({ reader }: Pick<Lone, 'reader'>) =>
  [...copiedRows(reader.cursor())].filter((row) => isEntry(row.key))

/** Applies the same batches with and without packs, and expects no difference but in the rows. */
class Twins {
  readonly plain = new Lone()
  readonly packed = new Lone()

  apply(...commands: Command[]): unknown[] {
    const responses = this.plain.apply(...commands)
    const packing = commands.map((each) => (each.type === 'insert' ? { ...each, mayPack: true as const } : each))
    expect(JSON.stringify(this.packed.apply(...packing))).toBe(JSON.stringify(responses))
    expect(effectsOf(this.packed)).toBe(effectsOf(this.plain))
    expect(contentOf(this.packed)).toBe(contentOf(this.plain))
    return responses
  }

  query(query: Parameters<Lone['query']>[0]): unknown {
    const result = this.plain.query(query)
    expect(JSON.stringify(this.packed.query(query), asHex)).toBe(JSON.stringify(result, asHex))
    return result
  }

  /** The violations that a check of the data directory finds. */
  violations(lone: Lone): string[] {
    const reasons: string[] = []
    dryRun(reconcileInboxes, { reader: lone.reader, range: {} }, { damage: (_, reason) => reasons.push(reason) })
    return reasons
  }
}

function asHex(this: Record<string, unknown>, name: string, value: unknown): unknown {
  return this[name] instanceof Uint8Array ? hex(this[name]) : value
}

function effectsOf({ effects }: Lone): string {
  return JSON.stringify(effects, asHex)
}

function contentOf({ reader }: Lone): string {
  return [...copiedRows(reader.cursor())]
    .flatMap((row) =>
      isEntry(row.key)
        ? entriesAt(row).map(({ sequence, value }) => `${hex(row.key.subarray(0, -8))} ${sequence} ${hex(value)}`)
        : `${hex(row.key)} ${hex(row.value)}`,
    )
    .join('\n')
}

function attach(cleanStart = false): Command {
  const client = { will: null, user: 'u', address: '', protocol: 5 } as const
  return { type: 'attach', key, connection: '1', ...node, cleanStart, expirySeconds: 6_000, ...client, limits }
}

function insert(to: Uint8Array, incarnation: number, payload: string, qos: 1 | 2 = 1, expirySeconds = -1): Command {
  const delivery = { qos, retain: false, standing: false, subscriptionIds: [], dedup: null }
  const sent = message(payload, { qos, expirySeconds, publisher: payload.at(-1)! })
  return { type: 'insert', key: to, incarnation, ...delivery, message: sent, countsDrops: true, limitsAtMs: 0 }
}

const incarnationOf = (response: unknown) => (response as { incarnation: number }).incarnation

describe.each(['session', 'group', 'ordered group'])('the queue of a %s', (kind) => {
  test.each([
    [1, 16],
    [2, 16],
    [3, 16],
    [4, 3],
  ])('behaves the same with packs as without: seed %i, spans of %i', (seed, spanEntries) => {
    onTestFinished(useThresholds({ spanEntries }))
    const random = seededRandom(seed)
    const below = (end: number) => Math.floor(random.float() * end)
    const twins = new Twins()
    const session = incarnationOf(twins.apply(attach())[0])
    const group = groupInbox({ tenant: TENANT, group: 'g', filter: 'f', ordered: kind === 'ordered group' })
    const to = kind === 'session' ? key : inboxStart(TENANT, group)
    const join = (member: string): Command => ({ type: 'join', key: to, member, incarnation: session, options, limits })
    const incarnation = kind === 'session' ? session : incarnationOf(twins.apply(join('a'), join('b'))[0])
    const queue = () => readRecord(twins.plain.reader, to, QUEUE_RECORD)!
    const someSequence = () => queue().head + below(queue().tail + 2 - queue().head)
    const run = () => {
      const first = someSequence()
      return Array.from({ length: below(50) }, (_, i) => first + i)
    }
    const member = () => ({ key: to, member: 'ab'[below(2)]!, connection: '1' })
    const fence = { key, incarnation, connection: '1' }
    let sent = 0
    let trims = 0
    const burst = () => {
      const expirySeconds = below(3) === 0 ? 1 + below(40) : -1
      return Array.from({ length: below(70) }, () => {
        const payload = `${below(100) === 0 ? 'x'.repeat(2_100) : ''}${sent++}`
        return insert(to, incarnation, payload, below(5) === 0 ? 2 : 1, expirySeconds)
      })
    }
    const ofSession: (() => Command)[] = [
      () => {
        const [first, last] = [queue().head, Math.min(queue().tail, queue().head + below(60))]
        const counts = { messages: 0, bytes: 0, floor: last + 1, window: last + below(40) }
        return { type: 'trim', ...fence, number: ++trims, ranges: [first, last], ...counts, lag: NO_LAG }
      },
      () => ({ type: 'received', ...fence, sequence: someSequence() }),
      () => ({ type: 'detach', ...fence, expirySeconds: null, discardWill: false, sentUpTo: queue().head + below(9) }),
      attach,
    ]
    const ofGroup: (() => Command)[] = [
      () => {
        const handover = kind === 'group' ? {} : { handover: { timeoutMs: 5_000, packetBytesMax: 0 } }
        return {
          type: 'member-open',
          ...member(),
          incarnation: session,
          attachment: 1,
          ...node,
          credit: 20,
          ...handover,
        }
      },
      () => {
        const demand = { credit: below(50), progress: 'steady', returned: below(4) === 0 ? run() : [] } as const
        return { type: 'member-trim', ...member(), sequences: run(), demand }
      },
      () => ({ type: 'member-bind', ...member(), sequence: someSequence(), packetId: 9, released: true }),
      () => ({ type: 'member-decline', ...member(), sequence: someSequence() }),
      () => ({ type: 'member-close', ...member() }),
    ]
    const ofAny: (() => Command)[] = [
      () => ({ type: 'drop-expired', key: to }),
      () => ({ type: 'discard', key: to, incarnation, sequence: below(4) === 0 ? null : someSequence() }),
      () => ({ type: 'discard', key: to, incarnation, sequence: null, extension: { purgeUpTo: someSequence() } }),
    ]
    const own = kind === 'session' ? ofSession : ofGroup
    const others = [...own, ...own, ...own, ...ofAny]
    let packs = 0
    for (let batch = 0; batch < 60; batch++) {
      twins.plain.nowMs = twins.packed.nowMs += 500
      const part = () => (below(3) === 0 ? burst() : [others[below(others.length)]!()])
      twins.apply(...Array.from({ length: 1 + below(4) }, part).flat())
      const from = someSequence()
      const page = { from, to: from + below(60), limit: 1 + below(40), bytesMax: 1_000 }
      twins.query({ type: 'entries', key: to, incarnation, ...page })
      packs += entryRows(twins.packed).filter(({ value }) => isPack(value)).length
      if (batch % 10 !== 0) continue
      const scope = { kind: kind === 'session' ? 'sessions' : 'shared', to: ALL_TENANTS.end } as const
      for (let at: ExportPosition | null = { from: ALL_TENANTS.start, inside: null }; at !== null;) {
        at = (twins.query({ type: 'export', ...scope, ...at }) as ExportResult).next
      }
      expect(twins.violations(twins.packed)).toEqual(twins.violations(twins.plain))
    }
    expect(packs).toBeGreaterThan(20)
  })
})

test('a batch packs the spans that it fills, and a trim unpacks only the one in which it ends', () => {
  const twins = new Twins()
  const incarnation = incarnationOf(twins.apply(attach())[0])
  const inserts = (length: number) => Array.from({ length }, () => insert(key, incarnation, 'm'))
  const rowSizes = () => entryRows(twins.packed).map((row) => entriesAt(row).length)
  twins.apply(...inserts(14))
  twins.apply(...inserts(51))
  expect(rowSizes()).toEqual([...new Array(16).fill(1), 16, 16, 16, 1])
  expect(twins.violations(twins.packed)).toEqual([])
  const counts = { messages: 46, bytes: 0, floor: 47, window: 65 }
  twins.apply({ type: 'trim', key, incarnation, connection: '1', number: 1, ranges: [1, 46], ...counts })
  expect(rowSizes()).toEqual([1, 1, 16, 1])
})

test('a batch that ends a session leaves none of the entries that it has appended or unpacked', () => {
  const twins = new Twins()
  const incarnation = incarnationOf(twins.apply(attach())[0])
  const inserts = (length: number) => Array.from({ length }, () => insert(key, incarnation, 'm'))
  twins.apply(...inserts(32))
  const clean = { ...attach(true), connection: '2' }
  twins.apply({ type: 'discard', key, incarnation, sequence: 3 }, ...inserts(20), clean)
  expect(entryRows(twins.packed)).toEqual([])
})

// A node of 0.8.0 may apply the same log entry.
test.each([
  { earlier: 'trim', left: [29, 30, 31, 32, 33] },
  { earlier: 'discard', left: [9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19] },
])('without packs, a step of a purge deletes the oldest entries also after a $earlier', ({ earlier, left }) => {
  const lone = new Lone()
  const incarnation = incarnationOf(lone.apply({ ...attach(), limits: { ...limits, bytesMax: 2 ** 30 } } as Command)[0])
  // Eight such entries use up a step.
  const large = insert(key, incarnation, `${'x'.repeat(2 ** 21)}1`)
  const fence = { key, incarnation, connection: '1', messages: 0, bytes: 0, window: 40 }
  lone.apply(...new Array<Command>(33).fill(large), { type: 'trim', ...fence, number: 1, ranges: [], floor: 1 })
  lone.apply(
    earlier === 'trim'
      ? { type: 'trim', ...fence, number: 2, ranges: [1, 20], floor: 21 }
      : { type: 'discard', key, incarnation, sequence: 20 },
    { type: 'discard', key, incarnation, sequence: null },
  )
  const stored = entryRows(lone).map((row) => sequenceOf(row.key))
  expect(stored.slice(0, left.length)).toEqual(left)
  expect(readRecord(lone.reader, key, QUEUE_RECORD)!.head).toBe(left[0])
})

test('a job is restored to the end of a pack, from which the same batch has deleted it', () => {
  const twins = new Twins()
  const to = inboxStart(TENANT, groupInbox({ tenant: TENANT, group: 'g', filter: 'f', ordered: false }))
  const incarnation = incarnationOf(
    twins.apply({ type: 'join', key: to, member: 'a', incarnation: 1, options, limits })[0],
  )
  twins.apply(...Array.from({ length: 16 }, () => insert(to, incarnation, 'm')))
  const { value } = entryRows(twins.plain).at(-1)!
  const part = { backup: 'b', replace: false, isFirst: true, isLast: true, session: null, subscriptions: [] }
  const entries = [{ sequence: 16, packetId: 0, member: '', value }]
  twins.apply(
    { type: 'discard', key: to, incarnation, sequence: 16 },
    { type: 'restore', key: to, ...part, entries, extension: { keepsPlaces: true, mayPack: true } },
  )
  expect(entryRows(twins.packed)).toHaveLength(16)
})

test('the prefetch of dead letters reaches them however far apart they are', () => {
  const page = { from: 1, to: 1_000_000, limit: 10, bytesMax: 1_000 }
  const scan = inboxCoprocessor.scanOf!({ type: 'entries', key, incarnation: 1, isDead: true, ...page })!
  expect(sequenceOf(scan.end)).toBeGreaterThan(page.to)
})

test('a backup continues in the middle of a pack', () => {
  const twins = new Twins()
  const incarnation = incarnationOf(twins.apply(attach())[0])
  twins.apply(...Array.from({ length: 48 }, () => insert(key, incarnation, 'm')))
  const inside = { incarnation, tail: 40, sentUpTo: 0, filter: null, sequence: 7 }
  const { parts } = twins.query({
    type: 'export',
    kind: 'sessions',
    from: key,
    to: ALL_TENANTS.end,
    inside,
  }) as ExportResult
  expect(parts[0]!.entries.map(([sequence]) => sequence)).toEqual(Array.from({ length: 34 }, (_, i) => 7 + i))
})

test('a pack that damage has brought back beside its unpacked rows is corrected', () => {
  const { packed } = new Twins()
  const incarnation = incarnationOf(packed.apply(attach())[0])
  packed.apply(...Array.from({ length: 16 }, () => ({ ...insert(key, incarnation, 'm', 2), mayPack: true as const })))
  const [pack] = entryRows(packed)
  packed.apply({ type: 'received', key, incarnation, connection: '1', sequence: 1 })
  const before = contentOf(packed)
  const write = (...writes: readonly Write[]) =>
    packed.engine.apply({ writes: writes.map((each) => ({ family: 'inbox', write: each })), sync: false })
  write({ type: 'delete', key: entryRows(packed)[5]!.key }, { type: 'put', ...pack! })
  const findings: [string, readonly Write[]][] = []
  const damage = (_: unknown, reason: string, writes: readonly Write[] = []) => findings.push([reason, writes])
  dryRun(reconcileInboxes, { reader: packed.reader, range: {} }, { damage })
  expect(findings.map(([reason]) => reason)).toEqual(['A queued message is stored both in a pack and on its own'])
  write(...findings[0]![1])
  expect(contentOf(packed)).toBe(before)
})

test('a damaged pack is reported', () => {
  const pack = encodePack(Array.from({ length: 16 }, () => Buffer.of(1, 2)))
  for (const length of [1, 20, pack.length - 1]) expect(() => decodePack(pack.subarray(0, length))).toThrow('length')
  expect(() => decodePack(Buffer.concat([pack, Buffer.of(0)]))).toThrow('wrong length')
  expect(() => entriesIn(17, pack)).toThrow('wrong key')
})

test.each([
  { queues: 7, isOpen: true, rows: 7 },
  { queues: 8, isOpen: true, rows: 8 * 16 },
  { queues: 1, isOpen: false, rows: 16 },
])('a burst for $queues queues takes $rows rows if the gate is open: $isOpen', async ({ queues, isOpen, rows }) => {
  const world = new World()
  if (!isOpen) world.openGates.delete('packed-queues')
  world.start()
  const owners = await Promise.all(Array.from({ length: queues }, (_, i) => world.owner(`c${i}`)))
  const targets = owners.map(({ inbox, incarnation }) => ({
    inbox,
    incarnation,
    qos: 1 as const,
    retain: false,
    subscriptionIds: [],
  }))
  await Promise.all(Array.from({ length: 16 }, () => world.insert('m', targets)))
  await world.advance(2_000)
  expect(entryRows({ reader: engineReader(world.engine, 'inbox') })).toHaveLength(rows)
})
