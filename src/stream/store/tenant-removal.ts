import { within } from '../../kv/engine/bytes.ts'
import { BoundedReader } from '../../kv/range/boundary.ts'
import type { TenantRemover } from '../../kv/range/tenant-removal.ts'
import type { RemoveTenantCommand } from './codec.ts'
import type { HeadUpdate } from './partition.ts'
import { headKey, partitionsIn, tenantSpan } from './schema.ts'

const PARTITIONS_MAX = 64

/** Deletes what a tenant's deleted streams have left: their tombstones, and the segments that are not dropped yet. */
export const STREAM_REMOVER: TenantRemover<RemoveTenantCommand, HeadUpdate> = {
  spanOf: ({ name }) => tenantSpan(name),
  remove(span, reader) {
    const names = partitionsIn(new BoundedReader(reader, span), PARTITIONS_MAX + 1)
    const stoppedAt = names.length > PARTITIONS_MAX ? Buffer.from(names.pop()!) : null
    return {
      writes: [{ type: 'deleteRange', start: span.start, end: stoppedAt ?? span.end }],
      effects: names.filter((name) => within(headKey(name), span)).map((name) => ({ name, head: null })),
      stoppedAt,
    }
  },
}
