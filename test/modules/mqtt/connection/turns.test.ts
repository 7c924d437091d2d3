import { describe, expect, test } from 'vitest'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { FlushQueue } from '../../../../src/mqtt/connection/flush-queue.ts'
import { WriteBuffer } from '../../../../src/mqtt/connection/write-buffer.ts'
import { LocalClients } from '../../../../src/mqtt/lifecycle/local-clients.ts'
import { Loop } from '../../../support/scheduler.ts'
import { FakeSubscriber } from '../routing/fake-subscriber.ts'
import { identityOf } from '../session/values.ts'
import { Harness } from './harness.ts'

const LIMIT_MS = 5

describe('the flush queue', () => {
  function setup() {
    const loop = new Loop()
    const queue = new FlushQueue(loop.defer)
    const writes: string[] = []
    const output = (name: string) => {
      const write = (buffer: Buffer) => {
        writes.push(`${name}:${buffer.length}`)
        return true
      }
      return new WriteBuffer({ write, writableBytes: 0 }, queue)
    }
    return { loop, queue, writes, output }
  }
  const bytes = Buffer.alloc(1 << 20)

  test('writes at the end of a read while the loop is quiet', () => {
    const { queue, writes, output, loop } = setup()
    output('a').append(bytes, 0, 10)
    queue.readEnded()
    expect(writes).toEqual(['a:10'])
    loop.turn()
    expect(writes).toEqual(['a:10'])
  })

  test('writes once per turn while the loop is busy', () => {
    const { queue, writes, output, loop } = setup()
    const [a, b] = [output('a'), output('b')]
    for (let read = 0; read < 4; read++) queue.readEnded()
    loop.turn()
    for (let read = 0; read < 4; read++) {
      a.append(bytes, 0, 10)
      b.append(bytes, 0, 1)
      queue.readEnded()
    }
    expect(writes).toEqual([])
    loop.turn()
    expect(writes).toEqual(['a:40', 'b:4'])
    // A turn with few reads makes the next one quiet.
    queue.readEnded()
    loop.turn()
    a.append(bytes, 0, 2)
    queue.readEnded()
    expect(writes).toEqual(['a:40', 'b:4', 'a:2'])
  })

  test('writes early if much output is buffered', () => {
    const { queue, writes, output, loop } = setup()
    for (let read = 0; read < 4; read++) queue.readEnded()
    loop.turn()
    const outputs = Array.from({ length: 33 }, (_, i) => output(String(i)))
    for (const each of outputs.slice(0, 32)) each.append(bytes, 0, bytes.length)
    queue.flushIfFull()
    queue.readEnded()
    expect(writes).toEqual([])
    outputs[32]!.append(bytes, 0, 1)
    queue.flushIfFull()
    expect(writes).toHaveLength(33)
    expect(queue.pendingBytes).toBe(0)
  })

  test('checks the buffered total at the end of a read too', () => {
    const { queue, writes, output, loop } = setup()
    for (let read = 0; read < 4; read++) queue.readEnded()
    loop.turn()
    for (let i = 0; i < 33; i++) output(String(i)).append(bytes, 0, bytes.length)
    queue.readEnded()
    expect(writes).toHaveLength(33)
  })

  test('output added during a flush is written in the next turn', () => {
    const { writes, output, loop } = setup()
    const [a, b] = [output('a'), output('b')]
    a.onRoom = () => {
      a.onRoom = null
      b.append(bytes, 0, 3)
      a.append(bytes, 0, 4)
    }
    a.append(bytes, 0, 1)
    loop.turn()
    expect(writes).toEqual(['a:1'])
    loop.turn()
    expect(writes).toEqual(['a:1', 'b:3', 'a:4'])
    expect(loop.planned).toBe(0)
  })
})

describe('the registry', () => {
  const tenant = 't' as TenantId
  const registered = (name: string, log: string[]) => ({
    takeOver: async () => void log.push(name),
  })

  test('each of three connections takes over the previous one', async () => {
    const log: string[] = []
    const registry = new LocalClients()
    const [a, b, c] = ['a', 'b', 'c'].map((name) => registered(name, log))
    expect(registry.claim(tenant, 'id', a!)).toBeNull()
    expect(registry.claim(tenant, 'id', b!)).toBeInstanceOf(Promise)
    expect(registry.claim(tenant, 'id', c!)).toBeInstanceOf(Promise)
    expect(log).toEqual(['a', 'b'])
    expect(registry.get(tenant, 'id')).toBe(c)
    // Releasing a replaced connection has no effect.
    registry.release(tenant, 'id', a!)
    registry.release(tenant, 'id', b!)
    expect(registry.get(tenant, 'id')).toBe(c)
    expect(registry.claim(tenant, 'id', c!)).toBeNull()
    registry.release(tenant, 'id', c!)
    expect([registry.get(tenant, 'id'), registry.count(tenant)]).toEqual([undefined, 0])
    expect(registry.claim(tenant, 'id', a!)).toBeNull()
  })

  test('keeps tenants apart, and counts each', () => {
    const log: string[] = []
    const registry = new LocalClients()
    const other = 'other' as TenantId
    const [a, b, c] = ['a', 'b', 'c'].map((name) => registered(name, log))
    void registry.claim(tenant, 'id', a!)
    expect(registry.claim(other, 'id', b!)).toBeNull()
    void registry.claim(other, 'id2', c!)
    expect([registry.count(tenant), registry.count(other), log]).toEqual([1, 2, []])
    expect([...registry.all()]).toEqual([a, b, c])
    registry.release(other, 'id', b!)
    expect(registry.count(other)).toBe(1)
  })
})

describe('a very expensive publish defers the next one to a later turn', () => {
  /**
   * Sends ten publishes in one read and returns how many were handled synchronously. Each one calls `spend` to use up a
   * turn.
   */
  async function handledAtOnce(harness: Harness, topics: (i: number) => string, spending: (spend: () => void) => void) {
    const publisher = await harness.connect()
    let spent = 0
    const { monotonic } = harness.clock
    Object.assign(harness.clock, { monotonic: () => monotonic() + spent * 2 * LIMIT_MS })
    spending(() => void spent++)
    const packets = Array.from({ length: 10 }, (_, i) => publisher.publishOf(topics(i), '', { qos: 1 }))
    publisher.send(...packets)
    const atOnce = spent
    await harness.until(() => spent === 10)
    await harness.settle()
    expect(publisher.lines()).toEqual(packets.map(({ packetId }) => `puback ${packetId}`))
    return atOnce
  }

  test('because its topic is not cached and many filters match', async () => {
    const harness = await new Harness().start()
    const match = harness.dist.match.bind(harness.dist)
    const spending = (spend: () => void) => {
      harness.dist.match = (tenant, topic) => {
        spend()
        return match(tenant, topic)
      }
    }
    expect(await handledAtOnce(harness, (i) => `t/${i}`, spending)).toBe(1)
  })

  test('because it has many subscribers', async () => {
    const harness = await new Harness().start()
    const subscribers = Array.from({ length: 1_000 }, (_, i) => new FakeSubscriber(`s${i}`))
    const options = { qos: 1, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
    for (const who of subscribers) harness.table.subscribe(identityOf().tenant, 't', who, options, () => {})
    await harness.settle()
    const spending = (spend: () => void) => {
      subscribers[0]!.deliver = spend
    }
    // The budget is checked at the start of each publish, so the second one still completes.
    expect(await handledAtOnce(harness, () => 't', spending)).toBe(2)
  })
})
