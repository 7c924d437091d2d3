export { Clients, type ClientsOptions } from './client-registry/index.ts'
export type { Elsewhere, OpenPage, OpenSession, OpenSessions, TenantPage } from './connection/open-sessions.ts'
export type { MoveOrder, Mover } from './connection/redirector.ts'
export { TenantTraffic } from './connection/tenant-metrics.ts'
export {
  type Busy,
  type BusyClient,
  type BusyTenant,
  byBytes,
  byMessages,
  bySlowness,
  most,
} from './connection/top-clients.ts'
export type { MqttOptions, MqttParts } from './contract.ts'
export { Deliveries, type DeliveriesOptions } from './forward/index.ts'
export type { ListenerOptions } from './listener/index.ts'
export { Watcher } from './routing/internal-subscriber.ts'
export { firstRouteOf, LocalTable } from './routing/local-table.ts'
export { Retainer } from './routing/retainer.ts'
export { Router, type RouterParts } from './routing/router.ts'
export { checkMqttOptions, MqttServer } from './server.ts'
export type { SubscribeWish } from './session/subscriptions.ts'
export { type StoredSession, StoredSubscriptions } from './subscriptions/offline-subscriptions.ts'
export { SessionRoutes } from './subscriptions/session-routes.ts'
export type { Subscribed } from './subscriptions/subscriptions.ts'
