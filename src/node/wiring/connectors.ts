import type { MetricSource } from '../../base/metrics.ts'
import type { ConnectorControl } from '../../connectors/contract.ts'
import { kindOf } from '../../connectors/kinds.ts'
import { type ConnectorManager, createConnectors } from '../../connectors/manager/index.ts'
import { probe } from '../../connectors/probe.ts'
import { InboxConnectorQueues } from '../../connectors/queue/queues.ts'
import { startRunner } from '../../connectors/runner/index.ts'
import { DEFAULT_TENANT, type NodeId } from '../../domain/ids.ts'
import { startConnectorStatus } from '../../features/connectors/wiring.ts'
import type { FeatureConfiguration } from '../../features/descriptor.ts'
import { ApiPublisher } from '../../features/messages/publisher.ts'
import type { NodeParts } from '../../features/node-parts.ts'
import { httpEnvironment } from '../../process/http-environment.ts'
import type { OutgoingTls } from '../../runtime/certificates/outgoing.ts'
import type { ClusterNode } from '../../runtime/cluster-node.ts'
import type { Baseline } from './baseline.ts'

export interface NodeConnectors {
  manager: Pick<ConnectorManager, 'start' | 'stop'>
  configuration: FeatureConfiguration
  control: ConnectorControl
  metrics: MetricSource
  /** The TLS options of the connectors that are not paused. A tenant's token cannot define or resume one. */
  outgoingTls(): OutgoingTls[]
}

/** Wires the connectors' queues, runners and manager. No connector runs until the manager is started. */
export function openConnectors(parts: NodeParts & { baseline: Baseline }): NodeConnectors {
  const { config, cluster, ranges, dataPlane, plugins, clock, random, log } = parts
  const { inbox, dist, retain, router, hlc } = dataPlane.parts
  const { settings, events } = plugins
  const { packetBytesMax } = config.mqtt.limits
  const publisher = new ApiPublisher({ router, settings, hlc, clock, packetBytesMax })
  const queues = new InboxConnectorQueues({ inbox, dist, retain, router, hlc, publisher, events, clock, random })

  const loadDriver = (type: string) => kindOf(type).loadDriver()
  const driverContext = () => ({
    clusterId: ranges.meta.state.cluster?.id ?? '',
    clock,
    logger: log,
    httpEnvironment: httpEnvironment(),
  })
  let alive: readonly NodeId[] = []
  const unwatch = cluster.watchAlive('mqtt', (nodes) => {
    alive = nodes.filter((node) => !cluster.isWorker(node))
  })
  const setRemoteSession: ConnectorControl['setRemoteSession'] = (connector, clientId) =>
    control.setRemoteSession(connector, clientId)
  const { manager, control } = createConnectors({
    self: cluster.underlay.self.id,
    peers: ranges.clusterSettings,
    definitions: config.connectors,
    settings,
    meta: ranges.metaRanges,
    local: ranges.meta,
    states: dataPlane.parts.states,
    queues,
    clock,
    random,
    log,
    nodes: () => (parts.baseline.isKeptClosed ? [] : withoutDraining(alive, cluster)),
    nodeName: (node) => cluster.names.of(node),
    startRunner: (connector, partition) =>
      startRunner({ ...driverContext(), queues, loadDriver, random, setRemoteSession }, connector, partition),
    test: async (connector) => probe(await loadDriver(connector.definition.type), { ...driverContext(), connector }),
  })
  manager.follow()
  const metrics = startConnectorStatus(control, parts)
  // This step runs after the clients have disconnected, so that their last events are queued.
  parts.stops.push(async () => {
    const msMax = parts.budget.msFor('records')
    metrics.stop()
    await manager.stop()
    manager.unfollow()
    unwatch()
    await queues.close(msMax)
  })
  const configuration = configurationOf(manager)
  const outgoingTls = (): OutgoingTls[] =>
    control.known().flatMap(({ tenant, name, paused, isSuspended, definition }) => {
      const endpoint = `connectors.${tenant === DEFAULT_TENANT ? name : `${tenant}/${name}`}`
      return paused || isSuspended ? [] : { endpoint, tls: definition.tls as OutgoingTls['tls'] }
    })
  return { manager, configuration, outgoingTls, control, metrics }
}

function configurationOf(manager: ConnectorManager): FeatureConfiguration {
  return {
    apply: (config) => manager.reconfigure(config.connectors),
    applied: (msMax) => manager.configured(msMax),
    pending: () => manager.notInEffect(),
    conflicts: (config) => manager.conflicts(config.connectors),
    warnings: (before, after) =>
      Object.keys(before.connectors)
        .filter((name) => !Object.hasOwn(after.connectors, name))
        .map(
          (name) => `connectors.${name}: keeps running; delete it and its backlog with \`flockmq connectors delete\``,
        )
        .concat(manager.warnings()),
  }
}

/**
 * Returns the live nodes that may be assigned a share (partition) of a connector's work. Draining nodes are excluded,
 * unless all nodes are draining and no other could do the work.
 */
function withoutDraining(alive: readonly NodeId[], { registry }: ClusterNode): readonly NodeId[] {
  const draining = new Set(registry.instances('mqtt').flatMap(({ node, draining }) => (draining ? [node] : [])))
  const serving = alive.filter((node) => !draining.has(node))
  return serving.length > 0 ? serving : alive
}
