export {
  type Busy,
  type BusyClient,
  type BusyTenant,
  byBytes,
  byMessages,
  bySlowness,
  most,
} from './connection/top-clients.ts'
export type { MoveOrder, Mover } from './connection/redirector.ts'
export type { Elsewhere, OpenPage, OpenSession, OpenSessions, TenantPage } from './connection/open-sessions.ts'
export { SessionRoutes } from './subscriptions/session-routes.ts'
export { type StoredSession, StoredSubscriptions } from './subscriptions/offline-subscriptions.ts'
export type { Subscribed } from './subscriptions/subscriptions.ts'
export { TenantTraffic } from './connection/tenant-metrics.ts'
export type { MqttOptions, MqttParts } from './contract.ts'
export { Deliveries, type DeliveriesOptions } from './forward/index.ts'
export type { ListenerOptions } from './listener/index.ts'
export { Clients, type ClientsOptions } from './client-registry/index.ts'
export { firstRouteOf, LocalTable } from './routing/local-table.ts'
export { Retainer } from './routing/retainer.ts'
export { Router, type RouterParts } from './routing/router.ts'
export { Watcher } from './routing/internal-subscriber.ts'
export { checkMqttOptions, MqttServer } from './server.ts'
export type { SubscribeWish } from './session/subscriptions.ts'
