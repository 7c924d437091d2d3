/** Routes are derived from sessions and streams, whose services restore them with these functions. */
import type { Mend } from '../../kv/mend/mend.ts'
import type { Route } from '../contract.ts'
import { readRoute, routeKey, routeValue } from './schema.ts'

/** Stores a route if it may have been lost. */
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
