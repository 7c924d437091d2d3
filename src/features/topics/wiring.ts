import { MessageSampler } from '../../mqtt/sampling/sampler.ts'
import type { NodeParts } from '../node-parts.ts'
import { SharedGroups } from './groups.ts'
import { topicRoutes } from './routes.ts'
import { MessageSamples } from './samples.ts'
import { TOPICS_SERVICE, topicsServer } from './service.ts'
import { TopicTree } from './tree.ts'

/**
 * Returns the HTTP API routes for browsing topics, which every node offers. On a node that accepts MQTT clients, it
 * also starts the Topics gRPC service.
 */
export function wireTopics({ cluster, dataPlane, mqtt, plugins, clock, random }: NodeParts) {
  const { router, table, dist, inbox, retain } = dataPlane.parts
  if (mqtt !== null) {
    const sampler = new MessageSampler(router, clock, random)
    dataPlane.parts.states.onDeleted((tenant) => sampler.forget(tenant))
    cluster.services.serve(TOPICS_SERVICE, topicsServer({ sampler, table, queues: dist.groupQueues, clock }))
  }
  const nodes = cluster.services.client(TOPICS_SERVICE)
  return topicRoutes({
    tree: new TopicTree(nodes, retain.tree, clock),
    samples: new MessageSamples(nodes, clock, random),
    groups: new SharedGroups({ nodes, inbox, names: cluster.names, settings: plugins.settings }),
    clock,
  })
}
