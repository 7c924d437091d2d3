import { isValidTopicFilter } from '../../domain/topic.ts'
import { compareBytes } from '../../kv/engine/bytes.ts'
import type { Mend } from '../../kv/mend/mend.ts'
import type { Reader } from '../../kv/range/coprocessor.ts'
import { demand, type Pass } from '../../kv/range/reconcile.ts'
import type { Route } from '../contract.ts'
import { readRoute, routeKey, routeValue } from './schema.ts'

/** Routes do not depend on each other. Each must decode, and encode back to the same bytes. */
export function reconcileRoutes(pass: Pass): void {
  if (pass.scope.mode !== 'check') return
  pass.visit({}, (key, value) => {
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
    pass.report.count?.(route.tenant, 'routes')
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

/** Stores a route if it may have been lost. Routes are derived from sessions and streams, whose reconcilers call this. */
export function restoreRoute(mend: Mend, route: Route): void {
  mend.restore('dist', routeKey(route), routeValue(route))
}

export function deleteRoute(mend: Mend, route: Route): void {
  mend.set('dist', routeKey(route), null)
}

export function* storedRoutes(mend: Mend): Generator<Route, void> {
  for (const { key, value } of mend.rows('dist')) yield readRoute(key, value)
}

export function nameRoute(key: Uint8Array): string {
  const [tenant, filter = '', receiver = ''] = Buffer.from(key).toString().split('\0')
  return `route ${JSON.stringify(filter)} to ${JSON.stringify(receiver.slice(1))} of tenant ${JSON.stringify(tenant)}`
}
