import { setImmediate as nextTurn } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { expect, test } from 'vitest'
import type { QoS } from '../../../../src/domain/message.ts'
import { discardBatch, type NodeLimits, PeerSender } from '../../../../src/mqtt/forward/peer-sender.ts'
import { Publication } from '../../../../src/mqtt/routing/publication.ts'
import type { SendResult } from '../../../../src/rpc/index.ts'
import { messageOf } from '../session/values.ts'

setFlagsFromString('--expose-gc')
const collectGarbage = runInNewContext('gc') as () => void

const LIMITS: NodeLimits = {
  batchBytes: 4_000,
  qos0BytesMax: 10_000,
  heldBytesMax: 20_000,
  waitingBytesMax: 5_000,
  waitMsMax: 1_000,
}

function setup(limits = LIMITS) {
  const link = {
    result: 'accepted' as SendResult,
    buffered: 0,
    ms: 0,
    /** QoS of the messages of each batch. */
    batches: [] as string[],
    /** The buffer of the last batch. */
    memory: null as WeakRef<ArrayBufferLike> | null,
    drops: [] as string[],
    pendings: 0,
    waits: 0,
  }
  const broker = new PeerSender(
    'n2',
    1,
    {
      send: (batch) => {
        if (link.result !== 'accepted') return link.result
        let text = ''
        const note = (_tenant: unknown, _topic: unknown, qos: QoS) => {
          text += qos
        }
        discardBatch(batch, note, () => false)
        link.batches.push(text)
        link.memory = new WeakRef(batch.buffer)
        link.buffered += batch.length
        return 'accepted'
      },
      bufferedBytes: () => link.buffered,
      nowMs: () => link.ms,
      pending: () => link.pendings++,
      waiting: () => link.waits++,
      dropped: (reason, tenant, topic, qos, count) => link.drops.push(`${reason} ${tenant} ${topic} q${qos} x${count}`),
      redeliver: () => {},
    },
    limits,
  )
  const topic = broker.topic({ tenant: 't', topic: 'a', filters: ['a'], group: null })
  const reported: string[] = []
  const publication = new Publication()
  const send = (qos: QoS, bytes = 100) => {
    const message = messageOf({ qos, payload: 'x'.repeat(bytes) })
    publication.fromMessage(message)
    const sent = topic.send(publication)
    if (sent === 'full') topic.wait(message, (error) => reported.push(error?.message ?? 'ok'))
    return sent
  }
  return { link, broker, topic, send, reported }
}

test('the messages of one turn are sent in one batch', () => {
  const { link, broker, send } = setup()
  broker.joined()
  expect([send(0), send(1), send(2)]).toEqual(['accepted', 'accepted', 'accepted'])
  expect([link.pendings, link.batches]).toEqual([1, []])
  broker.flush()
  expect(link.batches).toEqual(['012'])
  broker.flush()
  send(0)
  expect(link.pendings).toBe(2)
  broker.flush()
  expect(link.batches).toEqual(['012', '0'])
  for (let i = 0; i < 100; i++) send(1, 30)
  broker.flush()
  expect(link.batches.length).toBeGreaterThan(2)
  expect(link.batches.slice(2).join('')).toBe('1'.repeat(100))
})

test('for a slow node, QoS 0 is dropped and counted, and QoS 1 and 2 wait in order for capacity', () => {
  const { link, broker, send, reported } = setup()
  broker.joined()
  link.buffered = 10_000
  expect([send(0), send(1)]).toEqual(['dropped', 'accepted'])
  expect(link.drops).toEqual(['slow-node t a q0 x1'])
  broker.flush()
  link.buffered = 20_000
  expect([send(1), send(2)]).toEqual(['full', 'full'])
  link.buffered = 0
  // Nothing overtakes those that wait.
  expect(send(1)).toBe('full')
  expect([reported, link.waits > 0, broker.busy]).toEqual([[], true, true])
  broker.tick(1)
  expect([reported, broker.busy]).toEqual([['ok', 'ok', 'ok'], false])
  broker.flush()
  expect(link.batches).toEqual(['1', '121'])
})

test('waiting messages are refused above a byte limit or after a timeout', () => {
  const { link, broker, send, reported } = setup()
  broker.joined()
  link.buffered = 20_000
  send(1, 10_000)
  send(1, 100)
  expect(reported).toEqual(['Cannot send to node "n2": its send buffer is full; try again later'])
  link.ms = 500
  broker.tick(999)
  expect(reported).toHaveLength(1)
  broker.tick(1_000)
  expect(reported).toHaveLength(2)
  expect(broker.waitingMessages).toBe(0)
  expect(link.drops).toEqual(['slow-node t a q1 x1', 'slow-node t a q1 x1'])
})

test('a message of any size is accepted if nothing is buffered', () => {
  const { link, broker, send } = setup()
  broker.joined()
  expect(send(0, 30_000)).toBe('accepted')
  broker.flush()
  link.buffered = 1
  expect([send(0, 30_000), send(1, 30_000)]).toEqual(['dropped', 'full'])
})

test('a batch that was accepted stays until the link takes it', () => {
  const { link, broker, send } = setup()
  broker.joined()
  send(1)
  link.result = 'buffer-full'
  broker.flush()
  send(2)
  link.result = 'unknown-peer'
  broker.flush()
  expect([link.batches, broker.busy, broker.heldBytes > 200]).toEqual([[], true, true])
  link.result = 'accepted'
  send(0)
  broker.flush()
  expect([link.batches, broker.busy, broker.heldBytes]).toEqual([['1', '2', '0'], false, 0])
})

test('for a node whose address is not known QoS 1 and 2 wait, QoS 0 does not', () => {
  const { link, broker, send, reported } = setup()
  expect([send(0), send(1)]).toEqual(['dropped', 'full'])
  broker.tick(500)
  expect(reported).toEqual([])
  broker.joined()
  expect(reported).toEqual(['ok'])
  broker.flush()
  expect(link.batches).toEqual(['1'])
})

test('publishers do not wait for a dead node, and the node may rejoin', () => {
  const { link, broker, send, reported } = setup()
  broker.joined()
  send(0)
  link.result = 'buffer-full'
  broker.flush()
  send(1)
  broker.flush()
  link.buffered = 20_000
  send(2)
  broker.gone()
  expect(reported).toEqual(['ok'])
  expect(link.drops.sort()).toEqual(['link-lost t a q0 x1', 'link-lost t a q1 x1', 'link-lost t a q2 x1'])
  expect([send(1), broker.busy, broker.heldBytes]).toEqual(['dropped', false, 0])
  link.result = 'accepted'
  link.buffered = 0
  // The node may only be stalled, so the link takes QoS 1 and 2 messages while it has space.
  expect([send(0), send(1)]).toEqual(['dropped', 'accepted'])
  broker.flush()
  expect(link.batches.at(-1)).toBe('1')
  broker.joined()
  expect(send(1)).toBe('accepted')
})

test('messages for a closed link are dropped and counted', () => {
  const { link, broker, send } = setup()
  broker.joined()
  send(0)
  send(0)
  link.result = 'closed'
  broker.flush()
  expect(link.drops).toEqual(['link-lost t a q0 x1', 'link-lost t a q0 x1'])
})

test('raw packets are sent unchanged, and counted individually if dropped', () => {
  const { link, broker, topic } = setup()
  broker.joined()
  const packets = { version: 4, buffer: Buffer.alloc(90), start: 0, end: 90, count: 3 } as const
  topic.sendPackets('p', 1, packets)
  broker.flush()
  expect(link.batches).toEqual(['0'])
  link.buffered = 10_000
  topic.sendPackets('p', 1, packets)
  expect(link.drops).toEqual(['slow-node t a q0 x3'])
})

test('the batch buffer of a dead node is freed, and the node may rejoin', async () => {
  const { link, broker, send } = setup()
  const heldBytes = async () => {
    // A weak reference keeps its target alive until the end of the turn that used it.
    await nextTurn()
    collectGarbage()
    return link.memory?.deref()?.byteLength ?? 0
  }
  broker.joined()
  expect(send(1)).toBe('accepted')
  broker.flush()
  expect(await heldBytes()).toBe(LIMITS.batchBytes)
  broker.gone()
  expect(await heldBytes()).toBe(0)
  broker.joined()
  expect([send(1), send(0)]).toEqual(['accepted', 'accepted'])
})
