import { randomBytes } from 'node:crypto'
import { FlapGuard } from '../auth/index.ts'
import { SlotList } from '../base/collections/slot-list.ts'
import type { MetricSink, MetricSource } from '../base/metrics.ts'
import { BackgroundTask } from '../base/scheduling/background-task.ts'
import { wallClock } from '../base/time/clock.ts'
import { nextMultiple } from '../base/time/next-multiple.ts'
import type { HealthReason } from '../cluster/health.ts'
import type { TenantId } from '../domain/ids.ts'
import { EndedSessionLog } from '../events/index.ts'
import type { TenantSettings } from '../plugin/index.ts'
import { PresenceClients } from '../tenant/index.ts'
import { AdmissionControl, type Ticket } from './admission/index.ts'
import { REASON } from './codec/index.ts'
import { FlushQueue } from './connection/flush-queue.ts'
import type { MqttOptions, MqttParts } from './contract.ts'
import type { MqttDependencies } from './dependencies.ts'
import { HttpDeviceServer } from './http/server.ts'
import { DeferredCleanStarts } from './lifecycle/deferred-clean-start.ts'
import { Exclusions } from './lifecycle/exclusions.ts'
import { ConnectionSweep } from './lifecycle/keep-alive.ts'
import { LocalClients } from './lifecycle/local-clients.ts'
import { OpenSessions } from './lifecycle/open-sessions.ts'
import { QueueLimitUpdates } from './lifecycle/queue-limit-updates.ts'
import { Redirector } from './lifecycle/redirector.ts'
import { type DriverDependencies, SessionDriver } from './lifecycle/session-driver.ts'
import { SessionMemory } from './lifecycle/session-memory.ts'
import { UserConnections } from './lifecycle/user-connections.ts'
import {
  Admission,
  type ConnectionInfo,
  type Listener,
  ListenerMetrics,
  ListenerPorts,
  openListeners,
  servesHttp,
  type Transport,
} from './listener/index.ts'
import { MemoryController } from './memory/controller.ts'
import { ClientEvents } from './metrics/client-events.ts'
import { Counters } from './metrics/counters.ts'
import type { Refusal } from './session/effects.ts'
import { renewedSettings } from './session/negotiate.ts'
import { AclRevocation } from './subscriptions/acl-revocation.ts'

/** Interval between checks of the keep-alive and CONNECT deadlines. */
const TICK_MS = 250
/** Number of timer ticks between retries of removing subscriptions from the routing table after that has failed. */
const ROUTE_RETRY_TICKS = 20
/** Default time in ms that stopping the MQTT server waits for persistent sessions to be marked offline. */
const STOP_MS_MAX = 10_000
/** The fraction of that time during which admission control paces the closing of connections. */
const STOP_PACED_SHARE = 2 / 3
const SHUTDOWN = {
  type: 'end',
  reasonCode: REASON.SERVER_SHUTTING_DOWN,
  reason: 'The server is shutting down',
} as const
const NOT_JOINED: Refusal = {
  reasonCode: REASON.SERVER_UNAVAILABLE,
  reason: 'This node has not joined its cluster yet',
}

/** The MQTT server of a node. It owns the listeners and all client connections. */
export class MqttServer implements MetricSource {
  readonly #parts: MqttParts
  #options: MqttOptions
  readonly #deps: DriverDependencies
  readonly #localClients = new LocalClients<SessionDriver>((tenant, count) => this.#onConnectionCount(tenant, count))
  readonly #connections = new SlotList<SessionDriver>()
  /** Redirects clients to other nodes, for rebalancing and draining. */
  readonly redirector: Redirector
  /** Lets the admin API inspect and manage connected clients. */
  readonly sessions: OpenSessions
  readonly #aclRevocation: AclRevocation
  readonly #admission: Admission
  /** Null if no listener serves HTTP. */
  readonly #http: HttpDeviceServer | null
  #listeners: Listener[] = []
  #ports: ListenerPorts | null = null
  #listenerMetrics: ListenerMetrics | null = null
  readonly #ticks: BackgroundTask
  #stopping = false
  #leavesWills = false
  readonly #sessionMemory = new SessionMemory()
  /** The number of timer ticks so far. It schedules the retries of failed routing table updates. */
  #round = 0
  readonly #memory: MemoryController
  #nextConnection = 0
  /** The tenants whose settings have changed and must be applied to their open connections at the next timer tick. */
  #changed = new Set<TenantId>()
  #isRenewing = false
  #endWatch: () => void = () => {}

  constructor(parts: MqttParts, options: MqttOptions) {
    this.#parts = parts
    this.#options = options
    this.#ticks = new BackgroundTask(parts.clock, (dueMs) => void this.#tick(dueMs))
    this.#admission = new Admission(options.connectionsMax)
    const holders = () => [...this.#connections].filter((each) => each.session.state !== 'closed' || each.isFinishing)
    this.#memory = new MemoryController({ ...parts, subscriptions: parts.table.memory, holders }, options)
    this.redirector = new Redirector(this.#connections, parts, (tenant) => parts.balancer.places?.(tenant) === true)
    this.#deps = this.#createDependencies()
    parts.table.quotas.useClients((tenant, id) => this.#localClients.get(tenant, id)?.session.identity?.user ?? null)
    this.sessions = new OpenSessions(this.#localClients, this.#deps)
    this.#aclRevocation = new AclRevocation(this.#connections, this.#deps)
    const forHttp = options.listeners.filter(({ type }) => servesHttp(type))
    this.#http =
      forHttp.length === 0
        ? null
        : new HttpDeviceServer(forHttp, this.#deps, options.heldBytesMax, () => this.#unavailability())
  }

  /** Opens the listeners and starts accepting clients. */
  async start(): Promise<readonly Listener[]> {
    const { log, ticketSecrets } = this.#parts
    const { admission, scheduler } = this.#deps
    const clock = wallClock(this.#parts.clock)
    this.#listeners = await openListeners(this.#options.listeners, this.accept.bind(this), {
      clock,
      scheduler,
      logger: log,
      events: this.#parts.events,
      admission: this.#admission,
      admissionControl: admission,
      connectionRatePerSecond: this.#options.connectionRatePerSecond,
      handshakeTimeoutMs: this.#options.connectTimeoutMs,
      handshakesMax: this.#options.handshakesMax,
      ticketSecrets: ticketSecrets === undefined ? [] : await ticketSecrets(),
      callerMemory: this.#parts.callerMemory,
      handoff: this.#parts.handoff,
      certificatesInUse: this.#parts.certificatesInUse,
      // While connections wait for admission, a new one only joins them, which is cheap.
      pace: (accept) => (admission.hasWaiting ? accept() : scheduler.arrive(accept)),
    })
    this.#deps.exclusions.useListeners(this.#listeners)
    const forMqtt = this.#listeners.filter(({ type }) => !servesHttp(type))
    this.#ports = new ListenerPorts(forMqtt, this.#parts.clock, log)
    this.#listenerMetrics = new ListenerMetrics(this.#listeners)
    const unwatchSettings = this.#parts.settings.onChange((tenant, settings, before) => {
      this.#deps.presenceClients.settingsChanged(tenant, settings, before)
      this.#changed.add(tenant)
      // This setting restricts what open connections may read, so it cannot wait for the next tick.
      if (settings.sparkplugAware) this.#deps.defer(() => this.#renewSettings())
    })
    const unwatchStates = this.#parts.barriers?.states.watch(() => this.#deps.defer(() => this.#aclRevocation.check()))
    this.#endWatch = () => {
      unwatchSettings()
      unwatchStates?.()
    }
    this.#ticks.run()
    return this.#listeners
  }

  /**
   * Closes the listeners, sends DISCONNECT to MQTT 5 clients and marks every persistent session offline. The publishes
   * that were read are still routed, unless they wait for a rate.
   * Waits at most `msMax`. The cluster marks any remaining sessions offline when it fences this node, and publishes their wills at
   * its own pace.
   */
  async stop(msMax = STOP_MS_MAX): Promise<void> {
    const { admission } = this.#deps
    this.#stopping = true
    this.#parts.router.beginStop()
    this.#parts.table.keptRoutes?.suspend()
    this.redirector.reopen()
    admission.close()
    await Promise.all(this.#listeners.map((listener) => listener.close()))
    const timers: (() => void)[] = []
    const after = (ms: number) =>
      new Promise<true>((resolve) => timers.push(this.#parts.clock.after(ms, () => resolve(true))))
    const overdue = after(msMax)
    const answered = this.#http?.stop(overdue)
    for (const driver of this.#connections) driver.leave(SHUTDOWN)
    this.#leavesWills = (await Promise.race([admission.departuresStarted(), after(msMax * STOP_PACED_SHARE)])) === true
    await Promise.race([this.#disconnectAll(), overdue])
    // The node stops renewing its leases, so the connections that are still to be closed may not be served.
    for (const driver of this.#connections) if (driver.session.state === 'open') driver.suspend(true)
    await answered
    for (const cancel of timers) cancel()
    admission.stop()
    this.#ticks.stop()
    this.#endWatch()
  }

  /**
   * Applies the limits that can change at run time: the number and rate of connections, memory, and the buffers of a
   * connection. All other options must be unchanged.
   */
  setLimits(options: MqttOptions): void {
    this.#options = options
    this.#limitConnections()
    this.#memory.setLimits(options)
    Object.assign(this.#deps.limits, connectionLimitsOf(options))
    for (const { name, connectionsMax } of options.listeners) {
      const listener = this.#listeners.find((each) => each.name === name)
      listener?.setLimits(connectionsMax, options.connectionRatePerSecond)
    }
  }

  /** Closes the ports of the MQTT listeners, or opens them again. HTTP listeners stay open, because they can respond with 503. */
  async setListening(isListening: boolean): Promise<void> {
    await this.#ports?.set(isListening)
  }

  get isListening(): boolean {
    return this.#ports?.isWanted ?? true
  }

  /** Returns a reason for each port that should be open, and is not. */
  portHealth(): HealthReason[] {
    const message = this.#ports?.problem
    return message ? [{ part: 'listeners', message }] : []
  }

  /** Starts serving a connection that a listener has accepted. It has a ticket if it is admitted already. */
  accept(transport: Transport, info: ConnectionInfo, ticket: Ticket | null = null): void {
    if (this.#stopping) return transport.destroy()
    if (servesHttp(info.type)) return this.#http!.accept(transport, info, ticket)
    const driver = new SessionDriver(transport, info, this.#deps, ticket)
    driver.whenReleased(this.#connections.add(driver))
  }

  /** Number of connections, including closed ones whose session is not yet marked as offline. */
  get connections(): number {
    return this.#connections.size
  }

  /** Number of sockets that the listeners have accepted. A node's main process also counts those of its workers. */
  get acceptedSockets(): number {
    return this.#listeners.reduce((sum, { counters }) => sum + counters.accepted, 0)
  }

  /** Returns a notice while the server is overloaded. It stays ready, because it serves its clients. */
  health(): HealthReason[] {
    return this.#deps.admission.health()
  }

  /** Why all new connections are refused for lack of memory, or null if they are not. */
  get memoryRefusal(): string | null {
    return this.#memory.overload
  }

  collect(sink: MetricSink): void {
    this.#deps.admission.collect(sink)
    this.#deps.counters.collect(sink)
    this.#listenerMetrics?.collect(sink)
    this.#http?.collect(sink)
    this.#memory.collect(sink)
    sink.counter(
      'flockmq_mqtt_moved_total',
      'Connections redirected to other nodes for rebalancing or draining',
      this.redirector.movedTotal,
    )
  }

  /** Closes the connections in slices, because each takes tens of microseconds. Resolves when all have finished. */
  async #disconnectAll(): Promise<void> {
    const released: Promise<void>[] = []
    await this.#deps.scheduler.forEach('', this.#connections, (driver) => {
      released.push(driver.disconnect(SHUTDOWN.reasonCode, SHUTDOWN.reason).then(() => driver.finished))
    })
    for (const each of released) await each
  }

  #limitConnections(): void {
    const fitting = this.#parts.connectionsFitting?.() ?? Number.POSITIVE_INFINITY
    this.#admission.connectionsMax = Math.min(this.#options.connectionsMax, fitting)
  }

  #tick(dueMs: number): void {
    const { clock } = this.#parts
    this.#limitConnections()
    const nowMs = clock.monotonic()
    const nextMs = nextMultiple(nowMs, TICK_MS)
    // After a stall, timers run before the sockets are read. The packets that arrived meanwhile count for keep-alive.
    const readUntilMs = nowMs - dueMs > TICK_MS ? dueMs : nowMs
    this.#renewSettings()
    this.#aclRevocation.check()
    if (++this.#round % ROUTE_RETRY_TICKS === 0) this.#parts.table.retryDeferred()
    new ConnectionSweep(this.#connections, this.#deps, this.#sessionMemory, readUntilMs).run(() => {
      if (this.#ticks.isStopped) return
      this.#parts.traffic.endTick()
      this.#memory.tick()
      this.#ticks.wake({ atMs: nextMs })
    })
  }

  /**
   * Applies changed tenant settings to open connections, in slices. A scan in progress is finished first. To save memory,
   * consecutive connections of a tenant that shared one settings object also share its replacement.
   */
  #renewSettings(): void {
    if (this.#changed.size === 0 || this.#isRenewing) return
    const changed = this.#changed
    this.#changed = new Set()
    const last = new Map<TenantSettings, { before: TenantSettings; settings: TenantSettings }>()
    const renew = (connection: SessionDriver) => {
      const before = connection.session.settings
      if (before === null || !changed.has(connection.tenant)) return
      const now = this.#parts.settings.of(connection.tenant)
      let renewed = last.get(now)
      if (renewed?.before !== before) last.set(now, (renewed = { before, settings: renewedSettings(before, now) }))
      connection.renewSettings(renewed.settings)
    }
    this.#isRenewing = true
    void this.#deps.scheduler.forEach('', this.#connections, renew).then(() => {
      this.#isRenewing = false
      this.#renewSettings()
    })
  }

  /** Returns why this process takes no HTTP request of any tenant, or null if it does. */
  #unavailability(): Refusal | null {
    if (this.#stopping) return SHUTDOWN
    if (this.#deps.exclusions.lacksMetadata) return NOT_JOINED
    return this.redirector.refusal() ?? this.#overloadRefusal() ?? this.#deps.exclusions.barred(null)
  }

  #overloadRefusal(): Refusal | null {
    const { overload } = this.#memory
    if (overload === null) return null
    return { reasonCode: REASON.SERVER_BUSY, reason: `The server is overloaded: ${overload}` }
  }

  #checkAdmission(flapping: FlapGuard, tenant: TenantId, clientId: string, isTakeover: boolean): Refusal | null {
    // Without an address to redirect to, the ports are closed. A client that got in before is disconnected like the others.
    const draining = this.redirector.refusal()
    if (draining?.serverReference !== undefined) return draining
    if (flapping.bannedUntilMs(tenant, clientId, this.#parts.clock.monotonic()) > 0) {
      return {
        reasonCode: REASON.BANNED,
        reason: 'The client is temporarily banned for disconnecting too often (flapping)',
      }
    }
    const isHere = this.#localClients.get(tenant, clientId) !== undefined
    // A takeover needs no further memory, unless the client's closed connections still have publishes waiting.
    const freesMemory = !this.#parts.router.calls.isHeld(tenant, clientId)
    if (isHere && freesMemory) return null
    if (this.#memory.overload !== null) return this.#overloadRefusal()
    if (isTakeover && freesMemory) return null
    const { connections, sessionMemoryBytes } = this.#parts.table.quotas.of(tenant).totals
    if (!isHere && !isTakeover && !connections.fits())
      return temporaryQuotaRefusal('The tenant has reached its connection quota')
    return sessionMemoryBytes.fits() ? null : temporaryQuotaRefusal('The tenant has reached its session memory quota')
  }

  #onConnectionCount(tenant: TenantId, count: number): void {
    const { connections, sessionMemoryBytes } = this.#parts.table.quotas.of(tenant).totals
    connections.setOwn(count)
    // A tenant without connections need not wait for the next sweep to get its memory back.
    if (count === 0) sessionMemoryBytes.setOwn(0)
  }

  /** With workers, the node's limit counts the connections of all processes, but each has its own open file limit. */
  #freeConnections(waiting: number): number {
    const { connectionsMax, open } = this.#admission
    const { processConnectionsMax = connectionsMax } = this.#options
    return Math.min(connectionsMax - open, processConnectionsMax - this.#connections.size - waiting)
  }

  #createDependencies(): DriverDependencies {
    const parts = this.#parts
    const options = this.#options
    const counters = new Counters(parts.traffic, parts.clock)
    const { defer = (callback: () => void) => void setImmediate(callback), run = randomBytes(8).toString('hex') } =
      parts
    const flapping = new FlapGuard(options.flapping)
    parts.barriers?.states.onDeleted((tenant) => flapping.forget(tenant))
    counters.subscriptions = () => parts.table.subscriptions
    const admission = new AdmissionControl({
      clock: parts.clock,
      log: parts.log,
      delay: parts.delay,
      fillingConsumers: async () => parts.inbox.filling?.consumers() ?? [],
      schedule: (resume) => parts.scheduler.add('admitted', { tenant: '', resume }),
      freeConnections: (waiting) => this.#freeConnections(waiting),
    })
    const deps: MqttDependencies = {
      ...parts,
      admission,
      counters,
      flushQueue: new FlushQueue(defer),
      memory: this.#memory.budget,
      defer,
      limits: connectionLimitsOf(options),
      assignClientId: () => `flockmq-${randomBytes(12).toString('base64url')}`,
      nextConnectionId: () => `${run}-${++this.#nextConnection}`,
      checkAdmission: (tenant, clientId, isTakeover = false) =>
        this.#checkAdmission(flapping, tenant, clientId, isTakeover),
      nowMs: () => parts.clock.now(),
      // A worker's listeners are bound to no port.
      listeners: () =>
        this.#options.listeners.map(({ name, type, port }) => {
          return { name, type, port: this.#listeners.find((open) => open.name === name)?.port || port }
        }),
      stopping: () => this.#stopping,
      leavesWills: () => this.#leavesWills,
      flapping,
      endedSessions: new EndedSessionLog(parts.clock, parts.log),
      exclusions: new Exclusions(parts.bans ?? null, parts.metadata, parts.barriers, parts.addresses),
      presenceClients: new PresenceClients(parts.clock),
    }
    return {
      localClients: this.#localClients,
      userConnections: parts.userConnections ?? new UserConnections(),
      queueLimitUpdates: new QueueLimitUpdates(parts),
      deferredCleanStarts: new DeferredCleanStarts(parts.inbox, parts.clock),
      clientEvents: new ClientEvents(deps),
      ...deps,
    }
  }
}

/**
 * Builds a Quota Exceeded refusal that tells the client to retry, because the quota may free up soon. That happens when
 * other clients disconnect. It also happens a few seconds after a node crashes, when that node's clients stop being
 * counted.
 */
function temporaryQuotaRefusal(reason: string): Refusal {
  return { reasonCode: REASON.QUOTA_EXCEEDED, reason, temporary: true }
}

function connectionLimitsOf(options: MqttOptions): MqttDependencies['limits'] {
  return {
    packetBytesMax: options.packetBytesMax,
    connectTimeoutMs: options.connectTimeoutMs,
    outputBytesMax: options.outputBytesPerConnectionMax,
    inFlight3Max: options.inFlight3Max,
    inFlightBytesMax: options.inFlightBytesMax,
    readAheadBytesMax: options.heldBytesMax / 4,
  }
}
