import type { ServingParts } from '../node-parts.ts'
import { TOPICS_SERVICE } from '../topics/service.ts'
import { QueueAdmin } from './queue-admin.ts'
import { queueRoutes } from './routes.ts'

export function wireQueues({ cluster, dataPlane, mqttClient: mqtt, clock }: ServingParts) {
  const topics = cluster.services.client(TOPICS_SERVICE)
  return queueRoutes(new QueueAdmin({ inbox: dataPlane.parts.inbox, mqtt, topics, names: cluster.names, clock }))
}
