export {
  type Busy,
  type BusyClient,
  type BusyTenant,
  byBytes,
  byMessages,
  bySlowness,
  most,
} from './connection/busiest.ts'
export type { MoveOrder, Mover } from './connection/mover.ts'
export type { Elsewhere, OpenPage, OpenSession, OpenSessions, TenantPage } from './connection/open-sessions.ts'
export { SessionRoutes } from './connection/session-routes.ts'
export { type StoredSession, StoredSubscriptions } from './connection/stored-subscriptions.ts'
export type { Subscribed } from './connection/subscriptions.ts'
export { TenantTraffic } from './connection/tenant-traffic.ts'
export type { MqttOptions, MqttParts } from './contract.ts'
export { Deliveries, type DeliveriesOptions } from './delivery/index.ts'
export type { ListenerOptions } from './listener/index.ts'
export { Clients, type ClientsOptions } from './registry/index.ts'
export { firstRouteOf, LocalTable } from './routing/local-table.ts'
export { Retainer } from './routing/retainer.ts'
export { Router, type RouterParts } from './routing/router.ts'
export { Watcher } from './routing/watcher.ts'
export { checkMqttOptions, MqttServer } from './server.ts'
export type { SubscribeWish } from './session/subscriptions.ts'
