import { describe, expect, test } from 'vitest'
import { assert } from '../../../src/base/assert.ts'
import { type Random, seededRandom } from '../../../src/base/time/clock.ts'
import { rendezvous } from '../../../src/inbox/groups/store/rendezvous.ts'
import { inboxCoprocessor } from '../../../src/inbox/store/coprocessor.ts'
import { after, timersStart } from '../../../src/inbox/store/schema.ts'
import { seeds } from '../../simulation/simulator/seeds.ts'
import { Lone } from './lone.ts'
import { OrderedGroup } from './ordered-group.ts'

const TIMEOUT_MS = 60_000
const NAMES = ['a', 'b', 'c', 'd', 'e']
const KEYS = Array.from({ length: 12 }, (_, i) => `k${i}`)
/** The keys that each member owns while both are connected. */
const [[A, A2], [B, B2]] = ['a', 'b'].map((name) =>
  KEYS.filter((key) => rendezvous(key, [{ inbox: 'a' }, { inbox: 'b' }]).inbox === name),
) as [[string, string], [string, string]]

describe('random histories', () => {
  function step(group: OrderedGroup, random: Random, hasSizes: boolean): void {
    const oneOf = <Item>(items: readonly Item[]): Item => items[random.below(items.length)]!
    const name = oneOf(NAMES)
    const dice = random.below(100)
    const held = group.heldBy(name)
    const unbound = held.filter((sequence) => !group.jobs.get(sequence)!.isBound)
    if (dice < 40) group.publish(oneOf(KEYS), oneOf([1, 1, 1, 1, 200, 400]))
    else if (dice < 47) group.connect(name, 1 + random.below(6), hasSizes ? oneOf([0, 100, 300]) : 0)
    else if (dice < 49) group.advance(20_000)
    else if (!group.online.has(name)) return
    else if (dice < 54) group.disconnect(name, oneOf(['member-close', 'member-timeout', 'leave', 'fence']))
    else if (dice < 56) group.renew(name)
    else if (dice < 62)
      group.trim(name, [], { progress: 'stalled', returned: unbound.filter(() => random.below(3) === 0) })
    else if (dice < 74 && held.length > 0) group.bind(name, unbound[0] ?? held[0]!, random.below(2) === 0)
    else
      group.trim(
        name,
        held.filter(() => random.below(2) === 0),
      )
  }

  /** A job waits only for its owner's credit, or for another member that has its key. */
  function checkProgress(group: OrderedGroup): void {
    if (group.online.size === 0) return
    const jobs = [...group.jobs.values()]
    for (const key of new Set(jobs.flatMap((job) => (job.holder === null ? job.key : [])))) {
      const { inbox, credit } = rendezvous(key, [...group.online.values()])
      const isHeld = jobs.some(({ holder, key: other, isOverdue }) => {
        return (
          other === key &&
          holder !== null &&
          holder !== inbox &&
          (!isOverdue || group.record.handover!.holds.length > 0)
        )
      })
      assert(isHeld || group.heldBy(inbox).length >= credit, `${key} waits although ${inbox} could take it`)
    }
  }

  function run(seed: number, timeoutMs: number | null): OrderedGroup {
    const random = seededRandom(seed)
    const limits = [{}, { messagesMax: 36 }, { messagesMax: 36, dropPolicy: 'newest' }] as const
    const group = new OrderedGroup(timeoutMs, limits[seed % 3])
    const hasSizes = seed % 4 === 0
    for (let i = 0; i < 400; i++) {
      step(group, random, hasSizes)
      if (!hasSizes && timeoutMs !== null) checkProgress(group)
    }
    for (const name of NAMES) if (!group.online.has(name)) group.connect(name, 3)
    while (group.jobs.size > group.heldBy(null).length) for (const name of NAMES) group.trim(name, group.heldBy(name))
    return group
  }

  test.each(seeds(120, 8))('keep each key with one member and in order, and finish every job, seed=%i', (seed) => {
    const group = run(seed, seed % 2 === 0 ? 0 : 86_400_000)
    expect(group.heldBy(null)).toEqual([])
    expect(group.record).toMatchObject({ returned: 0, handover: { holds: [], dueMs: 0 } })

    // The result does not depend on how the commands are batched.
    const batched = new Lone()
    for (const { log } = group; log.length > 0;) {
      batched.nowMs = log[0]!.nowMs
      const { length } = log.slice(0, 16).filter(({ nowMs }) => nowMs === batched.nowMs)
      batched.apply(...log.splice(0, length).map(({ command }) => command))
    }
    expect(batched.state).toEqual(group.lone.state)
  })

  test('break the rule without the feature gate', () => {
    expect(() => run(3, null)).toThrow(/overtook|while \w had/)
  })
})

/** Member `a` has the first jobs of these keys, up to its credit. */
function busyGroup(keys: string[], credit: number, group = new OrderedGroup(TIMEOUT_MS)): OrderedGroup {
  group.connect('a', credit)
  group.trim('a', [])
  for (const key of keys) group.publish(key)
  return group
}

describe('a key that a new member gains', () => {
  test('waits for all its jobs, however silent the old member is, and other keys do not', () => {
    const group = busyGroup([B, B, A, B, B2], 3)
    expect(group.record.handover!.holds).toEqual([])
    group.connect('b', 9)
    group.trim('a', [2, 3])
    group.trim('a', [], { progress: 'stalled' })
    group.advance(TIMEOUT_MS - 1)
    expect(group.heldBy('b')).toEqual([5])
    group.trim('a', [1])
    expect(group.heldBy('b')).toEqual([4, 5])
  })

  test('waits for as long as the old member works through earlier jobs', () => {
    const group = busyGroup([A, A, A, B, B], 4)
    group.connect('b', 9)
    for (const sequence of [1, 2, 3, 4]) {
      group.advance(TIMEOUT_MS - 1)
      expect(group.heldBy('b')).toEqual([])
      group.trim('a', [sequence])
    }
    expect(group.heldBy('b')).toEqual([5])
  })

  test('moves after the timeout if an acknowledgement is omitted, and that job goes first', () => {
    const group = busyGroup([B], 2)
    group.connect('b', 9)
    for (const key of [B, A]) group.publish(key)
    group.advance(TIMEOUT_MS - 1)
    group.trim('a', [3])
    group.expectTimeout([1])
    group.advance(1)
    expect(group.heldBy('b')).toEqual([1, 2])
  })

  test('continues on the old member if the new one leaves', () => {
    const group = busyGroup([B], 2)
    group.connect('b', 9)
    group.publish(B)
    group.disconnect('b')
    expect(group.heldBy('a')).toEqual([1, 2])
  })

  test('waits if the gate opens during the handover', () => {
    const group = busyGroup([B, A, B, B2], 2, new OrderedGroup(null))
    group.connect('b', 9)
    expect(group.record.handover).toBeUndefined()
    group.timeoutMs = TIMEOUT_MS
    group.renew('a')
    expect(group.heldBy('b')).toEqual([4])
    group.disconnect('a')
    expect(group.heldBy('b')).toEqual([1, 2, 3, 4])
  })

  test.each([
    ['oldest', [4, 5, 6, 7]],
    ['newest', [2, 3, 4, 5]],
  ] as const)('loses its %s jobs to other keys in a full queue', (dropPolicy, kept) => {
    const group = busyGroup([B], 1, new OrderedGroup(TIMEOUT_MS, { messagesMax: 7, dropPolicy }))
    group.connect('b', 9)
    for (const key of [B, B, B, B, B, B, B2, B2]) group.publish(key)
    expect([group.heldBy('b'), group.heldBy(null)]).toEqual([[8, 9], kept])
  })
})

describe.each([
  ['PUBREC', false],
  ['PUBCOMP', true],
])('an offline member that owes a %s', (_, released) => {
  function interrupted(how: 'member-close' | 'member-timeout' | 'fence'): OrderedGroup {
    const group = busyGroup([A, A, A2], 9)
    group.connect('b', 9)
    group.bind('a', 1, released)
    group.disconnect('a', how)
    return group
  }

  test('holds that key until it returns', () => {
    const group = interrupted('member-close')
    group.connect('a', 9)
    expect([group.heldBy('a'), group.heldBy('b')]).toEqual([[1, 2], [3]])
  })

  test('holds it until the timeout, also if the timer index is rebuilt', () => {
    const group = interrupted('fence')
    const { lone } = group
    const write = { type: 'deleteRange', start: Buffer.of(0), end: after(timersStart(undefined)) } as const
    lone.engine.apply({ writes: [{ family: 'inbox', write }], sync: false })
    lone.apply(...inboxCoprocessor.due!(lone.reader, lone.nowMs, 1, {}))
    group.advance(TIMEOUT_MS - 1)
    group.expectTimeout([1])
    group.advance(1)
    expect(group.heldBy('b')).toEqual([2, 3])
  })

  test('holds nothing if it was closed for its silence', () => {
    expect(interrupted('member-timeout').heldBy('b')).toEqual([2, 3])
  })
})

test('a key follows a large job to a member that accepts it, and returns later', () => {
  const group = new OrderedGroup(TIMEOUT_MS)
  group.connect('a', 9, 100)
  group.connect('b', 9)
  for (const bytes of [1, 200, 1]) group.publish(A, bytes)
  expect(group.heldBy(null)).toEqual([2, 3])
  group.trim('a', [1])
  expect(group.heldBy('b')).toEqual([2, 3])
  group.advance(30_000)
  group.trim('b', [2, 3])
  group.publish(A)
  expect(group.heldBy('a')).toEqual([4])
})

describe('a new partition', () => {
  test.each(['connected', 'offline'])('waits for an older QoS 2 job of a member that is %s', (state) => {
    const group = busyGroup([A], 9)
    group.connect('b', 9)
    group.bind('a', 1, false)
    expect(group.divide()).toBe(true)
    if (state === 'offline') group.disconnect('a')
    group.advance(TIMEOUT_MS - 1)
    expect(group.isChildReadable()).toBe(false)
    group.advance(1)
    expect(group.isChildReadable()).toBe(true)
  })

  test('waits until the jobs of a silent member have returned and are finished', () => {
    const group = busyGroup([A], 9)
    group.connect('b', 9)
    group.divide()
    group.trim('a', [], { progress: 'stalled' })
    group.advance(TIMEOUT_MS)
    expect(group.isChildReadable()).toBe(false)
    group.disconnect('a', 'member-timeout')
    expect(group.isChildReadable()).toBe(false)
    group.trim('b', [1])
    expect(group.isChildReadable()).toBe(true)
  })

  test('is not created in a group without a timeout', () => {
    expect(busyGroup([A], 9, new OrderedGroup(0)).divide()).toBe(false)
  })

  test('is not created while an acknowledgement is long overdue', { tags: 'long' }, () => {
    const group = busyGroup([A], 9)
    for (let sequence = 2; sequence < 4_200; sequence++) {
      group.publish(A)
      group.trim('a', [sequence])
    }
    expect(group.divide()).toBe(false)
    group.trim('a', [1])
    expect(group.divide()).toBe(true)
  })
})
