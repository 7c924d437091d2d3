import type { WillCalls } from '../contract.ts'
import { inboxKey, queryAt } from '../ranges.ts'
import { decodeWill } from './store/will-record.ts'
import { WillOrder, type WillOrderParts } from './will-order.ts'

export function willCalls(parts: WillOrderParts): WillCalls {
  return {
    keepBehindWills: (key, client) => new WillOrder(parts, key, client).keep(),

    async will(key) {
      const response = await queryAt(parts.ranges, { type: 'head', key: inboxKey(key), withWill: true })
      if (response === null) return null
      if (typeof response !== 'object' || !('value' in response)) return 'unknown'
      return response.value && decodeWill(response.value)
    },
  }
}
