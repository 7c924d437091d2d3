import type {
  Stream,
  StreamPosition,
  StreamReader,
  StreamRecord,
  TakenRecord,
} from '../../../../src/stream/contract.ts'
import type { StreamReaders } from '../../../../src/stream/read/readers.ts'

/** Consumes a reader like a subscription does. `credit` is the number of records that it may still take. */
export class Consumer {
  readonly got: StreamRecord[] = []
  readonly unsettled: TakenRecord[] = []
  readonly reader: StreamReader
  credit: number
  settles = true

  constructor(
    readers: StreamReaders,
    { tenant, name, id, partitions }: Stream,
    options: {
      filter?: string | null
      position?: StreamPosition
      credit?: number
      clientId?: string
      isOrdered?: boolean
    } = {},
  ) {
    const { filter = null, position = { id, offsets: new Array(partitions).fill(0) }, clientId = 'c' } = options
    const subscription = `$stream/${name}`
    this.credit = options.credit ?? Number.POSITIVE_INFINITY
    this.reader = readers.open({
      tenant,
      name,
      filter,
      position,
      isOrdered: options.isOrdered === true,
      clientId,
      subscription,
      readable: () => this.grant(0),
    })
  }

  grant(credit: number): void {
    for (this.credit += credit; this.credit > 0; this.credit--) {
      const record = this.reader.peek()
      if (record === null) return
      const taken = this.reader.take()
      this.got.push(record)
      if (this.settles) this.reader.settle(taken)
      else this.unsettled.push(taken)
    }
  }
}

/** Lists the offsets of records by partition, in the order given. */
export function offsetsOf(records: readonly StreamRecord[]): Record<number, number[]> {
  const offsets: Record<number, number[]> = {}
  for (const { partition, offset } of records) {
    offsets[partition] ??= []
    offsets[partition].push(offset)
  }
  return offsets
}
