import { expect } from 'vitest'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { type Message, NO_BYTES, NO_EXPIRY } from '../../../../src/domain/message.ts'
import type { Done } from '../../../../src/kv/client/client.ts'
import { compareBytes, within } from '../../../../src/kv/engine/bytes.ts'
import type { Bounds } from '../../../../src/kv/engine/engine.ts'
import { MemoryEngine } from '../../../../src/kv/engine/memory/engine.ts'
import { rowsOf } from '../../../../src/kv/engine/scan.ts'
import { BoundedReader, cutFor, engineReader, writeWithin } from '../../../../src/kv/range/boundary.ts'
import type { Reader } from '../../../../src/kv/range/coprocessor.ts'
import { dryRun } from '../../../../src/kv/range/reconcile.ts'
import { RESPONSE_CODEC } from '../../../../src/kv/store/transport/response-codec.ts'
import type { AppendOutcome, PartitionRead, Stream, StreamRecord } from '../../../../src/stream/contract.ts'
import { StreamObserver } from '../../../../src/stream/observer.ts'
import { mutate, type StreamRanges } from '../../../../src/stream/ranges.ts'
import type { AppendCommand, StreamCommand, StreamResponse } from '../../../../src/stream/store/codec.ts'
import { streamCoprocessor } from '../../../../src/stream/store/coprocessor.ts'
import type { StreamQuery } from '../../../../src/stream/store/queries.ts'
import { reconcileStreams } from '../../../../src/stream/store/reconcile.ts'
import { isOverRetention } from '../../../../src/stream/store/retention.ts'
import { decodeHead, type Head, headKey, partitionName } from '../../../../src/stream/store/schema.ts'
import { StreamStoreClient } from '../../../../src/stream/store-client.ts'
import { EXISTING_KEY_SPACE } from '../../../support/cluster-of-one.ts'

export const STREAM: Stream = {
  tenant: 'acme' as TenantId,
  name: 'history',
  id: 'abcdefghijkl',
  filters: ['#'],
  retentionMs: 3_600_000,
  retentionBytes: 2 ** 30,
  partitions: 1,
  version: 1,
  createdMs: 0,
  state: 'recording',
  declaredBy: [],
}
export const EVERYTHING: PartitionRead = { filter: null, start: 0, end: null, messagesMax: 1e6, bytesMax: 2 ** 30 }

export function messageOf(topic: string, payload = ''): Message {
  const fields = { qos: 1, retain: false, properties: NO_BYTES, expirySeconds: NO_EXPIRY, timestamp: 1 } as const
  return { ...fields, topic, payload: Buffer.from(payload), publisher: 'p' }
}

/** The real client and state machine over unreplicated ranges, which a test splits and merges directly. */
export class StoreHarness {
  readonly engine = new MemoryEngine()
  readonly cuts: Uint8Array[] = []
  readonly ranges: StreamRanges
  readonly store: StreamStoreClient
  nowMs = 1_700_000_000_000
  /** The storage operations of all commands and queries, and of the most expensive one. */
  work = { total: 0, max: 0 }
  beforeQuery: (query: StreamQuery) => Promise<void> | void = () => {}
  #queue: { key: Uint8Array; command: StreamCommand; done: Done<StreamResponse> }[] = []

  constructor() {
    const mutateWith: StreamRanges['mutateWith'] = (key, command, done) => {
      if (this.#queue.push({ key, command, done }) === 1) queueMicrotask(() => this.#flush())
    }
    const ranges: Pick<StreamRanges, 'mutate' | 'mutateWith' | 'query'> = {
      mutateWith,
      mutate: (key, command) => new Promise((resolve) => mutateWith(key, command, (_, response) => resolve(response))),
      query: async (key, query) => {
        await this.beforeQuery(query)
        const boundary = this.#bounds().find((each) => within(key, each))!
        const context = { nowMs: this.nowMs, boundary }
        return copied(this.#measured(boundary, (reader) => streamCoprocessor.query(copied(query), reader, context)))
      },
    }
    this.ranges = ranges as StreamRanges
    this.store = new StreamStoreClient(this.ranges, EXISTING_KEY_SPACE, new StreamObserver(), () => new Set())
  }

  append(message: Message, dedup: AppendCommand['dedup'] = null, partition = 0, stream = STREAM) {
    const entry = { message, dedup } as Parameters<StreamStoreClient['append']>[2]
    return new Promise<AppendOutcome | null>((resolve) => {
      this.store.append(stream, partition, entry, (_, outcome) => resolve(outcome))
    })
  }

  async readAll(read: Partial<PartitionRead> = {}, partition = 0, stream = STREAM): Promise<StreamRecord[]> {
    const records: StreamRecord[] = []
    for (let left = { ...EVERYTHING, ...read }; ;) {
      const page = await this.store.read(stream, partition, left)
      expect(page.records.length).toBeLessThanOrEqual(left.messagesMax)
      records.push(...page.records)
      if (page.done) return records
      expect(page.next, 'Each page makes progress').not.toBe(left.reverse ? left.end : left.start)
      left = left.reverse ? { ...left, end: page.next } : { ...left, start: page.next }
    }
  }

  /** Does the retention driver's work until none is left. */
  async expire(partition = 0): Promise<void> {
    const name = partitionName(STREAM, partition)
    await mutate(this.ranges, { type: 'expire', name })
    for (let head = this.head(partition); head !== null; head = this.head(partition)) {
      if (head.dropFrom === head.dropTo && !isOverRetention(head, this.nowMs)) return
      const segment = await mutate(this.ranges, { type: 'drop', name, segment: head.dropFrom, end: head.dropTo })
      await mutate(this.ranges, { type: 'dropped', name, segment })
    }
  }

  head(partition = 0): Head | null {
    const stored = this.engine.get('stream', headKey(partitionName(STREAM, partition)))
    return stored === undefined ? null : decodeHead(stored)
  }

  split(near: Uint8Array): void {
    const cut = cutFor(streamCoprocessor, near)!
    expect(cutFor(streamCoprocessor, cut)).toEqual(cut)
    if (!this.cuts.some((each) => compareBytes(each, cut) === 0)) this.cuts.push(new Uint8Array(cut))
    this.cuts.sort(compareBytes)
  }

  rows(): { key: Buffer; value: Buffer }[] {
    const copy = ({ key, value }: Record<'key' | 'value', Uint8Array>) => ({
      key: Buffer.from(key),
      value: Buffer.from(value),
    })
    return Array.from(rowsOf(this.engine.cursor('stream', {})), copy)
  }

  damage(): string[] {
    const reasons: string[] = []
    const report = { damage: (_: unknown, reason: string) => void reasons.push(reason), count() {}, step() {} }
    for (const range of this.#bounds()) dryRun(reconcileStreams, { reader: this.#reader(range), range }, report)
    return reasons
  }

  #bounds(): Bounds[] {
    return [undefined, ...this.cuts].map((start, at) => ({ start, end: this.cuts[at] }))
  }

  #reader(bounds: Bounds): Reader {
    return new BoundedReader(engineReader(this.engine, 'stream'), bounds)
  }

  #flush(): void {
    const queue = this.#queue.splice(0)
    for (const boundary of this.#bounds()) {
      const batch = queue.filter(({ key }) => within(key, boundary))
      if (batch.length === 0) continue
      const commands = streamCoprocessor.decode(streamCoprocessor.encode(batch.map(({ command }) => command)))
      const context = { nowMs: this.nowMs, index: 1, boundary }
      const { writes, responses } = this.#measured(boundary, (reader) =>
        streamCoprocessor.mutate(commands, reader, context),
      )
      if (!writes.every((write) => writeWithin(write, boundary))) throw new Error('A write is outside its range')
      void this.engine.write({ writes: writes.map((write) => ({ family: 'stream', write })), sync: false })
      for (const [at, { done }] of batch.entries()) done(null, copied(responses[at]!), 0)
    }
  }

  #measured<Result>(bounds: Bounds, run: (reader: Reader) => Result): Result {
    const below = this.#reader(bounds)
    let count = 0
    const counted = <Value>(value: Value): Value => {
      count++
      return value
    }
    const result = run({
      get: (key) => counted(below.get(key)),
      cursor: (span) => {
        const cursor = below.cursor(span)
        return {
          get valid() {
            return cursor.valid
          },
          get key() {
            return cursor.key
          },
          get value() {
            return cursor.value
          },
          seek: (key) => counted(cursor.seek(key)),
          seekBefore: (key) => counted(cursor.seekBefore(key)),
          next: () => counted(cursor.next()),
          close: () => cursor.close(),
        }
      },
    })
    this.work = { total: this.work.total + count, max: Math.max(this.work.max, count) }
    return result
  }
}

function copied<Value>(value: Value): Value {
  return RESPONSE_CODEC.decode(RESPONSE_CODEC.encode([value]))[0] as Value
}
