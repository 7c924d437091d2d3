import { describe, expect, test } from 'vitest'
import { type Random, seededRandom } from '../../../../src/base/time/clock.ts'
import { LINGER_MS } from '../../../../src/mqtt/listener/socket-transport.ts'
import { Channel } from '../../../../src/mqtt/listener/tls-offload/channel.ts'
import { bridge } from '../../../../src/mqtt/listener/tls-offload/pipe.ts'
import { PAYLOAD_BYTES_MAX, type Stream, WINDOW_BYTES } from '../../../../src/mqtt/listener/tls-offload/stream.ts'
import { ManualClock } from '../../../plugin/helpers.ts'
import { seeds } from '../../../sim/seeds.ts'

/** One direction of a pipe. Like a full socket, it keeps the written buffers uncopied until it delivers them. */
class Pipe {
  onData: (buffer: Buffer) => void = () => {}
  onDrain = () => {}
  writableBytes = 0
  writes = 0
  other!: Pipe
  readonly #waiting: Buffer[] = []

  write(buffer: Buffer): boolean {
    this.writes++
    this.#waiting.push(buffer)
    this.writableBytes += buffer.length
    return false
  }

  pass(bytesMax: number): void {
    const first = this.#waiting[0]
    if (first === undefined) return
    const read = Buffer.from(first.subarray(0, bytesMax))
    if (read.length === first.length) this.#waiting.shift()
    else this.#waiting[0] = first.subarray(read.length)
    this.writableBytes -= read.length
    this.other.onData(read)
    read.fill(0xee)
    if (this.writableBytes === 0) this.onDrain()
  }
}

/** One end of a stream, and what it saw. */
class End {
  readonly stream: Stream
  readonly sent: Buffer[] = []
  readonly received: Buffer[] = []
  readonly reported: string[] = []
  paused = false

  constructor(channel: Channel, id: number) {
    this.stream = channel.open(id, () => this.reported.push('released'))
    this.stream.onClose = (error) => this.reported.push(`closed ${(error as NodeJS.ErrnoException)?.code ?? error}`)
    this.stream.onDrain = () => this.reported.push('drained')
    this.listen()
  }

  get bytes(): number {
    return this.received.reduce((sum, { length }) => sum + length, 0)
  }

  listen(): void {
    this.stream.onData = (buffer) => {
      if (this.paused) throw new Error('Bytes came while it was paused')
      this.received.push(Buffer.from(buffer))
    }
  }

  write(buffer: Buffer): boolean {
    this.sent.push(buffer)
    return this.stream.write(buffer)
  }

  pause(paused = true): void {
    this.paused = paused
    if (paused) this.stream.pause()
    else this.stream.resume()
  }

  hasAllOf({ sent }: End): boolean {
    return Buffer.concat(this.received).equals(Buffer.concat(sent))
  }
}

class Rig {
  readonly clock = new ManualClock()
  readonly pipes = [new Pipe(), new Pipe()] as const
  readonly notes: unknown[] = []
  readonly #deferred: (() => void)[] = []
  readonly channels = this.pipes.map((pipe, i) => {
    pipe.other = this.pipes[1 - i]!
    const defer = (callback: () => void) => void this.#deferred.push(callback)
    return new Channel({ pipe, clock: this.clock, defer, onControl: (id, note) => this.notes.push([id, note]) })
  })
  #lastId = 0

  open(): [End, End] {
    const id = ++this.#lastId
    return [new End(this.channels[0]!, id), new End(this.channels[1]!, id)]
  }

  endTurn(): void {
    for (const callback of this.#deferred.splice(0)) callback()
  }

  settle(): void {
    while (this.#deferred.length > 0 || this.pipes.some(({ writableBytes }) => writableBytes > 0)) {
      this.endTurn()
      for (const pipe of this.pipes) pipe.pass(65_536)
    }
  }
}

/** Random bytes, so that different slices have different contents. */
const NOISE = (() => {
  const random = seededRandom(0)
  return Buffer.from(Array.from({ length: 2 ** 19 }, () => random.below(256)))
})()

function someBytes(random: Random): Buffer {
  const start = random.below(2 ** 17)
  return NOISE.subarray(start, start + random.below(2 ** (1 + random.below(18))))
}

describe('with random writes, pauses and splits', () => {
  test.each(seeds(40, 8))('all bytes arrive in order, then the end, and nothing is left: seed=%i', (seed) => {
    const random = seededRandom(seed)
    const rig = new Rig()
    const pairs = Array.from({ length: 1 + random.below(6) }, () => rig.open())
    const ends = pairs.flat()
    for (let step = 0; step < 1_000; step++) {
      const end = ends[random.below(ends.length)]!
      const kind = random.below(8)
      if (kind < 2) end.write(someBytes(random))
      else if (kind === 2) end.pause(!end.paused)
      else if (kind === 3) rig.endTurn()
      else rig.pipes[kind % 2]!.pass(1 + random.below(2 ** (1 + random.below(18))))
    }
    for (const end of ends) {
      end.paused = false
      end.stream.onEnd = () => {}
      end.stream.finish(null)
      end.listen()
    }
    rig.settle()
    for (const [a, b] of pairs) expect([a.hasAllOf(b), b.hasAllOf(a)]).toEqual([true, true])
    for (const { reported } of ends)
      expect(reported.filter((word) => word !== 'drained')).toEqual(['released', 'closed null'])
    expect(rig.channels.map(({ streams }) => streams)).toEqual([0, 0])
  })
})

test('all streams of a turn share one write', () => {
  const rig = new Rig()
  for (let i = 0; i < 100; i++) expect(rig.open()[0].write(Buffer.from('x'))).toBe(true)
  rig.endTurn()
  expect(rig.pipes[0].writes).toBe(1)
})

test('a retained view of input does not keep the chunk of the pipe alive', () => {
  const rig = new Rig()
  const kept = new Set<ArrayBufferLike>()
  for (let i = 0; i < 10; i++) {
    const [writer, reader] = rig.open()
    reader.stream.onData = ({ buffer }) => kept.add(buffer)
    writer.write(NOISE)
    rig.settle()
  }
  expect(kept.size).toBe(1)
})

test.each([
  [1_000_000, WINDOW_BYTES + PAYLOAD_BYTES_MAX],
  [1, 1_100],
])('a stalled reader blocks only its own writer: writes of %i bytes', (size, heldMax) => {
  const rig = new Rig()
  const [writer, deaf] = rig.open()
  const [other, reader] = rig.open()
  deaf.pause()
  while (writer.write(Buffer.alloc(size, 7))) rig.settle()
  other.write(NOISE)
  rig.settle()
  expect(reader.hasAllOf(other)).toBe(true)
  expect(writer.sent.length * size - writer.stream.writableBytes).toBeLessThanOrEqual(heldMax)
  expect(writer.reported).toEqual([])
  deaf.pause(false)
  expect(deaf.bytes).toBe(0)
  rig.settle()
  expect([deaf.hasAllOf(writer), writer.stream.writableBytes, writer.reported]).toEqual([true, 0, ['drained']])
})

test('the pipe buffer is bounded: excess output stays in the streams, and all of them make progress', () => {
  const rig = new Rig()
  const pairs = Array.from({ length: 200 }, () => rig.open())
  for (const [writer] of pairs) writer.write(NOISE.subarray(0, 100_000))
  rig.endTurn()
  expect(rig.pipes[0].writableBytes).toBeLessThan(4.5 * 2 ** 20)
  expect(pairs.at(-1)![0].stream.writableBytes).toBe(100_000)
  rig.settle()
  expect(pairs.filter(([writer, reader]) => !reader.hasAllOf(writer))).toEqual([])
})

test('a paused stream gets the end and its error after the last bytes, however late it resumes', () => {
  const rig = new Rig()
  const [node, client] = rig.open()
  node.pause()
  client.write(NOISE)
  client.stream.finish(Object.assign(new Error(), { code: 'ECONNRESET' }))
  rig.settle()
  rig.clock.advance(3_600_000)
  rig.settle()
  expect(node.reported).toEqual([])
  node.pause(false)
  rig.settle()
  expect([node.hasAllOf(client), node.reported]).toEqual([true, ['released', 'closed ECONNRESET']])
  expect(rig.channels.map(({ streams }) => streams)).toEqual([0, 0])
})

test('a bridge applies backpressure instead of buffering', () => {
  const rig = new Rig()
  const [client, socket] = rig.open()
  const [inProcess, node] = rig.open()
  bridge(socket.stream, inProcess.stream)
  for (const end of [client, node]) {
    end.pause()
    end.write(Buffer.concat(Array(4).fill(NOISE)))
  }
  rig.settle()
  for (const { stream } of [client, node]) expect(stream.writableBytes).toBeGreaterThan(3 * NOISE.length)
  for (const end of [client, node]) end.pause(false)
  rig.settle()
  expect([client.hasAllOf(node), node.hasAllOf(client)]).toEqual([true, true])
})

test('end times out if the other side never reads', () => {
  const rig = new Rig()
  const [node, client] = rig.open()
  client.pause()
  node.stream.end(NOISE)
  expect(node.write(Buffer.from('late'))).toBe(false)
  rig.settle()
  rig.clock.advance(LINGER_MS)
  rig.settle()
  expect([node.reported, client.reported]).toEqual(Array(2).fill(['released', 'closed null']))
})

test('a longer time for closing lets a slow reader get the rest', () => {
  const rig = new Rig()
  const [node, client] = rig.open()
  client.stream.pause()
  node.stream.end(NOISE, 2 * LINGER_MS)
  rig.settle()
  rig.clock.advance(LINGER_MS)
  rig.settle()
  client.stream.resume()
  rig.settle()
  expect(client.bytes).toBe(NOISE.length)
})

test('a closed stream gets one asynchronous onClose and no further data', () => {
  const rig = new Rig()
  const [node, client] = rig.open()
  client.write(Buffer.from('on its way'))
  node.stream.destroy()
  node.stream.destroy()
  rig.channels[0]!.fail(new Error('gone'))
  expect(node.reported).toEqual([])
  rig.settle()
  expect([node.reported, node.bytes]).toEqual([['released', 'closed null'], 0])
})

test('a control message that does not fit in a frame is not sent', () => {
  const rig = new Rig()
  const notes = [{ text: 'x'.repeat(PAYLOAD_BYTES_MAX) }, { text: 'ü' }]
  expect(notes.map((note) => rig.channels[0]!.note(7, note))).toEqual([false, true])
  rig.settle()
  expect(rig.notes).toEqual([[7, { text: 'ü' }]])
})
