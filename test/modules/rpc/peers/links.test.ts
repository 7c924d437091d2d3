import { afterEach, describe, expect, test } from 'vitest'
import { BrokerError } from '../../../../src/base/errors.ts'
import type { NodeId } from '../../../../src/domain/ids.ts'
import { LINK_OPTIONS } from '../../../../src/rpc/link/core/index.ts'
import { FRAME_HEADER_BYTES } from '../../../../src/rpc/link/core/packet.ts'
import { until, WAIT_MS_MAX } from '../../../support/wait.ts'
import { Forwarder, introduce, messages, requests, startNode, stopAll } from '../rig.ts'

afterEach(stopAll)

const QUICK = { backoffMsMin: 5, backoffMsMax: 20 }
const number = (value: number, size = 8) => {
  const bytes = Buffer.alloc(size)
  bytes.writeUInt32BE(value)
  return bytes
}

describe('messages', () => {
  test('arrive in order, batched, and large ones in parts between them', async () => {
    const [a, b] = [await startNode('a'), await startNode('b')]
    introduce(a, b)
    const channel = messages()
    const seen: number[] = []
    let largeBytes = 0
    b.peers.handleMessages(channel, {
      received(from, message) {
        expect(from).toBe(a.id)
        const bytes = Buffer.from(message)
        seen.push(bytes.readUInt32BE(0))
        if (seen.length === 551) expect(bytes.length).toBe(300_000)
        if (bytes.length > 1_000_000) {
          largeBytes = bytes.length
          expect(bytes.readUInt32BE(bytes.length - 4)).toBe(77)
        }
      },
    })
    const large = Buffer.alloc(5_000_000)
    large.writeUInt32BE(500, 0)
    large.writeUInt32BE(77, large.length - 4)
    for (let i = 0; i < 1_000; i++) {
      expect(
        a.peers.send(b.id, channel, i === 500 ? large : number(i, i === 550 ? 300_000 : i > 600 ? 1_000 : 8)),
      ).toBe('accepted')
    }
    await until('everything arrived', () => seen.length === 1_000)
    expect(seen).toEqual(Array.from({ length: 1_000 }, (_, i) => i))
    expect(largeBytes).toBe(5_000_000)
    await until('everything is acknowledged', () => a.peers.bufferedBytes(b.id, 'deliveries') === 0)
    expect(a.peers.linkState(b.id, 'deliveries')).toBe('open')
  })

  test('full bulk frames arrive, and stay within the packet size that earlier releases accept', async () => {
    const links = LINK_OPTIONS.bulk
    expect(FRAME_HEADER_BYTES + links.frameBytesMax).toBeLessThanOrEqual(128 * 1024)
    const [a, b] = [await startNode('a', { links }), await startNode('b')]
    introduce(a, b)
    const channel = messages('bulk')
    const sent = Array.from({ length: 40 }, (_, i) => Buffer.alloc(256 * 1024 + i, `chunk ${i}`))
    const intact: boolean[] = []
    b.peers.handleMessages(channel, {
      received: (_, message) => void intact.push(sent[intact.length]!.equals(message)),
    })
    for (const chunk of sent) expect(a.peers.send(b.id, channel, chunk)).toBe('accepted')
    await until('all chunks arrived', () => intact.length === sent.length)
    expect(intact).not.toContain(false)
  })

  test('messages sent from beforeFrames are in the frames of that turn', async () => {
    const turns: (() => void)[] = []
    const [a, b] = [await startNode('a', { defer: (callback) => void turns.push(callback) }), await startNode('b')]
    introduce(a, b)
    const channel = messages()
    let flushes = 0
    a.peers.beforeFrames(() => {
      flushes++
      expect(a.peers.send(b.id, channel, number(1))).toBe('accepted')
    })
    a.peers.send(b.id, channel, number(2))
    // A round defers two callbacks in one turn: its work, and its sends.
    expect([turns.length, flushes]).toEqual([2, 0])
    for (const callback of turns.splice(0)) callback()
    expect([turns.length, flushes]).toEqual([0, 1])
    expect(a.peers.bufferedBytes(b.id, 'deliveries')).toBeGreaterThan(0)
    a.peers.send(b.id, channel, number(3))
    expect([turns.length, flushes]).toEqual([2, 1])
    a.peers.beforeFrames(() => flushes++)
    a.kill()
    expect(flushes).toBe(2)
  })

  test('a callback registered during beforeFrames runs in the next turn, even if nothing else is sent', async () => {
    const turns: (() => void)[] = []
    const a = await startNode('a', { defer: (callback) => void turns.push(callback) })
    let flushes = 0
    a.peers.beforeFrames(() => a.peers.beforeFrames(() => flushes++))
    while (turns.length > 0) turns.shift()!()
    expect(flushes).toBe(1)
  })

  // None of these needs a DNS query or leaves this machine.
  test.each(['127.0.0.1:not a port', '127.0.0.1:99999', '[::1:7947', '', '127.0.0.1:1'])(
    'to "%s": the link waits',
    async (address) => {
      const a = await startNode('a', { links: QUICK })
      a.peers.join({ node: 'x' as NodeId, address })
      expect(a.peers.send('x' as NodeId, messages(), number(1))).toBe('accepted')
      await until('the failure', () => a.peers.linkState('x' as NodeId, 'deliveries') === 'waiting')
      a.peers.forget('x' as NodeId)
    },
  )

  test('over IPv6', async () => {
    const a = await startNode('a')
    const b = await startNode('b', { host: '::1' })
    a.peers.join({ node: b.id, address: `[::1]:${b.port}` })
    let seen = 0
    b.peers.handleMessages(messages(), { received: () => void seen++ })
    a.peers.send(b.id, messages(), number(1))
    await until('it arrived', () => seen === 1)
  })

  test('an unknown node, an oversized message and a full buffer have distinct results', async () => {
    const a = await startNode('a', { links: { bufferBytesMax: 200_000, messageBytesMax: 150_000 } })
    const channel = messages()
    expect(a.peers.send('x' as NodeId, channel, number(1))).toBe('unknown-peer')
    a.peers.join({ node: 'x' as NodeId, address: '127.0.0.1:1' })
    expect(a.peers.send('x' as NodeId, channel, Buffer.alloc(150_001))).toBe('too-large')
    expect(a.peers.send('x' as NodeId, channel, Buffer.alloc(120_000))).toBe('accepted')
    expect(a.peers.send('x' as NodeId, channel, Buffer.alloc(120_000))).toBe('buffer-full')
    expect(a.peers.bufferedBytes('x' as NodeId, 'deliveries')).toBeLessThanOrEqual(200_000)
    a.kill()
    expect(a.peers.send('x' as NodeId, channel, number(1))).toBe('closed')
  })
})

test('metrics report batches, queue times, bytes and links', async () => {
  // With the default timeouts of a Raft link, a stall of the process would cause a second connection.
  const links = { handshakeMsMax: WAIT_MS_MAX, silenceMsMax: WAIT_MS_MAX }
  const [a, b] = [await startNode('a', { links }), await startNode('b', { links })]
  introduce(a, b)
  b.peers.handleMessages(messages('raft'), { received() {} })
  for (let i = 0; i < 40; i++) a.peers.send(b.id, messages('raft'), number(i))
  await until(
    'all arrived',
    () => a.peers.linkState(b.id, 'raft') === 'open' && a.peers.bufferedBytes(b.id, 'raft') === 0,
  )
  const metricValues = new Map<string, number>()
  const add = (name: string, _help: string, value: number, labels: object = {}) => {
    metricValues.set(`${name} ${Object.values(labels).join(' ')}`.trim(), value)
  }
  a.peers.collect({
    counter: add,
    gauge: add,
    histogram: (name, help, histogram, labels) => {
      add(
        `${name}_count`,
        help,
        histogram.counts.reduce((sum, count) => sum + count, 0),
        labels,
      )
      add(`${name}_sum`, help, histogram.sum, labels)
    },
  })
  expect(metricValues.get('flockmq_rpc_links raft open')).toBe(1)
  expect(metricValues.get('flockmq_rpc_links bulk open')).toBe(0)
  expect(metricValues.get('flockmq_rpc_messages_sent_total raft')).toBe(40)
  expect(metricValues.get('flockmq_rpc_frames_sent_total raft')).toBe(1)
  expect(metricValues.get('flockmq_rpc_batch_messages_sum raft')).toBe(40)
  expect(metricValues.get('flockmq_rpc_queue_seconds_count raft')).toBe(1)
  expect(metricValues.get('flockmq_rpc_bytes_sent_total raft')).toBe(34 + 40 * (6 + 8))
  expect(metricValues.get('flockmq_rpc_connections_opened_total raft')).toBe(1)
})

describe('requests', () => {
  test('get responses or errors with hints, in any order', async () => {
    const [a, b] = [await startNode('a'), await startNode('b')]
    introduce(a, b)
    const channel = requests()
    b.peers.handleRequests(channel, (request, call) => {
      const value = Buffer.from(request).readUInt32BE(0)
      if (value === 1) setTimeout(() => call.answer(number(101)), 20)
      else if (value === 2) {
        const hint = { leader: 's3', key: Uint8Array.of(1, 255), $odd: 1 }
        throw new BrokerError('NOT_LEADER', 'Cannot do it: "s1" is not the leader', { hint })
      } else call.answer(number(value + 100))
    })
    const order: number[] = []
    const results = await Promise.all(
      [1, 2, 3].map(
        (value) =>
          new Promise<[BrokerError | null, Uint8Array | null]>((resolve) => {
            a.peers.request(b.id, channel, number(value), { deadlineMs: WAIT_MS_MAX }, (error, answer) => {
              order.push(value)
              resolve([error, answer])
            })
          }),
      ),
    )
    expect(order.at(-1)).toBe(1)
    expect(Buffer.from(results[0]![1]!).readUInt32BE(0)).toBe(101)
    expect(results[1]![0]).toBeInstanceOf(BrokerError)
    expect(results[1]![0]).toMatchObject({ code: 'NOT_LEADER', message: 'Cannot do it: "s1" is not the leader' })
    expect(results[1]![0]!.hint).toEqual({ leader: 's3', key: Uint8Array.of(1, 255), $odd: 1 })
    expect(Buffer.from(results[2]![1]!).readUInt32BE(0)).toBe(103)
  })
})

describe('a connection that is cut', () => {
  const OPEN_CALLS_MAX = 1_000
  const ON_THE_WAY_MAX = 50_000

  test('at any byte, again and again, under load: nothing is lost, doubled or reordered', async () => {
    const [a, b] = [await startNode('a', { links: QUICK }), await startNode('b', { links: QUICK })]
    const forwarder = await Forwarder.start(b.port)
    a.peers.join({ node: b.id, address: forwarder.address })
    const channel = messages()
    const requestChannel = requests()
    const seen: number[] = []
    b.peers.handleMessages(channel, {
      received: (_from, message) => void seen.push(Buffer.from(message).readUInt32BE(0)),
    })
    b.peers.handleRequests(requestChannel, (request, call) => call.answer(request))
    let sent = 0
    let requestsSent = 0
    const answers = new Map<number, number>()
    const cutsMax = 100
    while (forwarder.cuts < cutsMax) {
      for (let i = 0; i < 200 && sent - seen.length < ON_THE_WAY_MAX; i++) {
        if (a.peers.send(b.id, channel, number(sent)) === 'accepted') sent++
      }
      // Limit the calls in flight, or a long outage on a fast machine would hit the RPC limit.
      if (requestsSent - answers.size < OPEN_CALLS_MAX) {
        const id = requestsSent++
        a.peers.request(b.id, requestChannel, number(id), { deadlineMs: 180_000 }, (error) => {
          expect(error).toBeNull()
          answers.set(id, (answers.get(id) ?? 0) + 1)
        })
      }
      if (forwarder.budget === null && forwarder.connections > 0)
        forwarder.budget = 1 + Math.floor(Math.random() * 3_000)
      await new Promise((resolve) => setImmediate(resolve))
    }
    await until(`${sent} messages arrived`, () => seen.length >= sent && answers.size === requestsSent)
    expect(seen.length).toBe(sent)
    expect(seen.every((value, i) => value === i)).toBe(true)
    expect([...answers.values()].every((count) => count === 1)).toBe(true)
    forwarder.close()
  })

  test('a request on a channel with dropOnDisconnect is dropped when its connection breaks', async () => {
    const [a, b] = [await startNode('a', { links: QUICK }), await startNode('b', { links: QUICK })]
    a.peers.join({ node: b.id, address: '127.0.0.1:1' })
    const requestChannel = requests()
    const lapsing = { ...requestChannel, number: requestChannel.number + 1, dropOnDisconnect: true }
    const handled: string[] = []
    for (const channel of [requestChannel, lapsing]) {
      b.peers.handleRequests(channel, (request, call) => {
        handled.push(
          `${channel.dropOnDisconnect === true ? 'lapsing' : 'lasting'} ${Buffer.from(request).readUInt32BE(0)}`,
        )
        call.answer(request)
      })
    }
    const sendRequest = (value: number) => {
      for (const channel of [lapsing, requestChannel])
        a.peers.request(b.id, channel, number(value), { deadlineMs: WAIT_MS_MAX }, () => {})
    }
    let breaks = 0
    a.peers.watchLinks((_node, _kind, state) => {
      if (state !== 'waiting' || ++breaks > 1) return
      a.peers.join({ node: b.id, address: `127.0.0.1:${b.port}` })
      sendRequest(2)
    })
    sendRequest(1)
    await until('the requests that were not abandoned are handled', () => handled.length >= 3)
    expect(handled).toEqual(['lasting 1', 'lapsing 2', 'lasting 2'])
  })

  test('when the peer restarts, pending messages are reported as discarded and later ones arrive', async () => {
    const a = await startNode('a', { links: QUICK })
    let b = await startNode('b', { links: QUICK })
    introduce(a, b)
    const channel = messages()
    const requestChannel = requests()
    const lost: number[] = []
    const seen: number[] = []
    a.peers.observeDiscards(channel, {
      discarded: (to, message, reason) => {
        if (reason === 'closed') return
        expect([to, reason]).toEqual([b.id, 'incarnation-gone'])
        lost.push(Buffer.from(message).readUInt32BE(0))
      },
    })
    const received = {
      received: (_: NodeId, message: Uint8Array) => void seen.push(Buffer.from(message).readUInt32BE(0)),
    }
    b.peers.handleMessages(channel, received)
    a.peers.send(b.id, channel, number(1))
    await until('the first arrived', () => seen.length === 1 && a.peers.bufferedBytes(b.id, 'deliveries') === 0)
    const { port } = b
    b.kill()
    await until('the break was seen', () => a.peers.linkState(b.id, 'deliveries') === 'waiting')
    a.peers.send(b.id, channel, number(2))
    let outcome: BrokerError | null = null
    a.peers.request(b.id, requestChannel, number(3), { deadlineMs: WAIT_MS_MAX }, (error) => {
      outcome = error
    })
    b = await startNode('b', { port, incarnation: 2, links: QUICK })
    b.peers.handleMessages(channel, received)
    await until('the pending message is discarded', () => lost.length > 0 && outcome !== null)
    expect(lost).toEqual([2])
    expect(outcome).toMatchObject({ code: 'UNAVAILABLE' })
    a.peers.send(b.id, channel, number(4))
    await until('the next arrived', () => seen.length === 2)
    expect(seen).toEqual([1, 4])
  })

  test('when the peer has lost the session, pending messages are reported as discarded and a new one starts', async () => {
    const [a, b] = [await startNode('a', { links: QUICK }), await startNode('b', { links: QUICK })]
    const forwarder = await Forwarder.start(b.port)
    a.peers.join({ node: b.id, address: forwarder.address })
    const channel = messages()
    const seen: number[] = []
    const lost: string[] = []
    b.peers.handleMessages(channel, { received: (_, message) => void seen.push(Buffer.from(message).readUInt32BE(0)) })
    a.peers.observeDiscards(channel, {
      discarded: (_to, message, reason) => void lost.push(`${Buffer.from(message).readUInt32BE(0)} ${reason}`),
    })
    const states: string[] = []
    const unwatch = a.peers.watchLinks((node, kind, state) => void states.push(`${node} ${kind} ${state}`))
    a.peers.send(b.id, channel, number(1))
    await until('the first', () => a.peers.bufferedBytes(b.id, 'deliveries') === 0 && seen.length === 1)
    forwarder.cut()
    await until('the cut', () => a.peers.linkState(b.id, 'deliveries') !== 'open')
    unwatch()
    expect(states).toEqual(['b deliveries connecting', 'b deliveries open', 'b deliveries waiting'])
    b.peers.forget(a.id)
    a.peers.send(b.id, channel, number(2))
    await until('the report', () => lost.length === 1)
    expect(lost).toEqual(['2 session-lost'])
    a.peers.send(b.id, channel, number(3))
    await until('the third', () => a.peers.bufferedBytes(b.id, 'deliveries') === 0)
    expect(seen).toEqual([1, 3])
    forwarder.close()
  })
})
