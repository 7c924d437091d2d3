/** Lists the keys of a span as if a damaged table file did not exist: see `bad-blocks.ts`. */
import binding from 'rocksdb/binding.js'
import { asBuffer } from '../../../base/bytes/binary.ts'
import { errorMessage } from '../../../base/errors.ts'
import { serveCall } from '../disk/blocking-call.ts'
import type { Bounds } from '../engine.ts'
import { corruptionOf } from './corruption.ts'
import { closeDatabase, openDatabase, withIterator } from './database.ts'
import { linkWithout } from './linked-copy.ts'
import { openOptions } from './tuning.ts'

export interface KeysRequest extends Bounds {
  directory: string
  scratch: string
  family: string
  table: number
}

/** The keys are in Latin-1. */
export type KeysReply = { keys: string[] } | { failure: string }

const KEY_BYTES_MAX = 128 * 1024 * 1024
/** An attempt fails if it meets another damaged file, or if a compaction changes the files meanwhile. */
const ATTEMPTS_MAX = 8

async function listKeys({ directory, scratch, family, start, end }: KeysRequest, tables: number[]): Promise<KeysReply> {
  await linkWithout(directory, scratch, tables)
  const { database, columns } = await openDatabase(binding, scratch, openOptions({ threads: 2 }))
  try {
    const options = { column: columns[family]!, values: false, ...(start && { gte: start }), ...(end && { lt: end }) }
    return withIterator({ binding, database }, options, (iterator) => {
      const keys: string[] = []
      for (let bytes = 0; bytes <= KEY_BYTES_MAX;) {
        const { rows, finished } = binding.iterator_nextv_sync(iterator, 1_024)
        for (let at = 0; at < rows.length; at += 2) {
          keys.push(asBuffer(rows[at]!).toString('latin1'))
          bytes += rows[at]!.length
        }
        if (finished) return { keys }
      }
      return { failure: 'its span has more than 128 MiB of keys' }
    })
  } finally {
    await closeDatabase(binding, database).catch(() => {})
  }
}

async function replyTo(request: KeysRequest): Promise<KeysReply> {
  const tables = [request.table]
  for (let attempt = 1; ; attempt++) {
    try {
      return await listKeys(request, tables)
    } catch (error) {
      if (attempt === ATTEMPTS_MAX) return { failure: errorMessage(error) }
      const other = corruptionOf(error)
      if (other !== null) tables.push(other.table)
    }
  }
}

serveCall(replyTo)
