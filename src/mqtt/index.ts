export { type ClientResult, MqttServiceClient } from './client.ts'
export { ClientRegistryDriver, type ClientRegistryDriverOptions } from './client-registry/index.ts'
export type { MqttOptions, MqttParts } from './contract.ts'
export { Forwarder, type ForwarderOptions } from './forward/forwarder.ts'
export { MqttServer } from './front-end.ts'
export { byScore, clientMatcher, type Ranked, Ranking } from './lifecycle/client-search.ts'
export type { OpenPage, OpenSession, OpenSessions, RedirectTarget, TenantPage } from './lifecycle/open-sessions.ts'
export type { DrainOrder, RedirectControl, Redirector, RedirectRequest } from './lifecycle/redirector.ts'
export { UserConnections } from './lifecycle/user-connections.ts'
export type {
  AcceptedConnection,
  AcceptUpdate,
  CreditedAccept,
  ListenerOptions,
  ServerHandle,
  SharedListener,
  SocketHandoff,
} from './listener/index.ts'
export { TenantTraffic } from './metrics/tenant-metrics.ts'
export {
  type Busy,
  type BusyClient,
  type BusyTenant,
  byBytes,
  byMessages,
  bySlowness,
  topBy,
} from './metrics/top-clients.ts'
export { ACK_LATENCY_BOUNDS, type TrafficCounters } from './metrics/traffic-counters.ts'
export { type MeteredInterval, TrafficMeter } from './metrics/traffic-meter.ts'
export type { TrafficTotals } from './metrics/traffic-totals.ts'
export { LiveTopics } from './outbound/live-topics.ts'
export { type Barrier, Barriers } from './routing/barriers.ts'
export { InternalSubscriber } from './routing/clean/internal-subscriber.ts'
export { firstRouteOf, LocalTable } from './routing/lookup/local-table.ts'
export { type Publication, packetBytes } from './routing/publication.ts'
export type { PublishCompletion, PublishContext } from './routing/publish-completion.ts'
export { Router, type RouterParts } from './routing/router.ts'
export type {
  HeldOutputs,
  MessageCheck,
  Move,
  Output,
  Problem,
  Receiver,
  ReservedPrefix,
  RulesRow,
  Ruling,
  Sent,
  StoringPrefix,
  TopicPrefix,
} from './routing/rows.ts'
export { removeStaleRoutes, reportUndelivered } from './routing/undelivered.ts'
export { type ClusterSubscriptions, type MqttServiceParts, MqttServiceServer } from './server.ts'
export { MQTT_SERVICE, SAMPLE_MS } from './service.ts'
export type { AdminSubscription } from './session/subscriptions.ts'
export { groupQosProblem } from './subscriptions/declared-groups.ts'
export { type StoredSession, StoredSubscriptions } from './subscriptions/offline-subscriptions.ts'
export { SessionRoutes } from './subscriptions/session-routes.ts'
export type { Subscribed } from './subscriptions/subscriptions.ts'
