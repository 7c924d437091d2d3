import { expect, test } from 'vitest'
import { seededRandom } from '../../../../src/base/time/clock.ts'
import { BroadcastQueue } from '../../../../src/cluster/underlay/core/broadcast-queue.ts'
import { decodePacket, encodeHeader, joinPacket } from '../../../../src/cluster/underlay/core/wire.ts'
import type { NodeId } from '../../../../src/domain/ids.ts'

const header = encodeHeader({ clusterName: 'test', clusterId: '', sender: 'h1' as NodeId, generation: 1 })
const host = (index: number) => `h${index}` as NodeId
const dead = (index: number, incarnation = 1) =>
  ({ type: 'dead', id: host(index), incarnation, by: 'h1' as NodeId }) as const
const suspect = (index: number, by: number, incarnation = 1) =>
  ({ type: 'suspect', id: host(index), incarnation, by: host(by) }) as const

/** Takes updates from the queue and formats them like `dead h2@1`. */
function taken(queue: BroadcastQueue, bytesMax = 10_000, limit = 3): string[] {
  const packet = decodePacket(joinPacket(header, queue.take(bytesMax, limit)), 100_000)
  if (typeof packet === 'string') throw new Error(packet)
  return packet.messages.map((message) => {
    if (message.type === 'suspect') return `suspect ${message.id}@${message.incarnation} by ${message.by}`
    return message.type === 'dead' ? `dead ${message.id}@${message.incarnation}` : message.type
  })
}

test('each update is transmitted up to the limit and then dropped', () => {
  const queue = new BroadcastQueue()
  queue.put(dead(2))
  for (let i = 0; i < 3; i++) expect(taken(queue)).toEqual(['dead h2@1'])
  expect(taken(queue)).toEqual([])
  expect([queue.empty, queue.size]).toEqual([true, 0])
})

test('the least transmitted updates come first, and among those the newest', () => {
  const queue = new BroadcastQueue()
  queue.put(dead(2))
  queue.put(dead(3))
  const one = queue.take(10_000, 3)[0]!.length
  queue.put(dead(4))
  expect(taken(queue, one)).toEqual(['dead h4@1'])
  expect(taken(queue, 2 * one + 1).length).toBe(2)
  expect(taken(queue, one - 1)).toEqual([])
})

test('an update replaces earlier ones about its node, except suspicions from other accusers', () => {
  const queue = new BroadcastQueue()
  queue.put(suspect(2, 3))
  queue.put(suspect(2, 4))
  queue.put(suspect(2, 3, 2))
  expect(taken(queue).toSorted()).toEqual(['suspect h2@1 by h4', 'suspect h2@2 by h3'])
  queue.put(dead(2, 2))
  expect(taken(queue)).toEqual(['dead h2@2'])
  expect(queue.size).toBe(1)
  queue.drop(host(2))
  expect(taken(queue)).toEqual([])
})

test('the size limit is never exceeded, and no update starves', () => {
  const random = seededRandom(1)
  const queue = new BroadcastQueue()
  const transmissions = new Map<string, number>()
  for (let i = 0; i < 200; i++) queue.put(dead(100 + i, 10 ** random.below(9)))
  for (let i = 0; !queue.empty && i < 1_000; i++) {
    const bytesMax = 20 + random.below(200)
    const bytes = queue.take(bytesMax, 4)
    expect(bytes.reduce((sum, { length }) => sum + length, 0)).toBeLessThanOrEqual(bytesMax)
    for (const encoded of bytes) {
      const key = Buffer.from(encoded).toString('hex')
      transmissions.set(key, (transmissions.get(key) ?? 0) + 1)
    }
  }
  expect(queue.empty).toBe(true)
  expect([...transmissions.values()]).toEqual(Array.from({ length: 200 }, () => 4))
})

test('lowering the limit drops updates that have already reached it', () => {
  const queue = new BroadcastQueue()
  queue.put(dead(2))
  taken(queue, 10_000, 8)
  taken(queue, 10_000, 8)
  expect(taken(queue, 10_000, 2)).toEqual([])
  expect(queue.empty).toBe(true)
})
