import { ok } from 'node:assert/strict'
import { describe, expect, test } from 'vitest'
import { type Random, seededRandom } from '../../../../src/base/time/clock.ts'
import { FlushQueue } from '../../../../src/mqtt/connection/flush-queue.ts'
import { WriteBuffer } from '../../../../src/mqtt/connection/write-buffer.ts'
import { MemoryAccount } from '../../../../src/mqtt/memory/account.ts'
import { MemoryBudget } from '../../../../src/mqtt/memory/budget.ts'
import { seeds } from '../../../simulation/simulator/seeds.ts'
import { FakeTransport } from './fake-transport.ts'

/** A transport that records the raw bytes written. */
class Sink extends FakeTransport {
  readonly written: Buffer[] = []
  writtenBytes = 0

  override write(buffer: Buffer): boolean {
    this.written.push(Buffer.from(buffer))
    this.writtenBytes += buffer.length
    return super.write(buffer)
  }

  get bytes(): Buffer {
    return Buffer.concat(this.written)
  }
}

function setup() {
  const turns: (() => void)[] = []
  const queue = new FlushQueue((callback) => turns.push(callback))
  const sink = new Sink()
  const turn = () => {
    for (const callback of turns.splice(0)) callback()
  }
  return { queue, sink, output: new WriteBuffer(sink, queue), turn }
}

function anyBytes(random: Random, size: number): Buffer {
  // Words of four random bytes: no two parts look alike, and making them costs little.
  const words = new Uint32Array(Math.ceil(size / 4))
  for (let i = 0; i < words.length; i++) words[i] = random.below(2 ** 32)
  return Buffer.from(words.buffer, 0, size)
}

describe('output', () => {
  test('of one turn is sent with one write', () => {
    const { output, sink, turn } = setup()
    for (const word of ['one ', 'two ', 'three']) output.append(Buffer.from(word), 0, word.length)
    expect(sink.written).toEqual([])
    expect(output.waitingBytes).toBe(13)
    turn()
    expect(sink.written.map(String)).toEqual(['one two three'])
    expect(output.waitingBytes).toBe(0)
  })

  test('to thousands of clients in one turn needs no new memory', () => {
    const { queue, turn } = setup()
    const outputs = Array.from({ length: 4_000 }, () => new WriteBuffer(new Sink(), queue))
    const slabsOfTurn = () => {
      const slabs = outputs.map((output) => {
        output.append(Buffer.alloc(100), 0, 100)
        return output.buffer
      })
      turn()
      return slabs
    }
    const first = new Set(slabsOfTurn())
    expect(slabsOfTurn().filter((slab) => !first.has(slab)).length).toBe(0)
  })

  test('over TLS is held to its share of short memory only after some turns without progress', () => {
    const { queue, sink, turn } = setup()
    const budget = new MemoryBudget()
    budget.setLimit({ bytes: 8_000, heapBytes: 8_000 })
    const memory = new MemoryAccount(budget, 'output')
    memory.charge(0, 5_000)
    const output = new WriteBuffer(sink, queue, undefined, memory)
    output.isEncrypted = sink.stuck = true
    output.append(Buffer.alloc(1_500), 0, 1_500)
    const isFull = [0, 1, 2, 3].map(() => {
      const result = output.isFull(100, 1_000_000)
      queue.readEnded()
      turn()
      return result
    })
    expect(isFull).toEqual([false, false, false, true])
  })

  test('queued behind unsent bytes uses little more memory than its size', () => {
    const { output, sink, turn } = setup()
    const held = new Set<ArrayBufferLike>()
    const write = sink.write.bind(sink)
    sink.write = (buffer) => {
      held.add(buffer.buffer)
      return write(buffer)
    }
    sink.onDrain = () => output.drained()
    sink.stuck = true
    const packet = Buffer.alloc(20, 'p')
    for (let i = 0; i < 1_000; i++) {
      output.append(packet, 0, packet.length)
      turn()
    }
    expect(output.waitingBytes).toBe(20_000)
    const heldBytes = [...held].reduce((sum, { byteLength }) => sum + byteLength, 0)
    expect(heldBytes).toBeLessThan(100_000)
    sink.drain()
    expect(sink.bytes).toEqual(Buffer.alloc(20_000, 'p'))
  })

  test('small packets are coalesced for a client that does not read', () => {
    const { output, sink, turn } = setup()
    sink.onDrain = () => output.drained()
    sink.stuck = true
    const answer = (count: number) => {
      for (let i = 0; i < count; i++) {
        output.append(Buffer.from('ab'), 0, 2)
        turn()
      }
    }
    answer(10_000)
    expect(output.waitingBytes).toBe(20_000)
    expect(sink.written.length).toBeLessThan(60)
    sink.drain()
    expect([output.waitingBytes, sink.writtenBytes]).toEqual([0, 20_000])
    answer(1)
    expect(sink.writtenBytes).toBe(20_002)
    sink.stuck = true
    answer(20)
    expect(sink.writtenBytes).toBeLessThan(20_042)
    output.flushAll()
    expect(String(sink.bytes)).toBe('ab'.repeat(10_021))
  })

  test('a transport that never completes writes synchronously, such as TLS, does not use one slab per write', () => {
    const queue = new FlushQueue(() => {})
    const held = new Set<ArrayBufferLike>()
    const sink = {
      writableBytes: 0,
      write({ buffer, length }: Buffer) {
        held.add(buffer)
        this.writableBytes = length
        return true
      },
    }
    const output = new WriteBuffer(sink, queue)
    for (let i = 0; i < 100; i++) {
      output.append(Buffer.alloc(30), 0, 30)
      queue.flush()
      sink.writableBytes = 0
    }
    expect(held.size).toBeLessThanOrEqual(3)
  })

  test('the unused part of a reservation is returned', () => {
    const { output, sink, turn } = setup()
    const at = output.reserve(5)
    output.buffer!.write('ack', at)
    output.shrink(2)
    output.append(Buffer.from('!'), 0, 1)
    expect(output.pendingBytes).toBe(4)
    turn()
    expect(String(sink.bytes)).toBe('ack!')
  })

  test('after close, nothing is written or buffered', () => {
    const { output, sink, queue, turn } = setup()
    output.append(Buffer.from('lost'), 0, 4)
    output.close()
    expect([queue.pendingBytes, output.pendingBytes]).toEqual([0, 0])
    output.append(Buffer.from('late'), 0, 4)
    turn()
    expect([sink.written, queue.pendingBytes, output.pendingBytes]).toEqual([[], 0, 0])
    expect(output.isFull(1, 4)).toBe(false)
  })

  test('is full only if the client has not read earlier output', () => {
    const { output, sink } = setup()
    output.append(Buffer.alloc(90), 0, 90)
    expect(output.isFull(10, 100)).toBe(false)
    expect(sink.written).toEqual([])
    expect(output.isFull(11, 100)).toBe(false) // flushed now, and accepted synchronously
    expect(sink.bytes.length).toBe(90)
    expect(output.isFull(1000, 100)).toBe(false)
    sink.stuck = true
    output.append(Buffer.alloc(90), 0, 90)
    expect(output.isFull(10, 100)).toBe(false)
    expect(output.isFull(11, 100)).toBe(true)
    expect(output.unsentBytes).toBe(90)
    sink.drain()
    expect(output.isFull(11, 100)).toBe(false) // seen without a drain event
  })

  test('calls back when buffer space is free again', () => {
    const { output, sink, turn } = setup()
    let told = 0
    output.onRoom = () => told++
    output.append(Buffer.from('x'), 0, 1)
    expect(told).toBe(0)
    turn()
    expect(told).toBe(1)
    sink.onDrain = () => output.drained()
    sink.drain()
    expect(told).toBe(2)
    output.close()
    expect(output.onRoom).toBeNull()
  })

  for (const seed of seeds(10)) {
    test(`is byte for byte what was appended, and no buffer changes while it is sent, seed=${seed}`, () => {
      const random = seededRandom(seed)
      const { queue, turn } = setup()
      const outputs = [1, 2, 3].map(() => {
        const sink = new Sink()
        const output = new WriteBuffer(sink, queue)
        sink.onDrain = () => output.drained()
        return { sink, output, expected: [] as Buffer[], appended: 0 }
      })
      const sizes = [1, 5, 23, 24, 200, 511, 512, 513, 4095, 4096, 4097, 20_000, 65_535, 65_536, 65_537, 150_000]
      for (let i = 0; i < 1000; i++) {
        const each = outputs[random.below(3)]!
        const { sink, output, expected } = each
        const before = expected.length
        const dice = random.below(100)
        const size = random.below(20) === 0 ? sizes[random.below(sizes.length)]! : 1 + random.below(400)
        if (dice < 50) {
          const source = anyBytes(random, size + 10)
          output.append(source, 5, 5 + size)
          expected.push(Buffer.from(source.subarray(5, 5 + size)))
          source.fill(0)
        } else if (dice < 60) {
          const packet = anyBytes(random, size)
          output.append(packet, 0, size)
          expected.push(packet)
        } else if (dice < 70) {
          const bytes = anyBytes(random, size)
          const at = output.reserve(size + 3)
          bytes.copy(output.buffer!, at)
          output.shrink(3)
          expected.push(bytes)
        } else if (dice < 78) sink.stuck = true
        else if (dice < 86) sink.drain()
        else if (dice < 92) output.flush()
        else turn()
        if (expected.length > before) each.appended += expected[before]!.length
        ok(output.pendingBytes + sink.writtenBytes === each.appended)
        ok(queue.pendingBytes === outputs.reduce((sum, one) => sum + one.output.pendingBytes, 0))
      }
      queue.flush()
      for (const { sink, expected } of outputs) {
        sink.drain() // compares what was held with what was handed over
        ok(sink.bytes.equals(Buffer.concat(expected)))
      }
      ok(queue.pendingBytes === 0)
    })
  }
})
