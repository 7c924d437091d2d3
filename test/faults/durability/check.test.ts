import { beforeAll, describe, expect, test } from 'vitest'
import { silentLogger } from '../../../src/base/logging.ts'
import { routeCoprocessor } from '../../../src/dist/index.ts'
import type { InboxId, TenantId } from '../../../src/domain/ids.ts'
import { decodeGroup, encodeGroup } from '../../../src/inbox/groups/store/group-record.ts'
import { groupInbox, inboxCoprocessor, inboxStart } from '../../../src/inbox/index.ts'
import { decodeQueueState, encodeQueueState, type QueueState } from '../../../src/inbox/queue/store/queue-record.ts'
import { decodeNumbers, encodeNumbers } from '../../../src/inbox/sessions/store/numbers-record.ts'
import {
  KIND_GROUP,
  KIND_NUMBERS,
  KIND_PARTS,
  KIND_QUEUE_STATE,
  KIND_SESSION,
  KIND_WILL,
  PART_ASSIGNED,
  PART_ENTRY,
  PART_FILTER,
  withKind,
} from '../../../src/inbox/store/schema.ts'
import { decodeWill, encodeWill } from '../../../src/inbox/wills/store/will-record.ts'
import { type Engine, FAMILIES, type Family } from '../../../src/kv/engine/engine.ts'
import { MemoryEngine } from '../../../src/kv/engine/memory/engine.ts'
import { decodeDescriptor, descriptorKey, encodeDescriptor } from '../../../src/kv/range/schema.ts'
import {
  decodeState,
  encodeLogEntry,
  encodeState,
  entryKey,
  stateKey,
} from '../../../src/kv/store/replica/raft-schema.ts'
import { Store } from '../../../src/kv/store/store.ts'
import { retainCoprocessor } from '../../../src/retain/index.ts'
import { topicKey } from '../../../src/retain/store/schema.ts'
import { World } from '../../simulation/simulator/world.ts'
import { damageOf } from './simulated-node.ts'
import { Simulation } from './simulation.ts'

const TENANT = 'default' as TenantId
const SLEEPER = inboxStart(TENANT, 'sleeper' as InboxId)
const GROUP = inboxStart(TENANT, groupInbox({ tenant: TENANT, group: 'g', filter: 'b', ordered: false }))

/** A mutable copy of all records of a store, which tests corrupt. */
class Records {
  readonly #families = new Map<Family, Map<string, Buffer>>()

  static of(engine: Engine): Records {
    const records = new Records()
    for (const family of FAMILIES) {
      const found = new Map<string, Buffer>()
      const cursor = engine.cursor(family, {})
      while (cursor.next()) found.set(name(cursor.key), Buffer.from(cursor.value))
      cursor.close()
      records.#families.set(family, found)
    }
    return records
  }

  clone(): Records {
    const copy = new Records()
    for (const [family, found] of this.#families) copy.#families.set(family, new Map(found))
    return copy
  }

  /** Returns the key that begins with `prefix` and satisfies `passes`. Throws if there is none. */
  find(family: Family, prefix: Uint8Array | string, passes: (key: string) => boolean = () => true): Buffer {
    const start = typeof prefix === 'string' ? prefix : name(prefix)
    const key = [...this.#families.get(family)!.keys()].find((each) => each.startsWith(start) && passes(each))
    if (key === undefined) throw new Error(`No key of ${family} begins with ${JSON.stringify(start)}`)
    return Buffer.from(key, 'latin1')
  }

  get(family: Family, key: Uint8Array): Buffer {
    return this.#families.get(family)!.get(name(key))!
  }

  put(family: Family, key: Uint8Array, value: Uint8Array): void {
    this.#families.get(family)!.set(name(key), Buffer.from(value))
  }

  delete(family: Family, key: Uint8Array): void {
    if (!this.#families.get(family)!.delete(name(key))) throw new Error('There is nothing to delete')
  }

  deleteAll(family: Family, prefix: string): void {
    const found = this.#families.get(family)!
    for (const key of [...found.keys()]) if (key.startsWith(prefix)) found.delete(key)
  }

  /** Flips bits in one byte of a value. A negative offset counts from the end. */
  flip(family: Family, key: Uint8Array, at: number, bits = 0xff): void {
    const value = Buffer.from(this.get(family, key))
    value[at < 0 ? value.length + at : at]! ^= bits
    this.put(family, key, value)
  }

  async engine(): Promise<MemoryEngine> {
    const engine = new MemoryEngine()
    await this.writeTo(engine)
    return engine
  }

  async writeTo(engine: Engine): Promise<void> {
    for (const [family, found] of this.#families) {
      const puts = [...found].map(([key, value]) => ({ type: 'put' as const, key: Buffer.from(key, 'latin1'), value }))
      await engine.write({ writes: puts.map((write) => ({ family, write })), sync: true })
    }
  }
}

function name(key: Uint8Array): string {
  return Buffer.from(key).toString('latin1')
}

/** Returns the key of a record that belongs to one incarnation of an inbox. */
function part(records: Records, start: Uint8Array, kind: number): Buffer {
  const prefix = withKind(start, KIND_PARTS)
  return records.find('inbox', prefix, (key) => key.charCodeAt(prefix.length + 8) === kind)
}

let healthy: Records

/** Prepares a stopped node that has every kind of record. */
beforeAll(async () => {
  const simulation = new Simulation(1)
  const { node } = simulation
  node.start()
  const sleeper = simulation.talker()
  const will = { topic: 'w', payload: 'will', qos: 1, properties: { willDelayInterval: 500 } } as const
  await sleeper.connect('sleeper', { will, properties: { sessionExpiryInterval: 1_000 } })
  await sleeper.subscribe('a/#', 2)
  await sleeper.subscribe('$share/g/b', 1)
  sleeper.drop()
  const publisher = simulation.talker()
  await publisher.connect('publisher')
  for (const payload of ['1', '2', '3']) await publisher.publish('a/x', payload)
  await publisher.publish('a/y', '4', { qos: 2 })
  await publisher.publish('b', '5')
  await publisher.publish('r/1', 'retained', { retain: true })
  await publisher.publish('r/2', 'retained', { retain: true, expirySeconds: 1_000 })
  await simulation.world.run(1_000)
  node.crash()
  healthy = Records.of(node.disk)
  giveLog(healthy, 'inbox-1')
})

/** Gives a range a Raft log with three entries, as if it were replicated. */
function giveLog(records: Records, range: string): void {
  const { index, term } = decodeState(records.get('raft', stateKey(range))).compacted
  for (let i = 1; i <= 3; i++) {
    const entry = { index: index + i, term, type: 'empty', data: EMPTY, change: null } as const
    records.put('raft', entryKey(range, entry.index), Buffer.from(encodeLogEntry(entry)))
  }
}

/** The n-th entry of the log. */
function logEntry(records: Records, n: number): Buffer {
  const { index } = decodeState(records.get('raft', stateKey('inbox-1'))).compacted
  return Buffer.from(entryKey('inbox-1', index + n))
}

const EMPTY = Buffer.alloc(0)
const index = (kind: number) => (records: Records) =>
  records.find('inbox', Buffer.of(0, 1), (key) => key.charCodeAt(10) === kind)
const expiry = index(0)
const delay = index(1)

const CASES: [string, (records: Records) => void, string | RegExp][] = [
  ['a lost descriptor', (db) => db.delete('meta', descriptorKey('inbox', 'inbox-1')), 'has records but no descriptor'],
  ['a range that starts too late', (db) => cut(db, { start: Buffer.from('m') }), 'No range holds the keys before'],
  ['a range that ends too soon', (db) => cut(db, { end: Buffer.from('m') }), 'No range holds the keys after'],
  [
    'two ranges on the same keys',
    (db) => {
      cut(db, {}, 'dist-9')
      db.put('meta', Buffer.from('dist\0dist-9\0a'), Buffer.of(0, 0, 0))
    },
    'Ranges "dist-1" and "dist-9" overlap',
  ],
  ['a lost applied state', (db) => db.delete('meta', Buffer.from('dist\0dist-1\0a')), 'no applied state'],
  ['a lost mark', (db) => db.delete('meta', db.find('meta', 'inbox\0inbox-1\0s')), 'cached for an unknown stream'],
  [
    'a mark that is too low',
    (db) => db.put('meta', db.find('meta', 'inbox\0inbox-1\0s'), Buffer.of(1, 1)),
    /Responses are cached up to command \d+, but the last applied command is 1$/,
  ],
  ['corrupt stored responses', (db) => db.flip('meta', db.find('meta', 'inbox\0inbox-1\0w'), 0), /^meta .*: /],
  ['a lost log entry', (db) => db.delete('raft', logEntry(db, 2)), /Entry \d+ follows entry \d+/],
  [
    'a log that begins too late',
    (db) => db.delete('raft', logEntry(db, 1)),
    /starts at entry \d+, but was compacted up to \d+/,
  ],
  ['a cut log entry', (db) => db.put('raft', logEntry(db, 1), Buffer.of(1)), /^raft .*corrupt/],
  ['a log without its state', (db) => db.delete('raft', Buffer.from('inbox-1\0s')), 'entries but no hard state'],
  [
    'a log without a range',
    (db) => db.put('raft', Buffer.from('inbox-7\0s'), Buffer.of(1, 1, 0, 1, 1, 1)),
    'which does not exist',
  ],
  ['a lost log', (db) => db.deleteAll('raft', 'dist-1\0'), 'Range "dist-1" has no log'],
  [
    'a log that ends before what was applied',
    (db) => {
      db.deleteAll('raft', 'dist-1\0e')
      db.put('raft', Buffer.from('dist-1\0s'), Buffer.of(1, 9, 0, 1, 1, 1))
    },
    'is past the last log index 1',
  ],
  [
    'a log with a future term',
    (db) => {
      const { hardState, compacted } = decodeState(db.get('raft', stateKey('dist-1')))
      const later = { ...compacted, term: hardState.term + 1 }
      db.put('raft', Buffer.from(stateKey('dist-1')), Buffer.from(encodeState({ hardState, compacted: later })))
    },
    'exceeds the replica',
  ],
  [
    'a group without voters',
    (db) => db.put('meta', Buffer.from('dist\0dist-1\0c'), Buffer.of(1, 0, 0, 0, 0, 0, 2)),
    'no voter',
  ],
  ['a record of an unknown service', (db) => db.put('meta', Buffer.from('dost\0d'), EMPTY), 'names no known service'],
  [
    'a lost route',
    (db) => db.delete('dist', db.find('dist', 'default\0a/#')),
    'The stored subscription is missing from the routing table',
  ],
  [
    'a lost route of a group',
    (db) => db.delete('dist', db.find('dist', 'default\0b')),
    'The stored shared subscription is missing from the routing table',
  ],
  [
    'a route of another incarnation',
    (db) => db.flip('dist', db.find('dist', 'default\0a/#'), 8, 8),
    'The routing table entry of this subscription',
  ],
  [
    'a route with other options',
    (db) => db.flip('dist', db.find('dist', 'default\0a/#'), -1, 4),
    'different subscription options',
  ],
  ['a route without a filter', (db) => db.put('dist', Buffer.from('default\0\0\x01n'), EMPTY), 'Cannot read a route'],
  [
    'a lost queue entry',
    (db) => db.delete('inbox', part(db, SLEEPER, PART_ENTRY)),
    'counts 4 messages, but 3 are stored',
  ],
  ['a queue entry of QoS 3', (db) => db.flip('inbox', part(db, SLEEPER, PART_ENTRY), 0, 2), 'has invalid flags 3'],
  ['a cut queue entry', (db) => db.put('inbox', part(db, SLEEPER, PART_ENTRY), Buffer.of(1)), 'a stored message'],
  ['an entry of an ended session', (db) => db.put('inbox', stray(db), Buffer.of(1)), 'Keys remain from incarnation'],
  [
    'a lost session',
    (db) => db.delete('inbox', withKind(SLEEPER, KIND_SESSION)),
    'A persistent session has only one of its two records',
  ],
  [
    'a lost queue state record',
    (db) => db.delete('inbox', withKind(SLEEPER, KIND_QUEUE_STATE)),
    'A persistent session has only one of its two records',
  ],
  [
    'a truncated queue state',
    (db) => db.put('inbox', withKind(SLEEPER, KIND_QUEUE_STATE), Buffer.of(1)),
    'Cannot read a stored record of a persistent session',
  ],
  [
    'a lost subscription',
    (db) => db.delete('inbox', part(db, SLEEPER, PART_FILTER)),
    'counts 2 filters, but 1 are stored',
  ],
  ['a lost will', (db) => db.flip('inbox', withKind(SLEEPER, KIND_WILL), 0), 'it has version'],
  [
    'a lost timer of a session',
    (db) => db.delete('inbox', expiry(db)),
    'The "expiry" timer of the session or shared subscription is missing from the timer index',
  ],
  [
    'a lost timer of a will',
    (db) => db.delete('inbox', delay(db)),
    'The "will" timer of the session or shared subscription is missing from the timer index',
  ],
  [
    'a timer with a value',
    (db) => db.put('inbox', expiry(db), Buffer.of(1)),
    'A session timer key has a value, but must be empty',
  ],
  [
    'an unregistered will in flight',
    (db) => db.put('inbox', firing(), will(db)),
    'pending wills do not match the deduplication numbers',
  ],
  [
    'corrupt publish numbers',
    (db) => db.flip('inbox', db.find('inbox', publisherKey(KIND_NUMBERS)), 0),
    'it has version',
  ],
  [
    'a lost group',
    (db) => db.delete('inbox', withKind(GROUP, KIND_GROUP)),
    'A shared subscription has only one of its two records',
  ],
  [
    'a tally of another session',
    (db) => retally(db, SLEEPER, (queueStateKey) => queueStateKey.incarnation++),
    'The session record and its queue state belong to different incarnations',
  ],
  [
    'a byte count that is too high',
    (db) => retally(db, SLEEPER, (queueStateKey) => queueStateKey.bytes++),
    /counts \d+ bytes, but \d+ are/,
  ],
  [
    'a publisher count that is too high',
    (db) => retally(db, SLEEPER, (queueStateKey) => queueStateKey.publishers++),
    'counts 2 publishers, but 1 are stored',
  ],
  [
    'a queue head that is too high',
    (db) => retally(db, SLEEPER, (queueStateKey) => queueStateKey.head++),
    'The message queue begins at sequence number 2, but holds message',
  ],
  [
    'a queue tail that is too low',
    (db) => retally(db, SLEEPER, (queueStateKey) => queueStateKey.tail--),
    'The message queue ends at sequence number 3, but holds message',
  ],
  [
    'a tally with an owner',
    (db) => retally(db, SLEEPER, (queueStateKey) => void (queueStateKey.attached = true)),
    'disagree on whether a client is connected',
  ],
  [
    'a delayed will of an attached session',
    (db) => {
      retally(db, SLEEPER, (queueStateKey) => void (queueStateKey.attached = true))
      db.flip('inbox', withKind(SLEEPER, KIND_SESSION), 1, 1)
    },
    'A will must have a due time if and only if its session is detached',
  ],
  [
    'a publish number from the future',
    (db) => {
      const key = publisherKey(KIND_NUMBERS)
      const numbers = decodeNumbers(db.get('inbox', key))
      const received = numbers.received.map((each) => ({ ...each, number: numbers.next }))
      db.put('inbox', key, encodeNumbers({ ...numbers, received }))
    },
    'A session uses a deduplication number that it has not assigned yet',
  ],
  [
    'a group with entries of an unknown member',
    (db) => db.put('inbox', assigned(db, 'nobody'), EMPTY),
    'but is not a member',
  ],
  [
    'a member with more entries than it counts',
    (db) => db.put('inbox', assigned(db, 'sleeper'), EMPTY),
    'counts 0 entries, but 1',
  ],
  [
    'a member with an entry that is not queued',
    (db) => {
      db.put('inbox', assigned(db, 'sleeper'), EMPTY)
      db.delete('inbox', part(db, GROUP, PART_ENTRY))
    },
    'is assigned a message that is not in the queue',
  ],
  [
    'a group with a wrong count of returned entries',
    (db) => {
      const key = withKind(GROUP, KIND_GROUP)
      db.put('inbox', key, encodeGroup({ ...decodeGroup(db.get('inbox', key)), returned: 1 }))
    },
    'The shared subscription counts 1 messages awaiting redelivery, but 0 are stored',
  ],
  [
    'an index among inboxes',
    (db) => db.put('inbox', Buffer.concat([SLEEPER, Buffer.of(0, 1)]), EMPTY),
    "does not begin with its range's start key",
  ],
  ['a corrupt index header', (db) => db.flip('inbox', Buffer.of(0, 0), 0), 'it has version'],
  ['a will on a wildcard', (db) => retopic(db, withKind(SLEEPER, KIND_WILL)), 'The topic of the will is not valid'],
  [
    'a will in flight to a wildcard',
    (db) => {
      db.put('inbox', firing(), will(db))
      retopic(db, firing())
    },
    'The topic of the will is not valid',
  ],
  [
    'a will in flight without a number',
    (db) => db.put('inbox', firing().subarray(0, -1), will(db)),
    'pending will is malformed',
  ],
  [
    'a will without a session',
    (db) => {
      db.delete('inbox', withKind(SLEEPER, KIND_SESSION))
      db.delete('inbox', withKind(SLEEPER, KIND_QUEUE_STATE))
    },
    'A will is stored without a session',
  ],
  [
    'a part that is cut',
    (db) => db.put('inbox', part(db, SLEEPER, PART_ENTRY).subarray(0, -8), EMPTY),
    'A storage key in the session store is truncated',
  ],
  [
    'a queue entry with a short sequence number',
    (db) => db.put('inbox', part(db, SLEEPER, PART_ENTRY).subarray(0, -1), Buffer.of(18)),
    'The key of a queue entry is malformed',
  ],
  ['an unknown part of an inbox', (db) => db.put('inbox', unknownPart(db), EMPTY), 'Unknown key part 9'],
  [
    'a session that is a group as well',
    (db) => db.put('inbox', withKind(SLEEPER, KIND_GROUP), db.get('inbox', withKind(GROUP, KIND_GROUP))),
    'A persistent session has a record that only a shared subscription may have',
  ],
  [
    'a group that is a session as well',
    (db) => db.put('inbox', withKind(GROUP, KIND_SESSION), db.get('inbox', withKind(SLEEPER, KIND_SESSION))),
    'queue has a record that only a session may have',
  ],
  [
    'a record without an inbox',
    (db) => db.put('inbox', Buffer.from('junk'), EMPTY),
    'The storage key names no session or shared subscription',
  ],
  ['an unknown record of an inbox', (db) => db.put('inbox', withKind(SLEEPER, 9), EMPTY), 'Unknown record kind 9'],
  [
    'a lost retained message',
    (db) => db.delete('retain', topicKey(TENANT, 'r/1')),
    'The retained message counters say 2 messages',
  ],
  [
    'a lost expiry of a retained message',
    (db) => db.delete('retain', timeIndex(db)),
    'The retained message is missing from the index of expiry times',
  ],
  ['a slot of an unknown kind', (db) => db.flip('retain', topicKey(TENANT, 'r/1'), 0), 'has an unknown type (254)'],
  [
    'a retained message on a wildcard',
    (db) => db.put('retain', topicKey(TENANT, 'r/+'), EMPTY),
    'a stored record is truncated',
  ],
  [
    'lost counters of a tenant',
    (db) => db.delete('retain', db.find('retain', Buffer.of(0, 1))),
    'counters say 0 messages',
  ],
  [
    'counters of a tenant without messages',
    (db) => db.put('retain', Buffer.from('\0\x01other\x01'), Buffer.of(1, 9)),
    'counters say 1 messages of 9 bytes, but 0 messages',
  ],
]

function cut(db: Records, bounds: object, id = 'dist-1'): void {
  const descriptor = decodeDescriptor(db.get('meta', descriptorKey('dist', 'dist-1')))
  db.put('meta', descriptorKey('dist', id), encodeDescriptor({ ...descriptor, ...bounds, id }))
}

function retally(db: Records, start: Uint8Array, change: (queueStateKey: QueueState) => void): void {
  const key = withKind(start, KIND_QUEUE_STATE)
  const queueStateKey = decodeQueueState(db.get('inbox', key))
  change(queueStateKey)
  db.put('inbox', key, encodeQueueState(queueStateKey))
}

/** Returns the key that assigns the first entry of the group's queue to a member. */
function assigned(db: Records, member: string): Buffer {
  const key = part(db, GROUP, PART_ENTRY)
  const prefix = Buffer.from(key.subarray(0, GROUP.length + 10))
  prefix[prefix.length - 1] = PART_ASSIGNED
  return Buffer.concat([prefix, Buffer.from(`${member}\0`), key.subarray(-8)])
}

function stray(db: Records): Buffer {
  const key = part(db, SLEEPER, PART_ENTRY)
  key[SLEEPER.length + 8]! ^= 1
  return key
}

function unknownPart(db: Records): Buffer {
  const key = part(db, SLEEPER, PART_ENTRY)
  key[SLEEPER.length + 9] = 9
  return key
}

/** Gives a will an invalid topic. */
function retopic(db: Records, key: Uint8Array): void {
  const stored = decodeWill(db.get('inbox', key))
  db.put('inbox', key, encodeWill({ ...stored, message: { ...stored.message, topic: '+' } }))
}

function firing(): Buffer {
  return Buffer.concat([SLEEPER, Buffer.of(6, 0, 0, 0, 0, 0, 0, 0, 9)])
}

function will(db: Records): Buffer {
  return db.get('inbox', withKind(SLEEPER, KIND_WILL))
}

function publisherKey(kind: number): Buffer {
  return withKind(inboxStart(TENANT, 'publisher' as InboxId), kind)
}

function timeIndex(db: Records): Buffer {
  return db.find('retain', Buffer.of(0, 2))
}

test('an intact store passes the check', async () => {
  expect(damageOf(await healthy.engine())).toEqual([])
})

test('a retained message that a SUBSCRIBE queued passes the check', async () => {
  const records = healthy.clone()
  const queuedBySubscribe = 0x20
  records.flip('inbox', part(records, SLEEPER, PART_ENTRY), 0, queuedBySubscribe)
  expect(damageOf(await records.engine())).toEqual([])
})

/** The services' coprocessors, run on a store without a node. */
const SERVICES = {
  dist: [routeCoprocessor, Buffer.from('default\0b')],
  inbox: [inboxCoprocessor, inboxStart(TENANT, 'publisher' as InboxId)],
  retain: [retainCoprocessor, topicKey(TENANT, 'r/1')],
} as const

test.each(Object.keys(SERVICES) as (keyof typeof SERVICES)[])('split ranges of %s pass the check', async (service) => {
  const world = new World({ seed: 1 })
  const machine = world.process('store')
  const engine = machine.disk('store')
  await world.resolve(healthy.writeTo(engine))
  const [coprocessor, key] = SERVICES[service]
  const store = new Store({
    engine,
    clock: machine.clock(),
    defer: machine.defer(),
    random: world.random,
    storeId: 'node',
    log: silentLogger,
  })
  const observer = { opened() {}, applied() {}, closed() {} }
  store.open(coprocessor as never, observer)
  await world.resolve(store.split(service, key))
  store.abandon()
  machine.crash({})
  // The new ranges rebuild their counters and indexes when they are next served, so their absence is not damage.
  const left = machine.disk('store')
  expect(damageOf(left)).toEqual([])
  const clock = world.process('next').clock()
  const next = new Store({
    engine: left,
    clock,
    defer: world.defer,
    random: world.random,
    storeId: 'node',
    log: silentLogger,
  })
  next.open(coprocessor as never, observer)
  await world.run(10_000)
  expect(damageOf(left)).toEqual([])
  expect(next.ranges().map(({ halted }) => halted)).toEqual([null, null])
  await world.resolve(next.close())
})

describe('damage is reported', () => {
  test.each(CASES)('%s', async (_name, damage, reason) => {
    const records = healthy.clone()
    damage(records)
    const found = damageOf(await records.engine())
    expect(found.join('\n')).toMatch(reason)
  })
})
