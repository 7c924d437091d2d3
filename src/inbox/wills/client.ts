import { assert } from '../../base/assert.ts'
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
      assert(typeof response === 'object' && 'value' in response, 'A head query with `withWill` returns the will')
      return response.value && decodeWill(response.value)
    },
  }
}
