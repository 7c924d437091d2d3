import type { Write } from '../../../src/kv/engine/engine.ts'
import type { Coprocessor } from '../../../src/kv/range/coprocessor.ts'
import { createEntryReader, createEntryWriter } from '../../../src/kv/range/wire.ts'

/** A write of one value. With `once`, the range counts how often the key was written. */
export interface Put {
  key: Uint8Array
  /** With `once`, the range stores the count in the first byte. */
  value: Uint8Array
  once: boolean
}

/** A query for the write counts of the keys from `start` on. */
export interface CountQuery {
  start: Uint8Array
  limit: number
}

export interface CountPage {
  /** Key and count. */
  found: [key: Uint8Array, count: number][]
  /** The first key of the next page, or null if this is the last. */
  next: Uint8Array | null
}

/** A minimal key-value coprocessor, so that the benchmark measures only replication and the disk. */
export const records: Coprocessor<Put, number, CountQuery, CountPage, null> = {
  service: 'inbox',
  version: 1,
  encode(commands) {
    const bytes = commands.reduce((sum, { key, value }) => sum + key.length + value.length + 8, 8)
    const writer = createEntryWriter(bytes)
    writer.varint(commands.length)
    for (const { key, value, once } of commands) {
      writer.u8(once ? 1 : 0)
      writer.bytes(key)
      writer.bytes(value)
    }
    return writer.view()
  },
  decode(entry) {
    const reader = createEntryReader(entry)
    const count = reader.varint()
    const commands: Put[] = []
    for (let i = 0; i < count; i++) {
      const once = reader.u8() === 1
      commands.push({ key: reader.bytes(), value: reader.bytes(), once })
    }
    return commands
  },
  mutate(commands, reader, { index }) {
    const writes: Write[] = []
    const responses: number[] = []
    for (const { key, value, once } of commands) {
      if (once) {
        const before = reader.get(key)?.[0] ?? 0
        const counted = new Uint8Array(value)
        counted[0] = before + 1
        writes.push({ type: 'put', key, value: counted })
      } else writes.push({ type: 'put', key, value })
      responses.push(index)
    }
    return { writes, responses, effects: [] }
  },
  query({ start, limit }, reader) {
    const page: CountPage = { found: [], next: null }
    const cursor = reader.cursor()
    for (let on = cursor.seek(start); on; on = cursor.next()) {
      const key = new Uint8Array(cursor.key)
      if (page.found.length === limit) {
        page.next = key
        break
      }
      page.found.push([key, cursor.value[0]!])
    }
    cursor.close()
    return page
  },
  due: () => [],
  nextDueMs: () => null,
}
