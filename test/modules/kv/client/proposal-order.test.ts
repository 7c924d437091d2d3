/**
 * Runs the client's order against ranges that split and merge, and that have the real table of client sessions. Any
 * batch may be delayed, repeated or lost, and any command may be abandoned at any time.
 */

import * as fc from 'fast-check'
import { afterEach, describe, expect, test, vi } from 'vitest'
import { ProposalOrder } from '../../../../src/kv/client/core/proposal-order.ts'
import { type Call, ProposalStream } from '../../../../src/kv/client/core/proposal-stream.ts'
import { RangeCache } from '../../../../src/kv/client/range-cache.ts'
import { within } from '../../../../src/kv/engine/bytes.ts'
import { ClientSessions, STREAM_LIMITS } from '../../../../src/kv/range/client-sessions.ts'
import type { RangeDescriptor } from '../../../../src/kv/range/coprocessor.ts'
import type { Run } from '../../../../src/kv/range/entry.ts'

const KEYS = [0, 1, 2, 3].map((byte) => Uint8Array.of(byte))
const LIMITS = { batchCommandsMax: 2, batchBytesMax: 100, windowBytesMax: 4 }

/** A command is its position in the call order. */
type Stream = ProposalStream<number, null>

interface Range {
  descriptor: RangeDescriptor
  sessions: ClientSessions
}

interface Packet {
  stream: Stream
  attempt: number
  answered: number
  descriptor: RangeDescriptor
  run: Run
  keys: Uint8Array[]
  commands: number[]
}

function newRange(id: string, version: number, start?: Uint8Array, end?: Uint8Array): Range {
  return {
    descriptor: { id, service: 'inbox', epoch: { version, confVersion: 1 }, start, end, replicas: [] },
    sessions: new ClientSessions({ service: 'inbox', range: id }, null, STREAM_LIMITS),
  }
}

function pick<Item>(items: readonly Item[], choice: number): Item | undefined {
  return items[choice % items.length]
}

/** The methods that take a `choice` are the steps of a history. */
class Model {
  readonly order = new ProposalOrder<number, null>('c')
  readonly cache = new RangeCache()
  readonly ranges = [newRange('r0', 1)]
  /** Every batch that was ever sent. */
  readonly packets: Packet[] = []
  readonly applied = KEYS.map((): number[] => [])
  readonly outcomes = new Map<number, 'ok' | 'failed'>()
  calls = 0
  #rangeIds = 0

  constructor() {
    this.learnAll()
  }

  call(choice: number): void {
    const key = pick(KEYS, choice)!
    const state = { deadlineMs: 0, independent: null, number: 0, received: null, answered: false, response: null }
    this.order.open(this.cache.locate(key)!).push({ key, command: this.calls++, done() {}, tag: 0, bytes: 1, ...state })
  }

  flush(): void {
    for (const queued of [...this.order.all()]) {
      const stream = queued.closed ? null : this.order.sender(queued)
      if (stream === null) continue
      for (let batch = stream.nextBatch(LIMITS); batch !== null; batch = stream.nextBatch(LIMITS)) {
        const { attempt, answered, descriptor } = stream
        this.packets.push({ stream, attempt, answered, descriptor, ...batch })
      }
    }
  }

  deliver(choice: number): void {
    const packet = pick(this.packets.slice(-4), choice)
    if (packet !== undefined) this.#deliver(packet, true)
  }

  deliverWithoutResponse(choice: number): void {
    const packet = pick(this.packets, choice)
    if (packet !== undefined) this.#deliver(packet, false)
  }

  resend(choice: number): void {
    pick(this.#busy(), choice)?.rewind()
  }

  /** Fails one command, as after a refusal, a cancellation, or the timeout of an independent one. */
  failOne(choice: number): void {
    const command = pick(this.#pending(), choice)
    for (const stream of this.#busy()) this.#abandon(stream, (call) => call.command === command, null)
  }

  timeOut(choice: number): void {
    const stream = pick(this.#busy(), choice)
    if (stream !== undefined)
      this.#abandon(
        stream,
        () => true,
        () => true,
      )
  }

  /** Splits at a key, or merges if a range already starts there. The client does not notice. */
  resize(choice: number): void {
    const key = pick(KEYS.slice(1), choice)!
    const at = this.ranges.findIndex(({ descriptor }) => within(key, descriptor))
    const range = this.ranges[at]!
    const { start, end, epoch } = range.descriptor
    const left = start === key ? this.ranges[at - 1]! : range
    const version = Math.max(epoch.version, left.descriptor.epoch.version) + 1
    left.descriptor = { ...left.descriptor, epoch: { ...epoch, version }, end: left === range ? key : end }
    if (left === range) {
      const right = newRange(`r${++this.#rangeIds}`, version, key, end)
      range.sessions.copyTo(right.sessions, [])
      this.ranges.splice(at + 1, 0, right)
    } else {
      left.sessions.absorb(range.sessions, [])
      this.ranges.splice(at, 1)
    }
  }

  resizeAndLearn(choice: number): void {
    this.resize(choice)
    this.learnAll()
  }

  learnOne(choice: number): void {
    this.#learn([pick(this.ranges, choice)!])
  }

  learnAll(): void {
    this.#learn(this.ranges)
  }

  /** Finishes all commands without further faults. Every old batch then arrives once more. */
  finish(): void {
    this.learnAll()
    for (let round = 0; round <= 2 * this.calls && this.#busy().length > 0; round++) {
      const sent = this.packets.length
      for (const stream of this.order.all()) stream.rewind()
      this.flush()
      for (const packet of this.packets.slice(sent)) this.#deliver(packet, true)
    }
    for (const packet of this.packets) this.#deliver(packet, false)
  }

  #learn(ranges: readonly Range[]): void {
    if (!this.cache.update(ranges.map(({ descriptor }) => descriptor))) return
    this.order.reroute(this.cache)
    for (const stream of [...this.order.all()]) this.#release(stream)
  }

  #deliver({ stream, attempt, answered, descriptor, run, keys, commands }: Packet, responds: boolean): void {
    const range = this.ranges.find((each) => each.descriptor.id === descriptor.id)
    if (range?.descriptor.epoch.version !== descriptor.epoch.version) return
    if (!keys.every((key) => within(key, range.descriptor))) return
    const { repeated, error } = range.sessions.admit(run, 0, [])
    if (error === null) for (let at = repeated; at < run.count; at++) this.applied[keys[at]![0]!]!.push(commands[at]!)
    if (!responds || run.stream !== stream.stream) return
    if (error === null) {
      stream.answer(
        run,
        commands.map(() => null),
      )
      this.#release(stream)
    } else if (attempt === stream.attempt) {
      if ((error.hint as { applied: number }).applied < answered) this.order.renew(stream)
      stream.rewind()
    }
  }

  #abandon(stream: Stream, ...matchers: [(call: Call<number, null>) => boolean, (() => boolean) | null]): void {
    for (const call of this.order.abandon(stream, ...matchers)) this.#end(call, 'failed')
    this.#release(stream)
  }

  #release(stream: Stream): void {
    for (let call = stream.shiftAnswered(); call !== null; call = stream.shiftAnswered()) this.#end(call, 'ok')
    this.order.settle(stream)
  }

  #end({ command }: Call<number, null>, outcome: 'ok' | 'failed'): void {
    if (this.outcomes.has(command)) throw new Error(`Command ${command} has two outcomes`)
    this.outcomes.set(command, outcome)
  }

  #busy(): Stream[] {
    return [...this.order.all()].filter(({ length }) => length > 0)
  }

  #pending(): number[] {
    return Array.from({ length: this.calls }, (_, command) => command).filter((command) => !this.outcomes.has(command))
  }
}

/** How often each step occurs. In the first mix many commands fail, and in the second the client's cache is stale. */
const WEIGHTS = {
  call: [6, 6],
  flush: [6, 6],
  deliver: [2, 8],
  deliverWithoutResponse: [1, 1],
  resend: [1, 1],
  failOne: [4, 2],
  timeOut: [1, 1],
  resize: [0, 3],
  resizeAndLearn: [3, 1],
  learnOne: [0, 4],
}
type Step = keyof typeof WEIGHTS

function histories(mix: number): fc.Arbitrary<[Step, number][]> {
  const steps = Object.entries(WEIGHTS).flatMap(([step, weights]) => Array<Step>(weights[mix]!).fill(step as Step))
  return fc.array(fc.tuple(fc.constantFrom(...steps), fc.nat(59)), { maxLength: 150, size: 'max' })
}

function checkHistory(history: readonly [Step, number][]): void {
  const model = new Model()
  for (const [step, choice] of history) model[step](choice)
  model.finish()
  for (const commands of model.applied) {
    if (commands.some((command, at) => at > 0 && command <= commands[at - 1]!)) {
      throw new Error(`A key's commands were applied out of order or twice: ${commands}`)
    }
  }
  const applied = model.applied.flat()
  for (let command = 0; command < model.calls; command++) {
    const outcome = model.outcomes.get(command)
    if (outcome === undefined) throw new Error(`Command ${command} never finishes`)
    if (outcome === 'ok' && !applied.includes(command)) throw new Error(`Command ${command} succeeded, but is lost`)
  }
}

describe("a key's commands are applied in call order and at most once, and each one that succeeds is applied", () => {
  const property = fc.property(fc.oneof(histories(0), histories(1)), checkHistory)
  test('in 2,000 histories', () => fc.assert(property, { numRuns: 2_000 }))
  test('in 100,000 histories', { tags: 'long', timeout: 600_000 }, () => fc.assert(property, { numRuns: 100_000 }))

  test('if a command moves from a range that has applied an earlier one since their split', () => {
    const history =
      'resize 0, call 1, learnOne 1, resize 2, call 3, resize 1, flush, learnOne 3, learnOne 1, flush, deliver 41, ' +
      'call 2, flush, deliver 29, resizeAndLearn 2'
    const steps = history.split(', ').map((step) => step.split(' '))
    expect(() => checkHistory(steps.map(([step, choice]) => [step as Step, Number(choice)]))).not.toThrow()
  })
})

describe('the property finds', () => {
  afterEach(() => vi.restoreAllMocks())
  const property = fc.property(histories(0), checkHistory)
  const violation = () =>
    fc.assert(property, { numRuns: 20_000, endOnFailure: true }).then(
      () => 'none',
      (error) => String(error.cause),
    )

  test('a fence that counts as soon as it is queued', async () => {
    const { takeOver } = ProposalStream.prototype
    const { get } = Object.getOwnPropertyDescriptor(ProposalStream.prototype, 'needsFence')!
    const fenced = new WeakSet<object>()
    vi.spyOn(ProposalStream.prototype, 'takeOver').mockImplementation(function (this: Stream, ...args) {
      fenced.add(this)
      takeOver.apply(this, args)
    })
    vi.spyOn(ProposalStream.prototype, 'needsFence', 'get').mockImplementation(function (this: Stream) {
      return !fenced.has(this) && get!.call(this)
    })
    expect(await violation()).toContain('out of order')
  })

  test('a fence that is sent by the queue of another key', async () => {
    const { abandon } = ProposalOrder.prototype
    vi.spyOn(ProposalOrder.prototype, 'abandon').mockImplementation(function (this: Model['order'], stream, ...rest) {
      const calls = abandon.call(this, stream, ...rest)
      stream.abandonedKeys.clear()
      return calls
    })
    expect(await violation()).toContain('out of order')
  })

  test('a sent command that gets a new number', async () => {
    vi.spyOn(ProposalStream.prototype, 'hasSent').mockReturnValue(false)
    expect(await violation()).toContain('out of order or twice')
  })
})
