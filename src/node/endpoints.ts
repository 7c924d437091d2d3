import { type Api, type ApiRoute, startApi } from '../api/index.ts'
import { withGateChecks, withNodeNamesInErrors } from '../api/route-wrappers.ts'
import type { OidcLogins } from '../auth/oidc/contract.ts'
import type { MetricSource } from '../base/metrics.ts'
import { civilClock } from '../base/time/civil-time.ts'
import type { HealthReason } from '../cluster/health.ts'
import { backupFreshness } from '../features/backup/wiring.ts'
import type { NodeStatus } from '../features/cluster/node-service/status.ts'
import type { TrustDigests } from '../features/cluster/trust-digests.ts'
import { startDoctor } from '../features/doctor/wiring.ts'
import { wireRoutes } from '../features/operations.ts'
import { startMonitor } from '../features/overview/wiring.ts'
import { Tokens } from '../features/users/tokens.ts'
import { openUsers } from '../features/users/wiring.ts'
import { acceptedTokens } from '../runtime/api-tokens.ts'
import type { CertificateMonitor } from '../runtime/certificates/monitor.ts'
import { waitForAdmission } from '../runtime/cluster-admission.ts'
import { NodeMetrics } from '../runtime/workers/metrics.ts'
import type { BrokerNode, EndpointsPort } from './broker-node.ts'
import type { ListenerInfo, NodeRun } from './contract.ts'
import type { Repair } from './repair/repair.ts'
import type { NodeAdmin } from './wiring/admin.ts'
import { startCertificates } from './wiring/certificates.ts'
import { startOidc } from './wiring/oidc.ts'
import { createReloader } from './wiring/reload.ts'
import { startMetrics } from './wiring/telemetry.ts'
import { startTrustDigests } from './wiring/trust.ts'
import { workerControl } from './wiring/workers.ts'

export type ServedNode = Omit<NodeRun, 'stop' | 'stopped'>

/** What a real process serves on top of its node: certificates, workers, reloads, metrics and the HTTP API. */
export class Endpoints implements EndpointsPort<ServedNode> {
  readonly #node: BrokerNode
  readonly #repair: Repair
  readonly #backups: ReturnType<typeof backupFreshness>
  #certificates: CertificateMonitor | null = null
  #trust: TrustDigests | null = null
  #api: Api | null = null

  constructor(node: BrokerNode, repair: Repair) {
    this.#node = node
    this.#repair = repair
    this.#backups = backupFreshness(node)
  }

  async open(admin: NodeAdmin): Promise<ServedNode> {
    const node = this.#node
    const { cluster, dataPlane, plugins, connectors, listening, clock } = node
    const isWorker = node.context.worker !== undefined
    const certificates = await startCertificates(node, connectors)
    this.#certificates = certificates
    const oidc = isWorker ? undefined : await startOidc(node)
    node.workers?.start()
    const metrics = this.#metricSources()
    const api = () => starting
    const reloader = createReloader({ ...node, logLevels: admin.logLevels, api })
    this.#trust = startTrustDigests(node, reloader, listening)
    const { monitor, usage } = startMonitor(node, admin.rangeAdmin)
    const { engine } = node.ports.disk
    const doctor = startDoctor(node, { ...admin, certificates, reloader, listening, usage, engine, metrics, api })
    const routes = wireRoutes({ ...node, ...admin, reloader, monitor, doctor })
    const starting: Promise<Api | null> = isWorker
      ? Promise.resolve(null)
      : this.#startHttp(admin, routes, metrics, oidc)
    this.#api = await starting
    return {
      listeners: this.#listeners(),
      health: admin.health,
      metrics,
      messagePath: { ...dataPlane.parts, settings: plugins.settings, clock },
      users: openUsers(node).users,
      admitted: () => this.#admitted(),
      left: cluster.left,
      worker: isWorker ? workerControl({ ...node, ...admin, mqtt: node.mqtt!, usage }) : null,
      reload: () => reloader.reload(),
      configuration: () => reloader.current,
    }
  }

  async close(): Promise<void> {
    await this.#api?.stop()
  }

  health(): HealthReason[] {
    return [...this.#repair.health(), ...(this.#certificates?.health() ?? [])]
  }

  completeStatus(base: Omit<NodeStatus, 'listeners'>): NodeStatus {
    // The fields have the order in which they arrive through another node.
    const { health, tolerance, balancing, slowNodes, encryption, settings, ...identity } = base
    const own = { damage: this.#repair.status(), backup: this.#backups.status() }
    const closed = this.#node.listening.flatMap(({ isPortClosed, address }) => (isPortClosed ? address : []))
    const listeners = this.#listeners().map((listener) => ({ ...listener, closed: closed.includes(listener.address) }))
    const status = { ...identity, listeners, health, tolerance, balancing, ...own, slowNodes, encryption, settings }
    return this.#trust?.addTo(status) ?? status
  }

  #listeners(): ListenerInfo[] {
    const { listening, cluster } = this.#node
    return [
      ...listening.map(({ name, type, address }) => ({ name, type, address })),
      { name: 'cluster', type: 'udp+tcp', address: cluster.addresses.gossip },
      { name: 'rpc', type: 'grpc', address: cluster.addresses.rpc },
      ...(this.#api === null ? [] : [{ name: 'api', type: 'http', address: this.#api.address }]),
    ]
  }

  #metricSources(): MetricSource[] {
    const { context, cluster, dataPlane, plugins, connectors, mqtt, workers } = this.#node
    const traffic = [...(mqtt === null ? [] : [mqtt]), dataPlane, plugins, cluster.callerMemory]
    return [
      ...(workers === null ? traffic : [new NodeMetrics(traffic, workers)]),
      ...cluster.sources,
      ...(context.worker === undefined ? [this.#repair, dataPlane.parts.barriers, this.#backups] : []),
      connectors.metrics,
      this.#node.space.monitor,
      { collect: (sink) => this.#api?.metrics?.collect(sink) },
    ]
  }

  /** Starts collecting node-level metrics, adds their source to `metrics`, and then starts the HTTP server. */
  #startHttp({ health }: NodeAdmin, routes: ApiRoute[], metrics: MetricSource[], oidc?: OidcLogins): Promise<Api> {
    const { config, context, cluster, ranges, dataPlane, audit, ports, clock, log, clientsLog } = this.#node
    metrics.push(startMetrics({ ...this.#node, health, sources: [...metrics] }))
    const checked = withGateChecks(routes, ranges.metaSettings)
    return startApi({
      host: config.api.host,
      port: config.api.port,
      tls: config.api.tls,
      onCertificate: (certificate) => cluster.rpc.useApiCertificate(certificate),
      tokens: acceptedTokens(config, context),
      probesOnly: !config.node.roles.includes('api'),
      certificatesInUse: context.certificatesInUse,
      filesMax: ports.resources.filesMax,
      memory: cluster.callerMemory,
      storedTokens: new Tokens(ranges.records, civilClock(clock)),
      oidc,
      tenants: dataPlane.parts.states,
      clock: clock.system,
      scheduler: dataPlane.parts.scheduler,
      log,
      health,
      routes: withNodeNamesInErrors(checked, cluster.names),
      audit: audit.record,
      metrics,
      handshakeLog: clientsLog,
    })
  }

  async #admitted(): Promise<void> {
    const { cluster, ranges, workers, clock } = this.#node
    // A node in standby restarts as soon as the cluster has accepted it.
    const progress = this.#repair.isStandby ? { registered: false, metadata: ranges.metadata } : ranges
    await waitForAdmission(cluster.underlay, progress, clock)
    if (cluster.underlay.cluster !== null) await workers?.started
  }
}
