import { describe, expect, test, vi } from 'vitest'
import { BrokerError, type ErrorCode } from '../../../../src/base/errors.ts'
import { silentLogger } from '../../../../src/base/logging.ts'
import { QueueingDelay } from '../../../../src/base/scheduling/queueing-delay.ts'
import type { MutateOptions } from '../../../../src/kv/client/client.ts'
import { RangeCache } from '../../../../src/kv/client/range-cache.ts'
import { type ClientLimits, RoutedClient } from '../../../../src/kv/client/routed-client.ts'
import {
  type BatchCallback,
  type CommandBatch,
  GROWTH_REFUSED,
  type QueryCallback,
  type QueryRequest,
} from '../../../../src/kv/client/transport.ts'
import { ClientSessions, LOST, STREAM_LIMITS } from '../../../../src/kv/range/client-sessions.ts'
import type { RangeDescriptor } from '../../../../src/kv/range/coprocessor.ts'
import { World } from '../../../simulation/simulator/world.ts'
import { bytes, text } from '../toy.ts'

const range = (id: string, version: number, start?: string, end?: string): RangeDescriptor => ({
  id,
  service: 'inbox',
  epoch: { version, confVersion: 1 },
  start: start === undefined ? undefined : bytes(start),
  end: end === undefined ? undefined : bytes(end),
  replicas: [{ store: 's1', replica: 1, role: 'voter' }],
})

interface Sent {
  store: string
  batch: CommandBatch<string>
  answer: BatchCallback<string>
}

/** Creates a client whose transport the test answers manually. Commands are words, and the first letter is the key. */
function setup(limits: Partial<ClientLimits> = {}, ranges = [range('r1', 1)], commandBytes?: () => number) {
  const world = new World({ seed: 1 })
  const sent: Sent[] = []
  const requested: { store: string; request: QueryRequest<string>; answer: QueryCallback<string> }[] = []
  const known = { ranges, majority: true, leader: null as string | null, isLeaderUnlinked: false }
  const delay = new QueueingDelay()
  const client = new RoutedClient<string, string, string, string>({
    service: 'inbox',
    transport: {
      here: 's1',
      propose: (store, batch, answer) => void sent.push({ store, batch, answer }),
      query: (store, request, answer) => void requested.push({ store, request, answer }),
      knownRanges: () => known.ranges,
      reachesMajority: () => known.majority,
      leaderOf: () => known.leader,
      isLeaderUnlinked: () => known.isLeaderUnlinked,
      schedule: world.defer,
    },
    incarnation: 'c',
    grows: (word) => word.endsWith('+'),
    isBackground: (word) => word.endsWith('~'),
    delay,
    commandBytes,
    clock: world.clock,
    random: world.random,
    log: silentLogger,
    limits,
  })
  const done: string[] = []
  const call = (word: string, deadlineMs?: number, options: MutateOptions = {}) =>
    client.mutateWith(
      bytes(word[0]!),
      word,
      (error, response) =>
        void done.push(error === null ? `${word}:${response}` : `${word}!${(error as BrokerError).code}`),
      deadlineMs === undefined ? options : { deadlineMs, ...options },
    )
  /** Returns the batches sent since the last call, described as `range[previous>first] words`. */
  const takeSent = () =>
    sent.splice(0).map(({ batch, answer }) => ({
      shape: `${batch.range}[${batch.run.previous}>${batch.run.first}] ${batch.commands.join(' ')}`,
      ok: () =>
        answer(
          null,
          batch.commands.map(() => 'ok'),
        ),
      fail: (code: ErrorCode, hint?: unknown) => answer(new BrokerError(code, code, { hint }), []),
      batch,
      answer,
    }))
  const flush = () => world.run(0)
  return { world, client, sent, requested, known, done, call, takeSent, flush, delay }
}

test('a batch of only background commands does not count as queueing delay', async () => {
  const { world, call, takeSent, flush, delay } = setup()
  const delayAfter = async (ms: number, ...words: string[]) => {
    for (const word of words) call(word)
    await flush()
    await world.run(ms)
    takeSent()[0]!.ok()
    return delay.longestMs(world.clock.monotonic())
  }
  expect([await delayAfter(1, 'a'), await delayAfter(40, 'a~', 'b~')]).toEqual([0, 0])
  expect(await delayAfter(40, 'a~', 'b')).toBeGreaterThan(5)
})

describe('commands that may linger', () => {
  async function afterOneBatch() {
    const it = setup()
    const linger = (word: string) => it.call(word, undefined, { mayLinger: true })
    const sentAfter = async (ms: number) => {
      await it.world.run(ms)
      return it.takeSent().map(({ shape }) => shape)
    }
    linger('a1')
    await it.flush()
    return { ...it, linger, sentAfter, first: it.takeSent()[0]! }
  }

  test('share one batch, 5 ms after the previous one, even if that has its response', async () => {
    const { linger, sentAfter, first } = await afterOneBatch()
    linger('a2')
    first.ok()
    expect(await sentAfter(2)).toEqual([])
    linger('a3')
    expect(await sentAfter(1)).toEqual([])
    expect(await sentAfter(2)).toEqual(['r1[1>2] a2 a3'])
  })

  test('do not wait after a pause', async () => {
    const { linger, sentAfter } = await afterOneBatch()
    await sentAfter(5)
    linger('a2')
    expect(await sentAfter(0)).toEqual(['r1[1>2] a2'])
  })

  test('delay no other command, and keep their order', async () => {
    const { linger, call, sentAfter } = await afterOneBatch()
    linger('a2')
    call('a3')
    linger('a4')
    expect(await sentAfter(0)).toEqual(['r1[1>2] a2 a3 a4'])
    expect(await sentAfter(10)).toEqual([])
  })
})

describe('when no quorum of a range is reachable', () => {
  test('calls fail 4 s after the last response, but get their full deadline if a quorum is reachable', async () => {
    const { world, client, call, takeSent, flush, done, known } = setup()
    call('a1')
    await flush()
    takeSent()[0]!.ok()
    await world.run(3_000)
    call('a2')
    const read = client.query(bytes('a'), 'q').catch((error: BrokerError) => done.push(`q!${error.code}`))
    await world.run(5_000)
    expect(done).toEqual(['a1:ok'])
    known.majority = false
    await world.run(900)
    expect(done).toEqual(['a1:ok'])
    await world.run(300)
    await read
    expect(done.toSorted()).toEqual(['a1:ok', 'a2!NO_QUORUM', 'q!NO_QUORUM'])
    call('a3')
    await world.run(3_800)
    expect(done).toHaveLength(3)
    await world.run(400)
    expect(done.at(-1)).toBe('a3!NO_QUORUM')
  })

  test('calls continue as long as responses arrive', async () => {
    const { world, call, takeSent, flush, done, known } = setup()
    known.majority = false
    for (let i = 0; i < 10; i++) {
      call(`a${i}`)
      await flush()
      await world.run(1_000)
      for (const each of takeSent()) each.ok()
    }
    expect(done).toHaveLength(10)
    expect(done.every((text) => text.endsWith(':ok'))).toBe(true)
  })
})

describe('when a range is slow', () => {
  test('a command waits for 30 s, and is resent only a few times to a store that still leads', async () => {
    const { world, call, takeSent, done, known } = setup()
    known.leader = 's1'
    call('a1')
    await world.run(3_900)
    expect(takeSent()).toHaveLength(1)
    await world.run(26_000)
    expect(takeSent().length).toBeLessThanOrEqual(3)
    expect(done).toEqual([])
    await world.run(300)
    expect(done).toEqual(['a1!TIMEOUT'])
  })

  test('commands and queries follow a new leader without waiting for that backoff', async () => {
    const { world, client, call, sent, requested, known } = setup()
    known.leader = 's1'
    call('a1')
    void client.query(bytes('a'), 'q')
    await world.run(2_000)
    known.leader = 's2'
    await world.run(200)
    expect([sent, requested].map((all) => all.map(({ store }) => store).join())).toEqual(['s1,s2', 's1,s2'])
  })

  test('an independent command that times out or is cancelled fails alone, and is not resent', async () => {
    const { world, call, takeSent, done } = setup()
    const left = new AbortController()
    call('a1')
    call('b2', 300, { independent: true })
    call('c3', 20_000, { independent: true, signal: left.signal })
    call('a4')
    await world.run(500)
    left.abort()
    takeSent()
    await world.run(700)
    const resent = takeSent()
    expect(resent.map(({ shape }) => shape)).toEqual(['r1[0>1] a1', 'r1[1>4] a4'])
    for (const each of resent) each.ok()
    expect(done).toEqual(['b2!TIMEOUT', 'c3!CANCELLED', 'a1:ok', 'a4:ok'])
  })

  test('a quorum that is unreachable for less than a second fails nothing', async () => {
    const { world, call, done, known } = setup()
    call('a1')
    for (let i = 0; i < 10; i++) {
      known.majority = i % 2 === 0
      await world.run(800)
    }
    expect(done).toEqual([])
  })

  test('calls fail after 6 s if the leader is alive but has no link to this node', async () => {
    const { world, call, done, known } = setup()
    known.isLeaderUnlinked = true
    call('a1')
    await world.run(5_900)
    expect(done).toEqual([])
    await world.run(400)
    expect(done).toEqual(['a1!NO_QUORUM'])
  })

  test('thousands of refused commands are retried about once a second', async () => {
    const { world, call, takeSent } = setup()
    for (let i = 0; i < 4_000; i++) call('a')
    let attempts = 0
    for (let ms = 0; ms < 10_000; ms += 10) {
      await world.run(10)
      const [batch] = takeSent()
      batch?.fail('NOT_LEADER')
      if (batch !== undefined && ms >= 2_000) attempts++
    }
    expect(attempts).toBeGreaterThanOrEqual(7)
    expect(attempts).toBeLessThanOrEqual(16)
  })
})

describe('commands', () => {
  test('the commands of one loop iteration form one batch per range, and batches are pipelined', async () => {
    const { call, takeSent, flush, done } = setup({}, [range('r1', 1, undefined, 'm'), range('r2', 1, 'm')])
    for (const word of ['a1', 'z1', 'a2']) call(word)
    await flush()
    call('b1')
    await flush()
    const batches = takeSent()
    expect(batches.map((each) => each.shape)).toEqual(['r1[0>1] a1 a2', 'r2[0>1] z1', 'r1[2>3] b1'])
    expect(new Set(batches.map((each) => each.batch.run.stream)).size).toBe(2)
    for (const each of batches) each.ok()
    expect(done).toEqual(['a1:ok', 'a2:ok', 'z1:ok', 'b1:ok'])
  })

  test('responses are delivered in order, once', async () => {
    const { call, takeSent, flush, done } = setup()
    call('a1')
    await flush()
    call('a2')
    await flush()
    const [first, second] = takeSent()
    second!.ok()
    expect(done).toEqual([])
    first!.ok()
    first!.ok()
    second!.fail('NOT_LEADER')
    expect(done).toEqual(['a1:ok', 'a2:ok'])
    call('a3')
    await flush()
    expect(takeSent()[0]!.batch.run).toMatchObject({ previous: 2, first: 3, answered: 2 })
  })

  test('after an error, everything from the first pending call is resent with the same numbers', async () => {
    const { world, call, takeSent, flush, done } = setup()
    for (const word of ['a1', 'a2', 'a3']) {
      call(word)
      await flush()
    }
    const [first, second, third] = takeSent()
    first!.ok()
    second!.fail('UNAVAILABLE')
    third!.fail('UNAVAILABLE')
    await world.run(1_000)
    const again = takeSent()
    expect(again.map((each) => each.shape)).toEqual(['r1[1>2] a2 a3'])
    again[0]!.ok()
    expect(done).toEqual(['a1:ok', 'a2:ok', 'a3:ok'])
  })

  test('an error from an earlier attempt is ignored', async () => {
    const { world, call, takeSent, flush, done } = setup({ attemptMs: 300 })
    call('a1')
    await flush()
    const [first] = takeSent()
    await world.run(450)
    expect(takeSent()).toHaveLength(1)
    first!.fail('NOT_LEADER')
    first!.fail('RANGE_HALTED')
    await world.run(100)
    expect(takeSent()).toEqual([])
    expect(done).toEqual([])
  })

  test('a batch without a response is resent', async () => {
    const { world, call, takeSent, flush } = setup({ attemptMs: 300 })
    call('a1')
    await flush()
    expect(takeSent()).toHaveLength(1)
    await world.run(1_000)
    expect(takeSent()[0]!.shape).toBe('r1[0>1] a1')
  })

  test('a redirect is followed immediately', async () => {
    const { world, call, takeSent, flush, sent } = setup()
    call('a1')
    await flush()
    takeSent()[0]!.fail('NOT_LEADER', { range: 'r1', leader: 's2' })
    await flush()
    expect(sent[0]!.store).toBe('s2')
    expect(world.elapsedMs).toBeLessThan(1)
  })

  test('a call that times out also fails later calls, which could otherwise overtake its retry', async () => {
    const { world, call, takeSent, flush, done } = setup()
    call('a1', 500)
    call('a2')
    await flush()
    takeSent()
    await world.run(700)
    expect(done).toEqual(['a1!TIMEOUT', 'a2!TIMEOUT'])
    call('a1')
    await flush()
    const [again] = takeSent()
    expect(again!.shape).toBe('r1[0>3] a1')
    again!.ok()
    expect(done.at(-1)).toBe('a1:ok')
  })

  test('a permanent error fails only its own batch, immediately', async () => {
    const { world, call, takeSent, flush, done } = setup()
    call('a1')
    await flush()
    call('a2')
    await flush()
    takeSent()[0]!.fail('RANGE_HALTED')
    await world.run(1_000)
    takeSent().at(-1)!.ok()
    expect(done).toEqual(['a1!RANGE_HALTED', 'a2:ok'])
  })

  test('a response that is no longer cached is an error, and the command is not applied again', async () => {
    const { call, takeSent, flush, done } = setup()
    call('a1')
    call('a2')
    await flush()
    takeSent()[0]!.answer(null, [LOST, 'ok'])
    expect(done).toEqual(['a1!UNAVAILABLE', 'a2:ok'])
  })

  test('a new stream is started if the range has evicted the old one', async () => {
    const { world, call, takeSent, flush, done } = setup()
    call('a1')
    await flush()
    takeSent()[0]!.ok()
    call('a2')
    call('a3')
    await flush()
    const [before] = takeSent()
    before!.fail('SEQUENCE_GAP', { applied: 0 })
    await world.run(1_000)
    const [after] = takeSent()
    expect(after!.shape).toBe('r1[0>1] a2 a3')
    expect(after!.batch.run.stream).not.toBe(before!.batch.run.stream)
    before!.answer(null, ['old', 'old'])
    expect(done).toEqual(['a1:ok'])
    after!.ok()
    expect(done).toEqual(['a1:ok', 'a2:ok', 'a3:ok'])
  })

  test('a reordered batch does not start a new stream', async () => {
    const { world, call, takeSent, flush } = setup()
    call('a1')
    await flush()
    call('a2')
    await flush()
    const [first, second] = takeSent()
    first!.ok()
    second!.fail('SEQUENCE_GAP', { applied: 0 })
    await world.run(1_000)
    const [again] = takeSent()
    expect([again!.shape, again!.batch.run.stream]).toEqual(['r1[1>2] a2', second!.batch.run.stream])
  })

  test('calls beyond the command or byte limit fail with OVERLOADED', async () => {
    const { call, done, flush } = setup({ commandsMax: 2 })
    for (const word of ['a1', 'a2', 'a3']) call(word)
    expect(done).toEqual([])
    await flush()
    expect(done).toEqual(['a3!OVERLOADED'])
    const small = setup({ bytesMax: 100 })
    for (const word of ['a1', 'a2']) small.call(word)
    await small.flush()
    expect(small.done).toEqual(['a2!OVERLOADED'])
  })

  test('a small command does not overtake a rejected one whose caller has not been notified yet', async () => {
    let size = 60
    const { call, done, flush, takeSent } = setup({ bytesMax: 100 }, undefined, () => size)
    for (const [word, bytes] of [
      ['a1', 60],
      ['a2', 60],
      ['a3', 10],
    ] as const) {
      size = bytes
      call(word)
    }
    await flush()
    expect(done).toEqual(['a2!OVERLOADED', 'a3!OVERLOADED'])
    call('a4')
    await flush()
    expect(takeSent().flatMap(({ batch }) => batch.commands)).toEqual(['a1', 'a4'])
  })

  test.each([{ commandsMax: 32 }, { bytesMax: 32 * 64 }])(
    'a tenant that fills %o gets only its own calls rejected',
    async (limits) => {
      const { client, flush, takeSent } = setup(limits)
      const rejected: string[] = []
      const call = (tenant: string, count: number, terminator = '\0') => {
        for (let i = 0; i < count; i++)
          client.mutateWith(
            bytes(`${tenant}${terminator}${i}`),
            tenant,
            (error) => void (error && rejected.push(tenant)),
          )
      }
      call('noisy', 34)
      call('quiet', 2)
      call('retained', 3, '\x01')
      await flush()
      expect(rejected.splice(0)).toEqual(['noisy', 'noisy', 'retained'])
      // The reserve is as large as the queue, and 4 of its 32 places are taken.
      for (let i = 0; i < 30; i++) call(`t${i}`, 1)
      await flush()
      expect(rejected.splice(0)).toEqual(['t28', 't29'])
      for (const batch of takeSent()) batch.ok()
      call('quiet', 32)
      call('noisy', 1)
      await flush()
      expect(rejected).toEqual([])
    },
  )

  test('many commands are sent in several batches', async () => {
    const { call, takeSent, flush } = setup({ batchCommandsMax: 2, batchBytesMax: 1_000 })
    for (const word of ['a1', 'a2', 'a3']) call(word)
    await flush()
    expect(takeSent().map((each) => each.shape)).toEqual(['r1[0>1] a1 a2', 'r1[2>3] a3'])
  })

  test('calls beyond the window wait in the client, so retries to a slow range stay small', async () => {
    const { world, call, takeSent, flush, done } = setup({ batchCommandsMax: 2, windowBytesMax: 128, attemptMs: 300 })
    for (const word of ['a1', 'a2', 'a3', 'a4', 'a5']) call(word) // 64 bytes each
    await flush()
    const [first, ...rest] = takeSent()
    expect([first!.shape, rest]).toEqual(['r1[0>1] a1 a2', []])
    first!.ok()
    await flush()
    expect(takeSent().map(({ shape }) => shape)).toEqual(['r1[2>3] a3 a4'])
    await world.run(500)
    expect(takeSent().map(({ shape }) => shape)).toEqual(['r1[2>3] a3 a4'])
    expect(done).toEqual(['a1:ok', 'a2:ok'])
  })

  test('the response timeout grows with the bytes in flight', async () => {
    const { world, client, takeSent, flush } = setup({ attemptMs: 300 }, [range('r1', 1)], () => 3 * 1024 * 1024)
    client.mutateWith(bytes('a'), 'a1', () => {})
    await flush()
    expect(takeSent()).toHaveLength(1)
    await world.run(1_100)
    expect(takeSent()).toEqual([])
    await world.run(200)
    expect(takeSent()).toHaveLength(1)
  })

  test('calling again from a timeout callback does not start additional timers', async () => {
    const { world, client, call } = setup({}, [range('r1', 1, undefined, 'm'), range('r2', 1, 'm')])
    const timers = vi.spyOn(world.clock, 'after')
    call('z1', 60_000)
    const again = () => client.mutateWith(bytes('a'), 'a', again, { deadlineMs: 200 })
    again()
    await world.run(20_000)
    timers.mockClear()
    await world.run(1_000)
    expect(timers.mock.calls.filter(([ms]) => ms === 100).length).toBeLessThanOrEqual(11)
  })

  test('close fails pending calls', async () => {
    const { client, call, takeSent, flush, done } = setup()
    call('a1')
    await flush()
    const query = client.query(bytes('a'), 'q')
    await client.close()
    await expect(query).rejects.toMatchObject({ code: 'CLOSED' })
    takeSent()[0]!.ok()
    call('a2')
    await flush()
    expect(done).toEqual(['a1!CLOSED', 'a2!CLOSED'])
    await expect(client.query(bytes('a'), 'q')).rejects.toMatchObject({ code: 'CLOSED' })
  })

  test('a callback that throws does not affect other calls', async () => {
    const { client, call, takeSent, flush, done } = setup()
    client.mutateWith(bytes('a'), 'a0', () => {
      throw new Error('mine')
    })
    call('a1')
    await flush()
    takeSent()[0]!.ok()
    expect(done).toEqual(['a1:ok'])
  })
})

describe('splits', () => {
  const left = range('r1', 2, undefined, 'm')
  const right = range('r2', 2, 'm')

  test('moved calls keep their sequence numbers and name their new predecessor', async () => {
    const { call, takeSent, flush, done } = setup()
    call('m0')
    await flush()
    takeSent()[0]!.ok()
    for (const word of ['a1', 'z1', 'a2', 'z2']) call(word)
    await flush()
    takeSent()[0]!.fail('EPOCH_MISMATCH', { descriptors: [left, right] })
    call('z3')
    call('a3')
    await flush()
    const batches = takeSent()
    expect(batches.map((each) => each.shape).toSorted()).toEqual(
      ['r1[1>2] a1', 'r1[2>4] a2', 'r1[4>6] a3', 'r2[0>3] z1', 'r2[3>5] z2'].toSorted(),
    )
    expect(batches.map((each) => each.batch.run.answered)).toEqual([0, 0, 1, 1, 1])
    // Numbers sent to the other range are reported as pending, because a merge could bring them back.
    const apart = new Map(batches.map((each) => [each.shape, each.batch.run.apart]))
    expect(apart.get('r1[1>2] a1')).toBe(undefined)
    expect(apart.get('r1[2>4] a2')).toEqual([[3, 3]])
    expect(apart.get('r2[0>3] z1')).toEqual([[2, 2]])
    for (const each of batches) each.ok()
    // New calls wait for the moved ones, and use their own stream.
    await flush()
    const [late] = takeSent()
    expect(late!.shape).toBe('r2[0>1] z3')
    expect(late!.batch.run.stream).not.toBe(batches[0]!.batch.run.stream)
    late!.ok()
    expect(done.filter((each) => each.startsWith('z'))).toEqual(['z1:ok', 'z2:ok', 'z3:ok'])
    expect(done.filter((each) => each.startsWith('a'))).toEqual(['a1:ok', 'a2:ok', 'a3:ok'])
  })

  test('after a merge, moved calls keep their stream and numbers, and new calls wait for them', async () => {
    const { call, takeSent, flush, done } = setup({}, [left, right])
    for (const word of ['a1', 'z1']) call(word)
    await flush()
    const [, before] = takeSent()
    before!.fail('RANGE_NOT_FOUND', { descriptors: [range('r1', 3)] })
    call('z2')
    call('b1')
    await flush()
    const again = takeSent()
    const moved = again.find(({ shape }) => shape === 'r1[0>1] z1')!
    expect(moved.batch.run.stream).toBe(before!.batch.run.stream)
    expect(again.some(({ shape }) => shape.includes('z2'))).toBe(false)
    moved.ok()
    for (const each of again) if (each !== moved) each.ok()
    await flush()
    for (const each of takeSent()) each.ok()
    expect(done.filter((each) => each.startsWith('z'))).toEqual(['z1:ok', 'z2:ok'])
    expect(done.toSorted()).toEqual(['a1:ok', 'b1:ok', 'z1:ok', 'z2:ok'])
  })

  test('calls that wait for moved calls time out together with them', async () => {
    const { world, call, takeSent, flush, done } = setup({}, [left, right])
    call('z1', 500)
    await flush()
    takeSent()[0]!.fail('RANGE_NOT_FOUND', { descriptors: [range('r1', 3)] })
    call('z2')
    await world.run(700)
    expect(done).toEqual(['z1!TIMEOUT', 'z2!TIMEOUT'])
    takeSent()
    call('z3')
    await flush()
    expect(takeSent().at(-1)!.batch.commands).toEqual(['z3'])
  })

  test('a range without pending calls starts its own stream', async () => {
    const { call, takeSent, flush, known, requested, client } = setup()
    call('z1')
    await flush()
    const [first] = takeSent()
    first!.ok()
    known.ranges = [left, right]
    const query = client.query(bytes('z'), 'q')
    requested[0]!.answer(new BrokerError('EPOCH_MISMATCH', 'old'), null)
    requested[1]!.answer(null, 'answer')
    expect(await query).toBe('answer')
    call('z2')
    await flush()
    const [second] = takeSent()
    expect(second!.shape).toBe('r2[0>1] z2')
    expect(second!.batch.run.stream).not.toBe(first!.batch.run.stream)
  })

  test('a response is delivered once the earlier call has moved to another range', async () => {
    const { call, takeSent, flush, done } = setup()
    call('a1')
    await flush()
    call('z1')
    await flush()
    const [first, second] = takeSent()
    second!.ok()
    expect(done).toEqual([])
    first!.fail('EPOCH_MISMATCH', { descriptors: [left, right] })
    expect(done).toEqual(['z1:ok'])
    await flush()
    takeSent()[0]!.ok()
    expect(done).toEqual(['z1:ok', 'a1:ok'])
  })

  test('deadlines still apply to calls that were moved after a response timeout', async () => {
    const { world, call, known, done, flush } = setup({ attemptMs: 300 })
    call('z1', 2_000)
    await flush()
    known.ranges = [left, right]
    await world.run(3_000)
    expect(done).toEqual(['z1!TIMEOUT'])
  })

  test('calls for a range that is not known yet stay with the old range', async () => {
    const { world, call, takeSent, flush, known, done } = setup()
    call('z1')
    await flush()
    takeSent()[0]!.fail('EPOCH_MISMATCH', { descriptors: [left] })
    await world.run(5)
    const [stale] = takeSent()
    expect(stale!.batch).toMatchObject({ range: 'r1', epochVersion: 2 })
    known.ranges = [left, right]
    stale!.fail('EPOCH_MISMATCH', { descriptors: [left] })
    await world.run(1_000)
    const [found] = takeSent()
    expect(found!.shape).toBe('r2[0>1] z1')
    found!.ok()
    expect(done).toEqual(['z1:ok'])
  })
})

describe('a command that has failed is not applied after a later one for its key', () => {
  const left = range('r1', 2, undefined, 'm')
  const right = range('r2', 2, 'm')
  const MERGED = { descriptors: [range('r1', 3)] }
  const SPLIT = { descriptors: [left, right] }

  /** Sends `words`, and then reports a split or merge. Returns the batches that are in flight afterwards. */
  async function moved(hint: typeof SPLIT, words: Record<string, MutateOptions>) {
    const it = setup({ attemptMs: 60_000 }, hint === MERGED ? [left, right] : undefined)
    for (const [word, options] of Object.entries(words)) it.call(word, undefined, options)
    await it.flush()
    it.takeSent()[0]!.fail('EPOCH_MISMATCH', hint)
    await it.flush()
    const sessions = new ClientSessions({ service: 'inbox', range: 'r' }, null, STREAM_LIMITS)
    const applied: string[] = []
    const apply = (batches: ReturnType<typeof it.takeSent>) => {
      for (const { batch, ok, answer } of batches) {
        const { repeated, error } = sessions.admit(batch.run, 0, [])
        if (error !== null) answer(error, [])
        else {
          applied.push(...batch.commands.slice(repeated))
          ok()
        }
      }
    }
    const applyUntilIdle = async () => {
      for (await it.flush(); it.sent.length > 0; await it.flush()) apply(it.takeSent())
    }
    return { ...it, late: it.takeSent(), applied, apply, applyUntilIdle }
  }

  test.each([
    ['is refused', 'zB!INVALID_ARGUMENT'],
    ['is refused alone', 'zB!NOT_AUTHORIZED'],
    ['is cancelled', 'zB!CANCELLED'],
    ['times out alone', 'zB!TIMEOUT'],
    ['times out', 'zB!TIMEOUT'],
  ])('after a split, if the next command %s', async (fate, outcome) => {
    const it = await moved(SPLIT, { zA: { deadlineMs: 300 } })
    await it.world.run(500)
    const cancel = new AbortController()
    it.call('zB', 300, { independent: fate === 'is cancelled' || fate === 'times out alone', signal: cancel.signal })
    await it.flush()
    const [next] = it.takeSent()
    if (fate === 'is refused') next!.fail('INVALID_ARGUMENT')
    if (fate === 'is refused alone') next!.fail('NOT_AUTHORIZED', { refused: [0] })
    if (fate === 'is cancelled') cancel.abort()
    await it.world.run(500)
    it.call('zC')
    await it.applyUntilIdle()
    it.apply([...it.late, next!])
    expect(it.done).toEqual(['zA!TIMEOUT', outcome, 'zC:ok'])
    expect(it.applied).toEqual(['zC'])
  })

  test('if it is independent, and the later one is already waiting', async () => {
    const it = await moved(SPLIT, { zA: { deadlineMs: 300, independent: true } })
    it.call('zC')
    await it.world.run(500)
    await it.applyUntilIdle()
    it.apply(it.late)
    expect(it.done).toEqual(['zA!TIMEOUT', 'zC:ok'])
    expect(it.applied).toEqual(['zC'])
  })

  test.each(['aC zC', 'zC aC'])('after a merge, if commands of both ranges time out: %s', async (words) => {
    const it = await moved(MERGED, { aA: { deadlineMs: 300 }, zA: { deadlineMs: 300 } })
    await it.world.run(500)
    for (const word of words.split(' ')) {
      it.call(word)
      await it.applyUntilIdle()
      it.apply(it.late.filter(({ shape }) => shape.endsWith(`${word[0]}A`)))
    }
    expect(it.applied.join(' ')).toBe(words)
  })

  test('and a disk-full error also fails the commands that wait for a moved one', async () => {
    const it = await moved(SPLIT, { 'zA+': {} })
    it.call('zB+')
    it.call('zC')
    it.late[0]!.fail('OVERLOADED', GROWTH_REFUSED)
    await it.applyUntilIdle()
    expect(it.done).toEqual(['zA+!OVERLOADED', 'zB+!OVERLOADED', 'zC:ok'])
  })
})

describe('queries', () => {
  test('are retried after a rejection or a timeout, until the deadline', async () => {
    const { world, client, requested } = setup({ attemptMs: 300 })
    const answer = client.query(bytes('a'), 'q')
    requested[0]!.answer(new BrokerError('NOT_LEADER', 'x', { hint: { range: 'r1', leader: 's2' } }), null)
    expect(requested[1]!.store).toBe('s2')
    await world.run(1_000)
    expect(requested.length).toBeGreaterThan(2)
    requested[0]!.answer(null, 'late, and good')
    expect(await answer).toBe('late, and good')
    const again = client.query(bytes('a'), 'q').catch(() => {})
    const late = requested.at(-1)!
    await world.run(450)
    const attempts = requested.length
    late.answer(new BrokerError('NOT_LEADER', 'late'), null)
    await world.run(50)
    expect(requested).toHaveLength(attempts)
    requested.at(-1)!.answer(null, 'good')
    await again
    const slow = client.query(bytes('a'), 'q', { deadlineMs: 2_000 })
    const failed = slow.catch((error: BrokerError) => error.code)
    await world.run(3_000)
    expect(await failed).toBe('TIMEOUT')
  })

  test('try the local replica first if asked to, and then the leader', async () => {
    const places = ['s2', 's1'].map((store, i) => ({ store, replica: i + 1, role: 'voter' as const }))
    const { client, requested } = setup({}, [
      { ...range('r1', 1, undefined, 'm'), replicas: places },
      { ...range('r2', 1, 'm'), replicas: places.slice(0, 1) },
    ])
    const answer = client.query(bytes('a'), 'q', { here: true })
    expect(requested[0]).toMatchObject({ store: 's1', request: { linearizable: false } })
    requested[0]!.answer(new BrokerError('RANGE_NOT_FOUND', 'x', { hint: { range: 'r1', leader: 's2' } }), null)
    expect(requested[1]).toMatchObject({ store: 's2', request: { linearizable: true } })
    requested[1]!.answer(null, 'good')
    expect(await answer).toBe('good')
    void client.query(bytes('z'), 'q', { here: true })
    expect(requested[2]).toMatchObject({ request: { linearizable: true } })
  })

  test('fail immediately on a permanent error', async () => {
    const { client, requested } = setup()
    const answer = client.query(bytes('a'), 'q')
    requested[0]!.answer(new BrokerError('INVALID_ARGUMENT', 'x'), null)
    await expect(answer).rejects.toMatchObject({ code: 'INVALID_ARGUMENT' })
  })

  test('fail with an error if no range is known', async () => {
    const { world, client, call, done } = setup({}, [range('r1', 1, 'b', 'c')])
    expect(() => client.locate(bytes('z'))).toThrow('this node knows no range that contains it')
    call('z1', 1_000)
    await world.run(900)
    expect(done).toEqual([])
    await world.run(300)
    expect(done).toEqual(['z1!RANGE_NOT_FOUND'])
    expect(client.locate(bytes('b')).id).toBe('r1')
  })

  test('commands that wait for an unknown range time out together', async () => {
    const { world, call, known, takeSent, done } = setup({}, [])
    call('a1', 500)
    call('a2')
    await world.run(700)
    expect(done).toEqual(['a1!RANGE_NOT_FOUND', 'a2!RANGE_NOT_FOUND'])
    known.ranges = [range('r1', 1)]
    await world.run(200)
    expect(takeSent()).toEqual([])
  })

  test('commands wait for an unknown range, and are sent in order once it is known', async () => {
    const { world, call, known, takeSent, done } = setup({ commandsMax: 2 }, [])
    for (const word of ['a1', 'a2', 'a3']) call(word)
    await world.run(150)
    expect(done).toEqual(['a3!RANGE_NOT_FOUND'])
    known.ranges = [range('r1', 1)]
    await world.run(150)
    const [batch, ...rest] = takeSent()
    expect(rest).toEqual([])
    expect(batch!.shape).toBe('r1[0>1] a1 a2')
    batch!.ok()
    expect(done).toEqual(['a3!RANGE_NOT_FOUND', 'a1:ok', 'a2:ok'])
  })

  test('the range cache is refreshed when a replica does not respond, because it may have been removed', async () => {
    const { world, call, known, sent, requested, client, done } = setup()
    call('a1')
    const answer = client.query(bytes('a'), 'q')
    await world.run(1)
    const other = { store: 's2', replica: 2, role: 'voter' } as const
    known.ranges = [{ ...range('r1', 1), epoch: { version: 1, confVersion: 2 }, replicas: [other] }]
    sent.shift()!.answer(new BrokerError('UNAVAILABLE', 'broken'), [])
    requested.shift()!.answer(new BrokerError('UNAVAILABLE', 'broken'), null)
    await world.runUntil(() => sent.length > 0 && requested.length > 0, 2_000)
    expect([sent[0]!.store, requested[0]!.store]).toEqual(['s2', 's2'])
    sent[0]!.answer(null, ['ok'])
    requested[0]!.answer(null, 'found')
    expect(await world.resolve(answer)).toBe('found')
    expect(done).toEqual(['a1:ok'])
  })

  test('if the disk is full, commands that need space fail and the others are resent immediately', async () => {
    const { call, takeSent, flush, done } = setup()
    for (const word of ['a+', 'b-', 'c+']) call(word)
    await flush()
    takeSent()[0]!.fail('OVERLOADED', { growth: 'refused' })
    expect(done).toEqual(['a+!OVERLOADED', 'c+!OVERLOADED'])
    await flush()
    const [again] = takeSent()
    expect(again!.shape).toBe('r1[0>2] b-')
    again!.ok()
    expect(done.at(-1)).toBe('b-:ok')
  })

  test('a disk-full error also fails later commands that need space', async () => {
    const { call, takeSent, flush, done } = setup()
    call('a+')
    await flush()
    for (const word of ['b+', 'c-']) call(word)
    await flush()
    const [first] = takeSent()
    call('d+')
    first!.fail('OVERLOADED', { growth: 'refused' })
    expect(done).toEqual(['a+!OVERLOADED', 'b+!OVERLOADED', 'd+!OVERLOADED'])
    await flush()
    expect(takeSent().at(-1)!.shape).toBe('r1[0>3] c-')
  })

  test('a timeout is NO_QUORUM if the replicas know no leader, and TIMEOUT if none responds', async () => {
    const { world, call, sent, done } = setup({ deadlineMs: 1_000 })
    call('a1')
    for (let i = 0; i < 24; i++) {
      await world.run(50)
      for (const { answer } of sent.splice(0)) {
        answer(new BrokerError('NOT_LEADER', 'x', { hint: { range: 'r1', leader: null } }), [])
      }
    }
    expect(done).toEqual(['a1!NO_QUORUM'])
    call('a2')
    await world.run(1_200)
    expect(done.at(-1)).toBe('a2!TIMEOUT')
  })
})

describe('RangeCache', () => {
  const shape = (cache: RangeCache) =>
    cache
      .list()
      .map(
        (each) =>
          `${each.id}@${each.epoch.version} ${each.start ? text(each.start) : ''}-${each.end ? text(each.end) : ''}`,
      )

  test('newer descriptors replace older ones, in whatever order they arrive', () => {
    const all = [range('r1', 1), range('r1', 2, undefined, 'm'), range('r2', 3, 'm', 's'), range('r3', 3, 's')]
    const orders = [all, all.toReversed(), [all[2]!, all[0]!, all[1]!, all[3]!], [all[1]!, all[3]!, all[0]!, all[2]!]]
    for (const order of orders) {
      const cache = new RangeCache()
      for (const each of order) cache.update([each])
      expect(cache.locate(bytes('a'))?.id).toBe('r1')
      expect(cache.locate(bytes('m'))?.id).toBe('r2')
      expect(cache.locate(bytes('z'))?.id).toBe('r3')
      expect(cache.update(all)).toBe(false)
    }
  })

  test('the remainder of an old descriptor stays until its replacement is known', () => {
    const cache = new RangeCache()
    cache.update([range('r1', 1)])
    expect(cache.update([range('r2', 2, 'g', 'm')])).toBe(true)
    expect(shape(cache)).toEqual(['r1@1 -g', 'r2@2 g-m', 'r1@1 m-'])
    cache.update([range('r3', 2, 'm'), range('r1', 2, undefined, 'g')])
    expect(shape(cache)).toEqual(['r1@2 -g', 'r2@2 g-m', 'r3@2 m-'])
  })
})

test('the early acknowledgement callback is called once, at the latest with the response', async () => {
  const { world, client, takeSent, flush } = setup()
  const notifications: string[] = []
  const received = (tag: number) => void notifications.push(`received ${tag}`)
  const call = (tag: number, options?: { received: typeof received }) =>
    client.mutateWith(
      bytes('a'),
      `a${tag}`,
      (error) => notifications.push(`${error === null ? 'done' : 'failed'} ${tag}`),
      options,
      tag,
    )
  call(1)
  await flush()
  call(2, { received })
  call(3)
  call(4, { received })
  await flush()
  const [first, second] = takeSent()
  expect([first!.batch.early, second!.batch.early]).toEqual([false, true])
  second!.answer(null, null)
  second!.answer(null, null)
  expect(notifications.splice(0)).toEqual(['received 2', 'received 4'])
  first!.ok()
  second!.ok()
  expect(notifications.splice(0)).toEqual(['done 1', 'done 2', 'done 3', 'done 4'])
  call(5, { received })
  call(6, { received })
  await flush()
  const third = takeSent()[0]!
  third.answer(null, null)
  third.fail('UNAVAILABLE')
  await world.run(100)
  const again = takeSent()[0]!
  expect(again.batch).toMatchObject({ early: false, run: { first: 5, count: 2 } })
  again.ok()
  call(7, { received })
  await flush()
  takeSent()[0]!.ok()
  call(8, { received })
  await flush()
  takeSent()[0]!.fail('INVALID_ARGUMENT')
  expect(notifications).toEqual(['received 5', 'received 6', 'done 5', 'done 6', 'received 7', 'done 7', 'failed 8'])
})
