import { BrokerError } from '../../base/errors.ts'
import type { StreamService } from '../../stream/node.ts'
import type { TenantData } from '../tenants/deletion/tenant-data.ts'

/** A tenant's keys in the `stream` key space. */
export function tenantRecords({ catalog, store, removal }: StreamService): TenantData {
  return {
    async count(tenant) {
      let streamMessages = 0
      for (const stream of catalog.list(tenant)) {
        for (const { messages } of await store.status(stream).catch(noneIfAbsent)) streamMessages += messages
      }
      return { streamMessages }
    },
    remove: (tenant) => removal.advance(tenant),
    forget: (tenant) => removal.forget(tenant),
  }
}

function noneIfAbsent(error: unknown): [] {
  if (error instanceof BrokerError && error.code === 'NOT_FOUND') return []
  throw error
}
