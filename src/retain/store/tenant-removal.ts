import type { Write } from '../../kv/engine/engine.ts'
import type { TenantRemover } from '../../kv/range/tenant-removal.ts'
import type { RemoveTenantCommand } from './codec.ts'
import { afterSubtree, afterUsageIndex } from './schema.ts'
import { UsageIndex, type UsageUpdate } from './usage-index.ts'

const SLOTS_MAX = 250
const BYTES_MAX = 1024 * 1024

/** Deletes a tenant's slots of every kind. It reads each one, to find its entry in the expiry index. */
export const RETAIN_REMOVER: TenantRemover<RemoveTenantCommand, UsageUpdate> = {
  spanOf: ({ from }) => ({ start: from, end: afterSubtree(from.subarray(0, from.indexOf(1) + 1)) }),
  remove(span, reader, { boundary }) {
    const index = new UsageIndex(reader, boundary)
    const writes: Write[] = []
    const cursor = reader.cursor(span)
    try {
      let found = cursor.next()
      for (let slots = 0, bytes = 0; found && slots < SLOTS_MAX && bytes < BYTES_MAX; slots++) {
        const key = new Uint8Array(cursor.key)
        const behind = afterUsageIndex(key)
        if (behind === null) {
          bytes += key.length + cursor.value.length
          index.change(key, cursor.value, undefined, writes)
          writes.push({ type: 'delete', key })
        }
        found = behind === null ? cursor.next() : cursor.seek(behind)
      }
      const update = index.finish(writes)
      return { writes, effects: update === null ? [] : [update], stoppedAt: found ? new Uint8Array(cursor.key) : null }
    } finally {
      cursor.close()
    }
  },
}
