/** Scripts of inputs and the effects that they cause, without a driver. */
import { describe, expect, test } from 'vitest'
import type { InboxId } from '../../../../src/domain/ids.ts'
import type { FeedEntry, SessionHandle } from '../../../../src/inbox/contract.ts'
import { Consumer } from '../../../../src/inbox/feed/core/consumer.ts'
import type { Proposal } from '../../../../src/inbox/feed/core/effects.ts'
import { GroupMachine } from '../../../../src/inbox/feed/core/group-machine.ts'
import type { FeedEnvironment } from '../../../../src/inbox/feed/core/machine.ts'
import { SessionMachine } from '../../../../src/inbox/feed/core/session-machine.ts'
import type { OpenedResponse } from '../../../../src/inbox/groups/store/types.ts'
import { decodeEntry, encodeEntry } from '../../../../src/inbox/queue/store/queue-entry-codec.ts'
import { groupInbox, inboxStart } from '../../../../src/inbox/store/schema.ts'
import type { Response } from '../../../../src/inbox/store/tables.ts'
import { ReadBudget } from '../../../../src/kv/flow/read-budget.ts'
import { message, START_MS, TENANT } from '../harness.ts'

const owner: SessionHandle = { tenant: TENANT, inbox: 'c' as InboxId, incarnation: 1, connection: '1' }
const options = { credit: 20, bytesMax: 1_000_000, isClient: true }
const environment: FeedEnvironment = {
  node: 'n1',
  budget: new ReadBudget(),
  nodeIncarnation: () => 1,
  isOpen: () => true,
  isMember: () => false,
}
const TIMEOUT = new Error('timeout')

const stored = (qos: 1 | 2 = 1) =>
  encodeEntry(message('m'), { qos, retain: false, standing: false, subscriptionIds: [] })
const entry = (sequence: number, qos: 1 | 2 = 1): FeedEntry => decodeEntry(sequence, 0, false, stored(qos))

function scripted<Machine extends GroupMachine | SessionMachine>(machine: Machine) {
  const pending: Proposal[] = []
  /** Runs the machine, and describes its effects since the last call, except for timers. */
  const run = (): string[] => {
    machine.send(0, START_MS)
    machine.replenish(0)
    machine.assertInvariants()
    const lines: string[] = []
    for (let effect = machine.outbox.shift(); effect !== undefined; effect = machine.outbox.shift()) {
      if (effect.type === 'propose') {
        pending.push(effect)
        lines.push(effect.command.type)
      } else if (effect.type === 'deliver') lines.push(`deliver ${effect.entries.map(({ sequence }) => sequence)}`)
      else if (!effect.type.endsWith('-timer') && effect.type !== 'run') lines.push(effect.type)
    }
    return lines
  }
  /** Completes the oldest proposal. */
  const complete = (result: Response | Error): Proposal => {
    const proposal = pending.shift()!
    const outcome = result instanceof Error ? { error: result, response: null } : { error: null, response: result }
    machine.completed(proposal, { tookMs: 1, ...outcome }, 0)
    return proposal
  }
  return { machine, run, complete }
}

describe('a session', () => {
  const position = {
    type: 'feed',
    head: 1,
    tail: 3,
    window: 64,
    sentUpTo: 0,
    messagesMax: 1_000,
    queueQos0: false,
  } as const
  const page = (...sequences: number[]) =>
    ({ type: 'entries', sequences, values: sequences.map(() => stored()), examined: 3 }) as const
  const session = () => scripted(new SessionMachine(environment, 'name', owner, options))

  test('waits for its attach, reads its backlog, and repeats a failed trim unchanged', () => {
    const { machine, run, complete } = session()
    machine.resync(true)
    machine.replicaLags(false)
    expect([run(), machine.state]).toEqual([['read-position'], 'awaiting-attach'])
    machine.tick(0)
    expect([run(), machine.state]).toEqual([['read-position'], 'opening'])
    machine.positionRead(position)
    expect([run(), machine.state]).toEqual([['read-page'], 'open'])
    expect(machine.beginPage(0)).toMatchObject({ from: 1, to: 3 })
    machine.pageRead(page(1, 2, 3))
    expect(run()).toEqual(['deliver 1,2,3'])
    machine.acknowledge(2, 0, false)
    machine.tick(0)
    expect(run()).toEqual(['trim'])
    complete(TIMEOUT)
    machine.acknowledge(1, 0, false)
    machine.tick(0)
    expect(run()).toEqual(['trim'])
    expect(complete('conflict').command).toMatchObject({ number: 1, ranges: [2, 2], floor: 1 })
    expect([run(), machine.state]).toEqual([['closed', 'lost'], 'closed'])
  })

  test('ignores repeated entries in a page, and all updates after it has closed', () => {
    const { machine, run } = session()
    machine.positionRead(position)
    machine.pageRead(page(1, 2, 2, 1, 3))
    expect(run()).toEqual(['deliver 1,2,3'])
    machine.close(0)
    machine.positionRead(position)
    machine.replicaLags(false)
    machine.pageRead(page(4))
    machine.grown({ entry: entry(4), bytes: 9 }, 1, 0)
    machine.lost('removed')
    expect(run()).toEqual(['closed'])
  })
})

describe('a member', () => {
  function member(owed: FeedEntry[], fields: Partial<OpenedResponse> = {}) {
    const key = inboxStart(TENANT, groupInbox({ tenant: TENANT, group: 'g', filter: 'f', ordered: false }))
    const consumer = new Consumer(options)
    const script = scripted(
      new GroupMachine({ environment, key, owner, options, consumer, bindsPacketIds: true, parent: null, cut: 0 }),
    )
    const list = (entries: FeedEntry[]): void => {
      const response: OpenedResponse = { type: 'opened', owed: entries, ...fields }
      script.complete(response)
      expect(script.run()).toEqual(['opened'])
      script.machine.listed(response, 0)
    }
    script.machine.resync(0)
    expect(script.run()).toEqual(['member-open'])
    list(owed)
    return { list, ...script }
  }

  test('holds entries behind a QoS 2 entry until its packet id is committed', () => {
    const { machine, run, complete } = member([entry(1), entry(2, 2), entry(3)])
    expect(run()).toEqual(['take-packet-ids', 'deliver 1'])
    machine.bind(40_000)
    expect(run()).toEqual(['member-bind'])
    machine.retry(complete(TIMEOUT), 0)
    expect(run()).toEqual(['retry', 'member-bind'])
    expect(complete('done').command).toMatchObject({ sequence: 2, packetId: 40_000 })
    expect(run()).toEqual(['deliver 2,3'])
  })

  describe.each([
    ['succeeds', 'done'],
    ['is refused', 'none'],
    ['fails', TIMEOUT],
  ] as const)('during a bind that %s,', (_name, result) => {
    function binding() {
      const script = member([entry(1), entry(2, 2)])
      script.run()
      script.machine.bind(40_000)
      script.run()
      return script
    }

    test.each([
      ['frees the packet id once its group lists no such entry', [], ['free-packet-ids', 'opened']],
      ['keeps a packet id that is still stored', [decodeEntry(2, 40_000, true, stored(2))], ['opened', 'deliver 2']],
    ])('falls silent, and %s', (_case, owed, effects) => {
      const { machine, run, complete } = binding()
      machine.rejoin(0)
      machine.fallSilent()
      machine.recordActivity(0)
      expect(run()).toEqual(['member-open', 'member-bind', 'member-timeout', 'member-open'])
      complete(result)
      complete({ type: 'opened', owed: [] })
      complete(TIMEOUT)
      complete('done')
      expect([run(), machine.state]).toEqual([[], 'opening'])
      complete({ type: 'opened', owed })
      expect(run()).toEqual(effects)
    })

    test('leaves, and frees the packet id once', () => {
      const { machine, run, complete } = binding()
      machine.close(0)
      complete(result)
      expect(run()).toEqual(['member-bind', 'free-packet-ids', 'closed', 'departing', 'member-close'])
    })
  })

  test('stays silent despite a late response, and rejoins when its client acknowledges', () => {
    const { machine, run, complete } = member([entry(1)])
    expect(run()).toEqual(['deliver 1'])
    machine.rejoin(0)
    machine.fallSilent()
    expect(run()).toEqual(['member-open', 'member-timeout'])
    complete({ type: 'opened', owed: [entry(2)] })
    expect([run(), machine.state]).toEqual([[], 'silent'])
    machine.acknowledge(1, 0, false)
    expect([run(), machine.state]).toEqual([['member-open'], 'opening'])
  })

  test('repeats a PUBREC that its group refuses while the member is rejoining', () => {
    const { machine, run, complete } = member([])
    machine.fallSilent()
    machine.received(1, 40_000, 0)
    expect(run()).toEqual(['member-timeout', 'member-open', 'member-bind'])
    for (const result of ['done', TIMEOUT, 'conflict'] as const) complete(result)
    expect(run()).toEqual(['retry', 'retry'])
  })

  test('trims before it leaves, and repeats its departure until that is committed', () => {
    const { machine, run, complete } = member([entry(1)])
    run()
    machine.acknowledge(1, 0, false)
    machine.close(0)
    expect([run(), machine.state]).toEqual([['closed', 'member-trim', 'departing', 'member-close'], 'left'])
    complete('done')
    machine.retry(complete(TIMEOUT), 0)
    expect(run()).toEqual(['retry', 'member-close'])
    complete('done')
    expect(run()).toEqual(['departing'])
  })

  describe.each([
    ['a list without a time', {}, 5],
    ['the same ms as the list', { listedAtMs: 5 }, 5],
    ['another node', { listedAtMs: 5 }, Number.POSITIVE_INFINITY],
  ])('verifies a late assignment of a trimmed entry: %s', (_name, fields, atMs) => {
    test.each([
      ['a repeat', [], 'deliver 2'],
      ['a new assignment', [1], 'deliver 1,2'],
    ])('%s', (_kind, owed, delivery) => {
      const { machine, run, complete, list } = member([entry(1)], fields)
      run()
      machine.acknowledge(1, 0, false)
      machine.tick(0)
      run()
      complete('done')
      machine.assigned(entry(1), atMs, 0)
      machine.assigned(entry(2), atMs, 0)
      expect(run()).toEqual(['member-open'])
      list([...owed, 2].map((sequence) => entry(sequence)))
      expect(run()).toEqual([delivery])
    })
  })
})
