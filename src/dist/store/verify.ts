import { isValidTopicFilter } from '../../base/topic.ts'
import { compareBytes } from '../../kv/engine/bytes.ts'
import type { Bounds } from '../../kv/engine/engine.ts'
import type { Reader } from '../../kv/range/coprocessor.ts'
import { demand, type VerifyReport, visitRecords } from '../../kv/range/verify.ts'
import type { Route } from '../contract.ts'
import { readRoute, routeKey, routeValue } from './schema.ts'

/** Checks that every subscription route stored in a range decodes, and encodes back to the same bytes. */
export function verifyDist(reader: Reader, _boundary: Bounds, report: VerifyReport): void {
  visitRecords(reader, report, (key, value) => {
    const route = readRoute(key, value)
    demand(
      compareBytes(routeKey(route), key) === 0,
      'The storage key of this subscription route is corrupt: it changes when decoded and encoded again',
    )
    demand(
      compareBytes(routeValue(route), value) === 0,
      'The stored value of this subscription route is corrupt: it changes when decoded and encoded again',
    )
    demand(isValidTopicFilter(route.filter), `"${route.filter}" is not a valid topic filter`)
    report.count(route.tenant, 'routes')
  })
}

/**
 * Returns the stored route that has the same filter and receiver as `route`, or null if there is none. Its other fields
 * may differ.
 */
export function findRoute(reader: Reader, route: Route): Route | null {
  const key = routeKey(route)
  const value = reader.get(key)
  return value === undefined ? null : readRoute(key, value)
}
