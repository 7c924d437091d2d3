import { clusterTolerance } from '../admin/monitor/tolerance.ts'
import type { NodeStatus } from '../admin/node-service/status.ts'
import { followRecords } from '../admin/tenants/records.ts'
import { Tokens } from '../admin/users/tokens.ts'
import { type Api, type ApiOptions, startApi } from '../api/index.ts'
import { withGateChecks, withNodeNamesInErrors } from '../api/route-wrappers.ts'
import { clusterRoutes } from '../api/v1/cluster.ts'
import { configRoutes } from '../api/v1/config.ts'
import { rebalanceRoutes } from '../api/v1/rebalance.ts'
import { BanList } from '../auth/index.ts'
import { logMissing } from '../base/io/node-internals/missing.ts'
import { checkSocketInternals } from '../base/io/node-internals/sockets.ts'
import type { Logger } from '../base/logging.ts'
import type { MetricSource } from '../base/metrics.ts'
import { civilClock } from '../base/time/civil-time.ts'
import { systemClock, systemRandom, within } from '../base/time/clock.ts'
import { type Health, type HealthReason, healthFrom, STANDBY_PART } from '../cluster/health.ts'
import { hasMatchingRole } from '../cluster/roles.ts'
import type { ClusterClock } from '../cluster/time/cluster-clock.ts'
import type { Config } from '../config/index.ts'
import { MetaSettings } from '../kv/controller/meta-settings.ts'
import { type MqttParts, MqttServer } from '../mqtt/index.ts'
import type { Listener } from '../mqtt/listener/contract.ts'
import type { AuditSink } from '../rpc/access/audit.ts'
import { rateLimitedLogger } from '../telemetry/rate-limited-logger.ts'
import { brokerAccess } from './broker-access.ts'
import { busyTime, cpuTimeMs } from './busy-time.ts'
import { cgroupCoresMax, readOrEmpty } from './cgroup.ts'
import { waitForAdmission } from './cluster-admission.ts'
import { ClusterNode, exitOnClusterRejection } from './cluster-node.ts'
import type { ListenerInfo, NodeRun, ServingContext } from './contract.ts'
import { recordAddresses } from './data-dir/address-book.ts'
import { ClockFile } from './data-dir/clock-file.ts'
import { StoredIncarnations } from './data-dir/incarnations.ts'
import { SuccessionFile } from './data-dir/succession-file.ts'
import { usageFile } from './data-dir/usage-file.ts'
import { exitOnDiskFailure } from './engine.ts'
import { connectionsBeside, connectionsWithin, openFilesMax, storeFilesWithin } from './fd-limit.ts'
import { hasStoredData } from './has-data.ts'
import { HiddenAddresses } from './hidden-addresses.ts'
import { memoryPlan } from './memory-limits.ts'
import { LastCopy } from './mend/last-copy.ts'
import { apiTokens, mqttOptions } from './options.ts'
import { CONFIGURED_MS_MAX } from './pending-definitions.ts'
import type { startPlugins } from './plugins.ts'
import { RangeNode, type RangeNodeOptions } from './range-node.ts'
import type { Restarts } from './repair/driver.ts'
import type { OpenedEngine } from './repair/open-store.ts'
import type { Repair } from './repair/repair.ts'
import { DamageWatch } from './repair/watch.ts'
import { type Services, startServices } from './services.ts'
import { reportOf } from './settings/report.ts'
import type { StoredSettings } from './settings/stored-settings.ts'
import type { ShutdownBudget } from './shutdown-budget.ts'
import { followSplitPoints } from './split-points.ts'
import { ticketSecrets } from './ticket-secrets.ts'
import { assertTimeouts } from './timeouts.ts'
import type { TrustDigests } from './trust/trust-digests.ts'
import { type NodeAudit, openAudit } from './wiring/audit.ts'
import { backupFreshness } from './wiring/backup.ts'
import { wireBans } from './wiring/bans.ts'
import { startCertificates } from './wiring/certificates.ts'
import { followClaim } from './wiring/claim.ts'
import { type NodeConnectors, openConnectors } from './wiring/connectors.ts'
import { wireDoctor } from './wiring/doctor.ts'
import { startFirstUser } from './wiring/first-user.ts'
import { evictWhenSlow } from './wiring/maintenance.ts'
import { explainRemoval, followRegistry, openReplacement } from './wiring/members.ts'
import { startMonitor } from './wiring/monitor.ts'
import { serveNodeService } from './wiring/node-service.ts'
import { connectionsOf, hasOverload, memoryRefusalOf, type NodeParts } from './wiring/parts.ts'
import { createRangeAdminServices } from './wiring/range-admin.ts'
import { startRebalance } from './wiring/rebalance.ts'
import { createReloader, type FollowedConfiguration, followConfiguration } from './wiring/reload.ts'
import { nodeRoutes } from './wiring/routes.ts'
import { followSettings, mqttMetadata, settingsStatus } from './wiring/settings.ts'
import { startMetrics } from './wiring/telemetry.ts'
import { startTenantDeletion } from './wiring/tenant-deletion.ts'
import { startPrefixCheck } from './wiring/tenants.ts'
import { openTraffic } from './wiring/traffic-rules.ts'
import { startTrustDigests } from './wiring/trust.ts'
import { startVerifiers } from './wiring/verifiers.ts'
import { type NodeWorkers, openWorkers, workerControl } from './wiring/workers.ts'
import { NodeMetrics } from './workers/metrics.ts'

// Import gRPC here so that it loads in parallel with the start-up of the storage engine. Otherwise `startRpc` would
// load it afterwards.
import '../rpc/grpc/index.ts'

export interface Assembly {
  config: Config
  context: ServingContext
  plugins: Awaited<ReturnType<typeof startPlugins>>
  served: OpenedEngine
  repair: Repair
  restarts: Restarts
  /** The shutdown steps of the node. Each module that starts appends its stop function. */
  stops: (() => Promise<void>)[]
  stop(): Promise<void>
  budget: ShutdownBudget
}

/** The parts of a node that exist before its services start. */
interface NodeCore extends Pick<Assembly, 'config' | 'context' | 'plugins' | 'repair'> {
  cluster: ClusterNode
  ranges: RangeNode
  clock: ClusterClock
}

/** The components that a node has once its MQTT listeners are open, in addition to those in {@link NodeParts}. */
interface StartedParts extends Pick<NodeWorkers, 'retired'>, Pick<HttpParts, 'clientsLog'> {
  bans: BanList
  succession: SuccessionFile
  audit: NodeAudit
  connectors: NodeConnectors
  /** Null in a worker, which leaves the configured definitions to its main process. */
  configured: FollowedConfiguration | null
  trafficRoutes: ApiOptions['routes']
  listening: readonly Listener[]
}

interface HttpParts {
  context: Assembly['context']
  health(): Health
  routes: ApiOptions['routes']
  audit: AuditSink
  metrics: MetricSource[]
  /** The rate-limited logger for events that clients can cause at will, such as failed TLS handshakes. */
  clientsLog: Logger
}

/**
 * Starts a node's components in this order: cluster membership, the storage services, the MQTT server and the HTTP
 * server. Then announces this node to the other nodes.
 */
export async function assemble(given: Assembly): Promise<Omit<NodeRun, 'stopped'>> {
  assertTimeouts()
  const { assembly, lastCopy } = await withMending(given)
  const { config, context, plugins, served, stops, budget, repair } = assembly
  const { log, hostId } = context
  if (context.worker === undefined) for (const missing of checkSocketInternals()) logMissing(log, missing)
  const { engine, lossy, settled } = served
  const clock = openClusterClock(assembly)
  plugins.events.useClock(civilClock(clock))
  let connections = () => 0
  let isOverloaded = () => false
  let ownConnections = () => 0
  let hasQuorum = () => false
  const filesMax = openFilesMax()
  let open: (ranges: RangeNode) => void = () => {}
  const opened = new Promise<RangeNode>((resolve) => (open = resolve))
  const succession = new SuccessionFile(context.dataPath, log)
  const cluster = await ClusterNode.start({
    config,
    context,
    clock,
    random: systemRandom,
    hasUserData: () => connections() > 0 || hasStoredData(engine),
    hasQuorum: () => hasQuorum(),
    joined: () => {
      if (context.worker === undefined) succession.save({ twins: [], requested: null })
    },
    dissolve: async () => (await opened).dissolve(),
  })
  stops.push(() => cluster.stop(budget.msFor('links')))

  const busyMs = busyTime()
  const ranges = openRanges(assembly, cluster, {
    clock,
    filesMax: () => storeFilesWithin(filesMax, ownConnections()),
    usage: () => ({ busyMs: busyMs(), cpuMs: cpuTimeMs(), connections: connections(), isOverloaded: isOverloaded() }),
    capacity: () => ({
      cores: cgroupCoresMax(readOrEmpty),
      connections: connectionsWithin(filesMax, config.mqtt.limits.connectionsMax, config.node.workers),
    }),
  })
  // The services close the ranges, unless they fail to start.
  stops.push(async () => ranges.abandon())
  const stopRecording = recordAddresses(cluster.underlay, ranges.meta, context.dataPath, log)
  stops.push(async () => stopRecording())
  const stopFollowing = followRegistry({ cluster, ranges, clock, log }, context.dataPath)
  stops.push(async () => stopFollowing())
  connectPlugins(plugins, ranges, log)
  const settings = followSettings(ranges, { settings: plugins.settings, self: hostId, clock, log })
  stops.push(async () => settings.stop())
  const core = { config, context, plugins, cluster, ranges, clock, repair }
  const clientsLog = rateLimitedLogger(cluster.withNodeNames(log), clock)
  const bans = new BanList(ranges.records, civilClock(clock), cluster.overlay.keys)
  if (lossy || repair.record.phase === 'rebuilding') bans.assumeBans()
  const services = startNodeServices(core, clientsLog, bans)
  cluster.rpcAccess.useTenants(services.parts.states)
  stops.push(() => services.stop(budget.msFor('services')))
  if (plugins.splitPoints !== null && context.worker === undefined) {
    const stopPolling = followSplitPoints(plugins.splitPoints, ranges, clock)
    stops.push(async () => stopPolling())
  }
  ranges.start()
  lastCopy?.attach(ranges)
  watchDamage(assembly, core)
  // The disk has lost writes, and a marker in the data directory remembers that across restarts. Clear the marker only
  // after the first synced write, which deletes the affected replicas.
  if (lossy) void ranges.store.flushed().then(settled)
  open(ranges)
  hasQuorum = () => ranges.readiness.hasQuorum('cluster')
  const base = { config, cluster, ranges, services, plugins, clock, log }
  const { pool: workers, handoff, retired } = openWorkers(base, context, lossy, repair)
  const serving = { ...base, workers }
  const unfollowClaim = followClaim(serving)
  stops.push(async () => unfollowClaim())
  const audit = openAudit(serving)
  stops.push(() => audit.stop(budget.msFor('records')))
  const connectors = openConnectors(serving)
  stops.push(() => connectors.close(budget.msFor('records')))
  // Connectors run only in a node's main process. A worker process just adds messages to their queues.
  const configured =
    context.worker === undefined ? await applyConfiguration(core, serving, connectors, settings, stops) : null

  await startVerifiers(core, stops, budget)
  const { balancer, routes: trafficRoutes } = openTraffic(serving)
  const mqtt = createMqttServer(serving, {
    bans,
    balancer,
    log: clientsLog,
    node: hostId,
    handoff,
    ...sharedTlsState(assembly),
    connectionsFitting: () => connectionsBeside(engine.stats().pressure?.files ?? 0, filesMax, config.node.workers),
  })
  ownConnections = () => mqtt?.connections ?? 0
  connections = () => connectionsOf({ mqtt, workers })
  isOverloaded = () => hasOverload({ mqtt, workers })
  // A worker reports its refusals to its main process, which decides for the whole node.
  if (context.worker === undefined) ranges.readiness.avoidWhile(() => memoryReasons({ mqtt, workers }))
  const listening = (await mqtt?.start()) ?? []
  const started = { bans, audit, connectors, configured, trafficRoutes, listening, retired, clientsLog, succession }
  return await serve(assembly, { ...serving, mqtt }, started)
}

/**
 * The last phase of start-up, once the MQTT listeners are open. Starts the worker processes, the admin services and the
 * HTTP server. Then announces this node to the other nodes.
 */
async function serve(
  { context, stops, stop, budget, repair, served: { engine } }: Assembly,
  parts: NodeParts & { clock: ClusterClock },
  started: StartedParts,
): Promise<Omit<NodeRun, 'stopped'>> {
  const { cluster, ranges, services, plugins, mqtt, workers, clock } = parts
  const { bans, audit, connectors, configured, trafficRoutes, listening, retired, clientsLog } = started
  const isWorker = context.worker !== undefined
  // The HTTP API stops after the MQTT clients have left. Otherwise a load balancer would see its health check fail and
  // cut their connections first.
  let stopApi = async () => {}
  stops.push(() => stopApi())
  stops.push(async () => {
    const msMax = budget.msFor('clients')
    await Promise.all([mqtt?.stop(msMax), workers?.stop(msMax)])
  })
  const certificates = await startCertificates(parts, context, connectors, stops)
  workers?.start()
  plugins.serve(brokerAccess(services.parts, clock))

  const listeners = [...listening.map(({ name, type, address }) => ({ name, type, address })), ...ownListeners(cluster)]
  const traffic = [...(mqtt === null ? [] : [mqtt]), services, plugins]
  const backups = backupFreshness(parts)
  const metrics: MetricSource[] = [
    ...(workers === null ? traffic : [new NodeMetrics(traffic, workers)]),
    ...cluster.sources,
    ...(isWorker ? [] : [repair, services.parts.barriers, backups]),
  ]
  const { left, depart } = leaveSignalOf(cluster)
  const rangeAdmin = createRangeAdminServices(parts, depart, retired)
  const replacement = openReplacement(parts, started.succession, rangeAdmin.decommissioner)
  stops.push(async () => replacement.stop())
  const health = () => healthOf(parts, [...repair.health(), ...replacement.health(), ...(certificates?.health() ?? [])])
  const status = () =>
    trust.addTo(
      statusOf(parts, context, { listeners, health: health(), damage: repair.status(), backup: backups.status() }),
    )
  cluster.control.serving = true
  const rebalance = startRebalance(parts, health)
  // Stop the connection rebalancer if start-up fails partway. A normal shutdown stops it earlier, in a step that is
  // registered below.
  stops.push(async () => rebalance.stop())
  const {
    routes: maintenanceRoutes,
    logLevels,
    statistics,
  } = serveNodeService({ ...parts, rangeAdmin, rebalance, status })
  const reloader = createReloader({ ...parts, context, configured, logLevels, listening, api: () => starting })
  const trust: TrustDigests = startTrustDigests(parts, { context, reloader, listening }, stops)
  metrics.push(connectors.metrics)
  const adminRoutes = [...configRoutes(reloader), ...rebalanceRoutes(rebalance), ...trafficRoutes, ...maintenanceRoutes]
  adminRoutes.push(...connectors.routes, ...wireBans(parts, bans, listening), ...audit.routes)
  const { routes: monitorRoutes, usage } = startMonitor(parts, rangeAdmin, stops)
  const examined = {
    context,
    certificates,
    rangeAdmin,
    reloader,
    listening,
    status,
    usage,
    engine,
    metrics,
    api: () => starting,
  }
  adminRoutes.push(...monitorRoutes, ...wireDoctor(parts, examined, stops))
  const allRoutes = [...clusterRoutes(cluster, status), ...nodeRoutes(parts, rangeAdmin), ...adminRoutes]
  const meta = new MetaSettings({ meta: ranges.metaRanges, local: ranges.meta }, clock)
  const routes = withNodeNamesInErrors(
    withGateChecks(startTenantDeletion(parts, allRoutes, stops), meta),
    cluster.names,
  )
  const starting: Promise<Api | null> = isWorker
    ? Promise.resolve(null)
    : startHttp(parts, { context, health, routes, audit: audit.record, metrics, clientsLog }, stops)
  const api = await starting
  stopApi = async () => api?.stop()
  if (api !== null) listeners.push({ name: 'api', type: 'http', address: api.address })
  cluster.announce(false)
  evictWhenSlow(parts)
  rangeAdmin.decommissioner.start()
  replacement.start()
  stops.push(async () => {
    rangeAdmin.decommissioner.stop()
    replacement.stop()
    rebalance.stop()
    cluster.control.serving = false
    cluster.stopServices()
    cluster.announce(true)
    const msMax = budget.msFor('leaders')
    await Promise.all([within(clock, msMax, connectors.manager.stop()), ranges.drain(msMax)])
  })
  const messagePath = { ...services.parts, settings: plugins.settings, clock }
  const admitted = async () => {
    // A node in standby restarts as soon as the cluster has accepted it.
    const progress = repair.isStandby ? { registered: false, metadata: ranges.metadata } : ranges
    await waitForAdmission(cluster.underlay, progress, clock)
    if (cluster.underlay.cluster !== null) await workers?.started
  }
  const worker = isWorker
    ? workerControl({ ...parts, mqtt: mqtt!, listening, logLevels, health, statistics, usage })
    : null
  const reloading = { reload: () => reloader.reload(), configuration: () => reloader.current }
  return { listeners, health, metrics, messagePath, admitted, left, stop, worker, ...reloading }
}

function statusOf(
  parts: NodeParts,
  context: ServingContext,
  own: Required<Pick<NodeStatus, 'listeners' | 'health' | 'damage' | 'backup'>>,
) {
  const { config, cluster, ranges } = parts
  const notAlive = cluster.memberList.list().members.flatMap(({ id, state }) => (state === 'alive' ? [] : id))
  return {
    name: config.node.name,
    hostId: context.hostId,
    version: context.version,
    connections: connectionsOf(parts),
    tags: config.node.tags,
    cluster: cluster.summary(),
    listeners: own.listeners,
    health: own.health,
    tolerance: clusterTolerance(ranges, cluster.names, notAlive),
    balancing: ranges.balanceController.progress(),
    damage: own.damage,
    backup: own.backup,
    slowNodes: ranges.slowNodes.list(),
    encryption: cluster.encryption(),
    settings: settingsStatus(parts),
  }
}

/** Stores what the configuration file defines in the cluster. */
async function applyConfiguration(
  core: NodeCore,
  serving: Omit<NodeParts, 'mqtt'>,
  connectors: NodeConnectors,
  settings: StoredSettings,
  stops: Assembly['stops'],
): Promise<FollowedConfiguration> {
  const { config, context } = core
  const configured = followConfiguration(serving, connectors, settings)
  const { configurations, pending } = configured
  stops.push(async () => pending.stop())
  connectors.manager.start()
  await settings.apply(config)
  for (const each of configurations) each.apply(config, context.configSource?.initial.ambiguous)
  // The listeners open afterwards, so that no early publish or login is refused while there is a quorum.
  const [firstUser] = await Promise.all([
    startFirstUser(serving, stops),
    ...configurations.map((each) => each.applied(CONFIGURED_MS_MAX)),
    startPrefixCheck(serving, stops, CONFIGURED_MS_MAX),
  ])
  pending.enforce()
  return { ...configured, firstUser }
}

/** Puts the engine that replaces the damaged records of a last copy between the store and the disk. */
async function withMending(assembly: Assembly): Promise<{ assembly: Assembly; lastCopy: LastCopy | null }> {
  const { config, context, served, stops, repair } = assembly
  if (served.engine.damage === undefined || context.worker !== undefined) return { assembly, lastCopy: null }
  const lastCopy = new LastCopy(served.engine, { ...context, clusterName: config.cluster.name, repair })
  await lastCopy.open()
  stops.push(() => lastCopy.recount())
  return { assembly: { ...assembly, served: { ...served, engine: lastCopy.engine } }, lastCopy }
}

function watchDamage({ served: { engine, files }, restarts, stops }: Assembly, core: NodeCore): void {
  if (files === null) return
  const watch = new DamageWatch({ ...core, engine, restarts }, files)
  stops.push(async () => watch.stop())
}

/** Returns null if this node has no mqtt role. */
function createMqttServer(
  { config, cluster, services, ranges, plugins, clock, log }: Omit<NodeParts, 'mqtt'>,
  own: Pick<
    MqttParts,
    'bans' | 'balancer' | 'log' | 'node' | 'handoff' | 'certificatesInUse' | 'ticketSecrets' | 'connectionsFitting'
  >,
): MqttServer | null {
  const { clients } = services.parts
  if (clients === null) return null
  const metadata = mqttMetadata(ranges)
  const addresses = new HiddenAddresses({ config, cluster, log })
  return new MqttServer(
    { ...services.parts, ...plugins, metadata, addresses, clients, clock, ...own },
    mqttOptions(config),
  )
}

/** Returns what the TLS listeners of a node's main process and of its workers have in common. */
function sharedTlsState({ config, context }: Assembly): Pick<MqttParts, 'ticketSecrets' | 'certificatesInUse'> {
  return {
    ticketSecrets: () => ticketSecrets(config.cluster.secret, context.worker?.ticketSecret),
    certificatesInUse: context.certificatesInUse,
  }
}

/** Gives the plugins the tenant settings, users and roles that are stored in the cluster. */
function connectPlugins(plugins: Assembly['plugins'], ranges: RangeNode, log: Logger): void {
  followRecords(ranges.meta, plugins.settings, log)
  ranges.clusterSettings.shareTenantsWith(plugins.settings)
  plugins.attachRecords(ranges.records)
}

/** Opens this node's store of range replicas and connects it to the cluster. */
function openRanges(
  { config, context, served: { engine, lossy, files }, repair }: Assembly,
  cluster: ClusterNode,
  { clock, filesMax, usage, capacity }: Required<Pick<RangeNodeOptions, 'clock' | 'filesMax' | 'usage' | 'capacity'>>,
): RangeNode {
  const { log } = context
  const fatal = (error: Error) => exitOnDiskFailure(error, context)
  const ranges = new RangeNode({
    cluster,
    engine,
    lossy,
    repair: files === null ? undefined : repair,
    clock,
    random: systemRandom,
    log: cluster.withNodeNames(log),
    fatal,
    hangMs: config.store.hangMs,
    copyBytesPerSecond: config.store.copyBytesPerSecond,
    storeLimits: { deferredBytesMax: memoryPlan().deferredBytesMax },
    scrubIntervalMs: config.store.scrubIntervalMs,
    filesMax,
    usage,
    capacity,
    demoteWhenSlow: config.node.demoteWhenSlow,
    clusterName: config.cluster.name,
    banned: (error) => exitOnClusterRejection(explainRemoval(error, cluster, context.dataPath), context),
    settings: reportOf({ config, hidden: context.configSource?.initial.hidden ?? new Set() }),
  })
  return ranges
}

/** Starts the MQTT core and the registered services on this node. */
function startNodeServices(
  { config, context, plugins, cluster, ranges, clock, repair }: NodeCore,
  clientsLog: Logger,
  bans: BanList,
): Services {
  return startServices({
    memory: memoryPlan(),
    clock,
    hlc: clock.hlc,
    random: systemRandom,
    log: clientsLog,
    node: context.hostId,
    plugins,
    bans,
    ranges,
    matches: hasMatchingRole(config.node.roles),
    packetBytesMax: config.mqtt.limits.packetBytesMax,
    turnMsMax: config.mqtt.limits.turnMsMax,
    usage: { spool: usageFile(context.dataPath), ...config.usage },
    labelsMax: config.metrics.tenantsMax,
    awaitsRestore: config.node.awaitRestore,
    incarnations: new StoredIncarnations(context.dataPath, repair.record),
    leases: ranges.leasePorts('inbox'),
    others: {
      peers: cluster.peers,
      incarnation: cluster.incarnation,
      watchAlive: (listener) => cluster.watchAlive('mqtt', listener),
      hasClients: config.node.roles.includes('mqtt'),
      isSibling: (member) => cluster.isSibling(member),
      isWorker: (member) => cluster.isWorker(member),
      ownsClientIds: (member) => !cluster.isWorker(member) || !ranges.isOpen('node-registry'),
    },
  })
}

/** Starts collecting node-level metrics, adds their source to `metrics`, and then starts the HTTP server. */
async function startHttp(
  parts: NodeParts & { clock: ClusterClock },
  { context: { version, certificatesInUse }, health, routes, audit, metrics, clientsLog }: HttpParts,
  stops: Assembly['stops'],
): Promise<Api> {
  const { config, clock, log } = parts
  // Register a placeholder for the metrics of the HTTP API's TLS certificate. The API starts after the InfluxDB export,
  // which sees only the metric sources that exist when it starts.
  let apiMetrics: MetricSource | null = null
  metrics.push({ collect: (sink) => apiMetrics?.collect(sink) })
  const nodeMetrics = startMetrics({ ...parts, version, health, sources: [...metrics] })
  stops.push(async () => nodeMetrics.stop())
  metrics.push(nodeMetrics)
  const api = await startApi({
    ...apiOptions(config),
    certificatesInUse,
    filesMax: openFilesMax(),
    storedTokens: new Tokens(parts.ranges.records, civilClock(clock)),
    tenants: parts.services.parts.states,
    clock: clock.system,
    scheduler: parts.services.parts.scheduler,
    log,
    health,
    routes,
    audit,
    metrics,
    handshakeLog: clientsLog,
  })
  apiMetrics = api.metrics
  return api
}

/**
 * Opens the clock that is synchronized across the cluster. A part that handles only calendar times gets its `civilClock`.
 * Certificates and JWTs are checked against the machine's own time (`wallClock`).
 */
function openClusterClock({ context, stops, repair }: Assembly): ClusterClock {
  const { dataPath, log, clock = systemClock } = context
  const file = new ClockFile(dataPath, clock, log, (name) => repair.reportFile(name))
  stops.push(() => file.close())
  return file.clock
}

/**
 * Returns a function, `depart`, that makes this node leave the cluster permanently, and a promise, `left`, that
 * resolves when `depart` has been called.
 */
function leaveSignalOf(cluster: ClusterNode): { left: Promise<void>; depart: () => void } {
  let depart = () => {}
  const left = new Promise<void>((resolve) => {
    depart = () => {
      cluster.leave()
      resolve()
    }
  })
  return { left, depart }
}

function apiOptions(config: Config): Pick<ApiOptions, 'host' | 'port' | 'tls' | 'tokens' | 'probesOnly'> {
  const { host, port, tls } = config.api
  return { host, port, tls, tokens: apiTokens(config), probesOnly: !config.node.roles.includes('api') }
}

function healthOf({ services, cluster, ranges, mqtt, workers }: NodeParts, repairs: HealthReason[]): Health {
  const { ready, reasons } = services.health()
  const waiting = [...repairs.filter(({ part }) => part === STANDBY_PART), ...cluster.health()]
  const all = [
    ...repairs.filter(({ part }) => part !== STANDBY_PART),
    ...cluster.clocks(),
    ...cluster.strays(),
    ...waiting,
    ...cluster.networkFaults(),
    ...reasons,
    ...(workers?.health() ?? []),
  ]
  const barriers = services.parts.barriers.health()
  all.push(...barriers)
  // The main process waits for its workers to be ready, and reports this for the whole node.
  const isSeparated = barriers.some(({ part }) => part === 'cluster') && !cluster.isWorker(cluster.underlay.self.id)
  all.push(...cluster.rpcAccess.health(), ...(mqtt?.health() ?? []), ...(workers?.overload() ?? []))
  if (!ranges.balanceController.draining)
    return healthFrom(ready && waiting.length === 0 && !isSeparated && !workers?.starting, all)
  const drained = { part: 'node', message: 'The node is draining: clients are moved to other nodes' }
  return { ...healthFrom(false, [drained, ...all]), draining: true }
}

function memoryReasons(parts: Pick<NodeParts, 'mqtt' | 'workers'>): HealthReason[] {
  const refusal = memoryRefusalOf(parts)
  return refusal === null ? [] : [{ part: 'memory', message: `The node refuses new connections: ${refusal}` }]
}

function ownListeners({ addresses }: ClusterNode): ListenerInfo[] {
  return [
    { name: 'cluster', type: 'udp+tcp', address: addresses.gossip },
    { name: 'rpc', type: 'grpc', address: addresses.rpc },
  ]
}
