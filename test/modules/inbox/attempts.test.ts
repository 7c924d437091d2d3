/** Attempts and dead letters in the coprocessor. */
import { describe, expect, test } from 'vitest'
import type { GroupSettings } from '../../../src/domain/group-settings.ts'
import type { ExportPosition, ExportResult } from '../../../src/inbox/backup/store/types.ts'
import type { DeadLettersCommand, MemberFailCommand } from '../../../src/inbox/dead-letters/store/types.ts'
import { declareCommand, rootOf } from '../../../src/inbox/groups/declared-queues.ts'
import type { FailureReason } from '../../../src/inbox/queue/store/failure-record.ts'
import { failureOf } from '../../../src/inbox/queue/store/queue-entry-codec.ts'
import { QUEUE_RECORD } from '../../../src/inbox/queue/store/queue-record.ts'
import { decodeCommands, encodeCommands } from '../../../src/inbox/store/codec.ts'
import { readRecord } from '../../../src/inbox/store/records.ts'
import { inboxEnd, transientConnection, transientMember } from '../../../src/inbox/store/schema.ts'
import type { Command, InboxQueryResult } from '../../../src/inbox/store/tables.ts'
import { dueCommands } from '../../../src/inbox/timers/store/timers.ts'
import { message, TENANT, text } from './harness.ts'
import { Lone } from './lone.ts'

const key = rootOf({ tenant: TENANT, group: 'g', filter: 't', ordered: false })
const SETTINGS: GroupSettings = {
  messagesMax: 100_000,
  bytesMax: 2 ** 30,
  dropPolicy: 'oldest',
  orderKey: 'none',
  window: 32,
  ackTimeoutSeconds: 0,
  attemptsMax: 2,
  requireAcks: false,
  deadLetterPause: true,
}

const memberOf = (id: string) => ({ key, member: transientMember(id), connection: transientConnection(id, id) })

class Group extends Lone {
  /** The assignments as `member:payload`. */
  readonly assigned: string[] = []

  constructor(settings: Partial<GroupSettings> = {}) {
    super()
    this.run(declareCommand(key, { ...SETTINGS, ...settings }, 1))
  }

  get queue() {
    return readRecord(this.reader, key, QUEUE_RECORD)!
  }

  run(...commands: Command[]) {
    this.nowMs += 10
    const responses = this.apply(...decodeCommands(encodeCommands(commands)))
    for (const each of this.effects) {
      if (each.type === 'assigned') this.assigned.push(`${each.member.slice(1)}:${text(each.entry.message)}`)
    }
    return responses.at(-1)
  }

  /** A payload's first letter is its publisher. */
  put(...payloads: string[]) {
    const { incarnation } = this.queue
    const fields = {
      key,
      incarnation,
      qos: 1,
      retain: false,
      standing: false,
      subscriptionIds: [],
      dedup: null,
    } as const
    return this.run(
      ...payloads.map(
        (each): Command => ({ type: 'insert', message: message(each, { publisher: each[0]! }), ...fields }),
      ),
    )
  }

  open(id: string): void {
    const fields = { incarnation: 0, attachment: 0, node: 'n', nodeIncarnation: 1, credit: 2_000 }
    this.run({ type: 'member-open', ...memberOf(id), ...fields, handover: { timeoutMs: 0, packetBytesMax: 0 } })
  }

  /** The member fails these entries and leaves. */
  fail(id: string, reason: FailureReason, sequences: number[], earlier = 0): void {
    this.run(failure(id, reason, sequences, earlier), { type: 'member-close', ...memberOf(id) })
  }

  edit(action: DeadLettersCommand['action'], from = 1, to = this.queue.tail) {
    return this.run({ type: 'dead-letters', key, incarnation: this.queue.incarnation, action, from, to })
  }

  failures(isDead = false) {
    const page = { key, incarnation: this.queue.incarnation, from: 1, to: 9_999, limit: 9_999, bytesMax: 2 ** 30 }
    const result = this.query({ type: 'entries', ...page, ...(isDead && { isDead }) })
    return (result as Extract<InboxQueryResult, { type: 'entries' }>).values.map(failureOf)
  }
}

function failure(id: string, reason: FailureReason, sequences: number[], earlier: number): MemberFailCommand {
  const deliveries = sequences.map((sequence) => ({
    sequence,
    earlier,
    ageMs: 1,
    wasIsolated: earlier > 0,
    hasStalled: false,
    isSingledOut: false,
  }))
  return { type: 'member-fail', ...memberOf(id), reason, deliveries }
}

function withRejected(payloads: string[], sequences: number[], settings: Partial<GroupSettings> = {}): Group {
  const group = new Group(settings)
  group.open('w')
  group.put(...payloads)
  group.fail('w', 'rejected', sequences)
  group.assigned.length = 0
  return group
}

/** The job `b1` has used up its attempts during a pause, and a member has connected since. */
function afterExhaustion(orderKey: GroupSettings['orderKey'], extension: { stepsAside?: true }): Group {
  const group = new Group({ orderKey, attemptsMax: 1 })
  group.run({ type: 'begin-pause', key, extension: { ageMs: 0 } })
  group.put('b1')
  for (const earlier of [0, 1]) {
    group.open('v')
    const command = { ...failure('v', 'ack-timeout', [1], earlier), extension: { checksPause: true, ...extension } }
    group.run(command, { type: 'member-close', ...memberOf('v') })
  }
  group.assigned.length = 0
  group.open('w')
  return group
}

describe('attempts', () => {
  test('count a repeated command once', () => {
    const group = new Group()
    group.put('a')
    for (const earlier of [0, 1, 1]) {
      group.open('w')
      group.run(failure('w', 'ack-timeout', [1], earlier))
    }
    expect(group.failures()).toMatchObject([{ deliveries: 2, attempts: 1 }])
  })

  test('make the next dead letter only with a delivery that was sent after the pause', () => {
    const group = new Group()
    const begin = (ageMs: number) => group.run({ type: 'begin-pause', key, extension: { ageMs } })
    expect(begin(0)).toBe('done')
    group.nowMs += 61_000
    expect([begin(2_000), begin(500)]).toEqual(['conflict', 'done'])
    group.nowMs += 5_000
    group.run({ type: 'end-pause', key })
    group.nowMs += 1_000
    expect([begin(2_000), begin(500)]).toEqual(['conflict', 'done'])
  })

  test.each([
    ['none', ['b2', 'c1'], ['b1']],
    ['publisher', ['c1'], ['b1', 'b2']],
  ] as const)('that are used up in a pause make a job step aside until a success: %s', (orderKey, meanwhile, later) => {
    const group = afterExhaustion(orderKey, { stepsAside: true })
    const take = () => group.assigned.splice(0).map((each) => each.slice(2))
    group.put('b2', 'c1')
    expect(take()).toEqual(meanwhile)
    group.run({ type: 'end-pause', key })
    expect(take()).toEqual(later)
    group.run({ ...failure('w', 'ack-timeout', [1], 2), extension: { checksPause: true, stepsAside: true } })
    expect(group.failures(true)).toMatchObject([{ attempts: 2 }])
  })

  test.each(['none', 'publisher'] as const)('are repeated in a pause once a member has been idle: %s', (orderKey) => {
    const group = afterExhaustion(orderKey, { stepsAside: true })
    for (const expected of [[], ['w:b1']]) {
      group.nowMs += 3_000
      for (const command of dueCommands(group.reader, group.nowMs, 10, {})) group.run(command)
      expect(group.assigned).toEqual(expected)
    }
  })

  test('leave the job first in line before the gate aside-jobs', () => {
    expect(afterExhaustion('none', {}).assigned).toEqual(['w:b1'])
  })

  test('have no limit with attemptsMax 0', () => {
    const group = new Group({ attemptsMax: 0 })
    group.put('a')
    for (let n = 0; n < 20; n++) {
      group.open(`w${n}`)
      group.fail(`w${n}`, 'connection-lost', [1], n)
    }
    expect(group.failures()).toMatchObject([{ attempts: 19, client: 'w19' }])
  })

  test.each([
    ['none', ['a2', 'b1'], ['a1'], 60_000],
    ['publisher', ['b1'], ['a1', 'a2'], 3_000],
  ] as const)('wait for a new connection, while other jobs continue: %s', (orderKey, meanwhile, later, waitMs) => {
    const group = new Group({ orderKey })
    const take = () => group.assigned.splice(0).map((each) => each.slice(2))
    for (const id of 'xyz') group.open(id)
    group.put('a1')
    for (const earlier of [0, 1]) group.fail(group.assigned.pop()![0]!, 'connection-lost', [1], earlier)
    group.put('a2', 'b1')
    expect(take()).toEqual(meanwhile)
    expect(group.failures()[0]).toMatchObject({ deliveries: 2, attempts: 0 })
    group.nowMs += waitMs
    for (let round = 0; round < 2; round++) {
      group.run(...dueCommands(group.reader, group.nowMs, 10, {}))
    }
    expect(take()).toEqual(later)
  })
})

describe.each(['oldest', 'newest', 'refuse'] as const)(
  'dead letters with their own limits and the policy %s',
  (dropPolicy) => {
    function withFullDeadLetters(): Group {
      const settings = { ...SETTINGS, messagesMax: 4, dropPolicy }
      const group = withRejected([...'abcd'], [1, 2], settings)
      group.open('w')
      group.fail('w', 'rejected', [3, 4])
      group.run({ ...declareCommand(key, settings, 1), extension: {} })
      return group
    }

    test.runIf(dropPolicy === 'refuse')('are never dropped, and take the space of jobs beyond their limit', () => {
      const group = withFullDeadLetters()
      expect(group.put(...'efgh')).toBe('ok')
      group.open('w')
      group.fail('w', 'rejected', [5, 6])
      expect(group.queue).toMatchObject({ messages: 2, deadLetters: 6, dropped: 0 })
      expect(group.put('i')).toBe('full')
    })

    test.runIf(dropPolicy !== 'refuse')('leave the whole queue to new jobs, and drop their oldest at the limit', () => {
      const group = withFullDeadLetters()
      expect(group.put(...'efgh')).toBe('ok')
      expect(group.queue).toMatchObject({ messages: 4, deadLetters: 4, dropped: 0 })
      group.open('w')
      group.fail('w', 'rejected', [5, 6])
      expect(group.queue).toMatchObject({ messages: 2, deadLetters: 4, dropped: 2 })
      expect(group.edit('delete', 3, 6)).toMatchObject({ messages: 4 })
    })

    test('are retried only as far as the queue has space', () => {
      const group = withFullDeadLetters()
      group.put(...'efg')
      expect(group.edit('return')).toMatchObject({ messages: 1, next: null, isFull: true })
      expect(group.queue).toMatchObject({ messages: 4, deadLetters: 3, dropped: 0 })
    })
  },
)

describe('dead letters', () => {
  test.each([
    ['refuse', 'full'],
    ['newest', 'dropped'],
    ['oldest', 'ok'],
  ] as const)(
    'count against the limits before the gate job-rules, and the policy %s never drops them',
    (dropPolicy, response) => {
      const group = withRejected([...'abcd'], [1, 2], { messagesMax: 4, dropPolicy })
      expect(group.put('e')).toBe(response)
      expect(group.queue).toMatchObject({ messages: 2, deadLetters: 2 })
    },
  )

  test('can fill a group that has no member, which then reports its drops', () => {
    const group = withRejected([...'abcd'], [1, 2], { messagesMax: 4 })
    group.open('w')
    group.fail('w', 'rejected', [3, 4])
    expect(group.put('e')).toBe('dropped')
    expect(group.effects).toContainEqual(expect.objectContaining({ type: 'dropped', count: 1 }))
  })

  test('outlast a purge, and are retried with new attempts', () => {
    const group = withRejected([...'abc'], [2])
    group.run({ type: 'discard', key, incarnation: group.queue.incarnation, sequence: null })
    group.put('d')
    group.edit('return')
    group.open('w')
    expect(group.assigned).toEqual(['w:b', 'w:d'])
    expect(group.failures()).toEqual([undefined, undefined])
  })

  test('are appended in their order, in bounded steps', () => {
    const sequences = Array.from({ length: 1_100 }, (_, i) => i + 1)
    const group = withRejected(sequences.map(String), sequences)
    group.open('w')
    expect(group.edit('append', 1, 1_100)).toMatchObject({ messages: 1_024, next: 1_025 })
    expect(group.edit('append', 1_025, 1_100)).toMatchObject({ messages: 76, next: null })
    expect(group.assigned).toEqual(sequences.map((each) => `w:${each}`))
  })

  test('are exported once among the queued messages, and restored at their places', () => {
    const payloads = [...'abcdef'].map((each) => each.repeat(400_000))
    const group = withRejected(payloads, [1, 3, 4, 6])
    group.open('w')
    group.fail('w', 'connection-lost', [2])
    const copy = new Group()
    for (let at: ExportPosition | null = { from: key, inside: null }; at !== null;) {
      const { parts, next } = group.query({ type: 'export', kind: 'shared', to: inboxEnd(key), ...at }) as ExportResult
      const entries = parts[0]!.entries.map(([sequence, packetId, member, value]) => ({
        sequence,
        packetId,
        member,
        value,
      }))
      const part = { backup: 'b', replace: false, isFirst: true, isLast: false, session: null, subscriptions: [] }
      copy.run({ type: 'restore', key, entries, ...part })
      group.edit('return', 4, 4)
      at = next
    }
    expect(copy.queue).toMatchObject({ messages: 3, deadLetters: 3 })
    expect(copy.failures(true)).toEqual(group.failures(true))
    copy.edit('return')
    copy.open('w')
    expect(copy.assigned.map((each) => each[2]).join('')).toBe('abcdef')
  })
})
