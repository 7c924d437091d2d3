import { BrokerError } from '../base/errors.ts'
import type { MetricSink, MetricSource } from '../base/metrics.ts'
import { BackgroundTask } from '../base/scheduling/background-task.ts'
import { type Clock, systemClock } from '../base/time/clock.ts'
import { authProviders } from '../config/auth-providers.ts'
import type { Config } from '../config/index.ts'
import type { EventLevel } from '../events/catalogue.ts'
import { EventBus } from '../events/event-bus.ts'
import { EventLog } from '../events/event-log.ts'
import { DropCounters } from '../events/index.ts'
import { ReservedTopics } from '../events/reserved-topics.ts'
import { makeSinks } from '../events/sinks/index.ts'
import type { SinkOptions } from '../events/sinks/options.ts'
import { TopicSink } from '../events/sinks/topic.ts'
import type {
  AuthPlugin,
  BalancerPlugin,
  BrokerAccess,
  EventPlugin,
  SettingsPlugin,
  SplitPointsPlugin,
  SubBrokerPlugin,
  ThrottlePlugin,
  UserPropertiesPlugin,
} from '../plugin/contract.ts'
import { type GuardOptions, PluginGuard } from '../plugin/guard.ts'
import { noRedirect } from '../plugin/index.ts'
import { adoptPlugin, loadPlugin, type PluginKind } from '../plugin/loader.ts'
import { SubBrokerDispatcher } from '../plugin/sub-broker.ts'
import { guardUserProperties } from '../plugin/user-properties.ts'
import type { ServingContext } from '../process/context.ts'
import { httpEnvironment } from '../process/http-environment.ts'
import { eventLevel } from '../telemetry/logging.ts'
import { unlimited } from '../tenant/plugins.ts'
import { Quotas } from '../tenant/quota/quotas.ts'
import { type ConfiguredSettings, SettingsSource } from '../tenant/settings-source.ts'
import { type AuthProviders, type AuthProvidersOptions, startAuthProviders } from './auth-providers.ts'
import type { GuardedSplitPoints } from './split-points.ts'

export interface PluginHostOptions extends AuthProvidersOptions {
  /** The modules to load as event plugins. */
  events?: readonly string[]
  /**
   * The module to load as the settings plugin. Likewise, `throttle`, `balancer`, `splitPoints` and `userProperties`
   * each name the module of one plugin. Null selects the built-in behaviour.
   */
  settings?: string | null
  throttle?: string | null
  balancer?: string | null
  splitPoints?: string | null
  userProperties?: string | null
  /** The modules to load as sub-broker plugins, which receive the messages of their own subscriptions. */
  subBrokers?: readonly string[]
  /** Plugins and plugin factories by name. A name that is listed here is not loaded as a module. */
  objects?: ReadonlyMap<string, unknown> | undefined
  /** Collects the user's plugins that keep running while the node restarts for a repair, and supplies them afterwards. */
  kept?: Map<string, unknown>
  /** Event sinks by name. */
  sinks?: { readonly [name: string]: SinkOptions }
  /** The `tenants` section of the configuration. */
  tenants: ConfiguredSettings
  /** Timeout of a plugin call, in ms. */
  deadlineMs?: number
  /** Minimum level of the events that are logged. */
  logLevel?: EventLevel
  /** Maximum tenants with their own label in the metrics. */
  labelsMax?: number
}

/** The loaded plugins of a node. Each plugin is wrapped so that no call to it throws or exceeds its timeout. */
export interface Plugins extends AuthProviders, MetricSource {
  readonly settings: SettingsSource
  readonly events: EventBus
  /**
   * Tracks each tenant's usage against its quotas. The quotas come from the tenant settings and the throttle plugin.
   */
  readonly quotas: Quotas
  readonly balancer: BalancerPlugin
  readonly splitPoints: GuardedSplitPoints | null
  /** The plugin that modifies MQTT user properties, or null if they are forwarded unchanged. */
  readonly userProperties: UserPropertiesPlugin | null
  /** Sub-broker plugins by name. */
  readonly subBrokers: ReadonlyMap<string, SubBrokerDispatcher>
  readonly reservedTopics: ReservedTopics
  /**
   * Lets the plugins that receive messages (sub-brokers and topic sinks) call the broker. Call it once the broker is
   * running.
   */
  serve(broker: BrokerAccess): void
  /** Changes the minimum level of the events that are logged. */
  logEvents(level: EventLevel): void
  stop(msMax?: number, isRestart?: boolean): Promise<void>
}

/** Every tenant's settings are refreshed from the settings plugin within this period. */
const SETTINGS_REFRESH_MS = 5_000
const SETTINGS_STEP_MS = 100
const LOG_LINES_MAX = 10
const LOG_PERIOD_MS = 10_000
/** How long the plugins get to stop by default, as after a failed start. */
const STOP_MS_MAX = 5_000

/**
 * Loads and starts the configured plugins. Throws if one cannot be loaded, has the wrong shape or fails to start,
 * because the broker must not run without the configured rules.
 */
export async function startPlugins(options: PluginHostOptions): Promise<Plugins> {
  const { clock, logger, objects, kept } = options
  const created: Stoppable[] = []
  const earlier = new Map(kept)
  const load: Load = async <Plugin>(kind: PluginKind, specifier: string) => {
    const name = `${kind} ${specifier}`
    if (earlier.has(name)) return earlier.get(name) as Plugin
    const plugin = objects?.has(specifier)
      ? await adoptPlugin<Plugin>(kind, specifier, { clock, logger }, () => objects.get(specifier))
      : await loadPlugin<Plugin>(kind, specifier, options.folder, { clock, logger })
    created.push(plugin as Stoppable)
    // A sub-broker is started with access to the modules, so it stops and starts with them.
    if (kind !== 'sub-broker') kept?.set(name, plugin)
    return plugin
  }
  try {
    return await assemblePlugins(options, load)
  } catch (error) {
    // A plugin failed to load or start. Stop the plugins that were already created, because they may hold timers or
    // connections.
    await stopAll(created, clock)
    throw error
  }
}

export type PluginSources = Pick<PluginHostOptions, 'objects' | 'kept'>

/** Starts the plugins that a node's configuration selects. */
export function loadPlugins(
  config: Config,
  { log, clock = systemClock }: ServingContext,
  sources: PluginSources,
): Promise<Plugins> {
  const certificates = (name: string) => config.mqtt.listeners[name]!.tls
  return startPlugins({
    ...config.plugins,
    listeners: authProviders(config),
    ...sources,
    tenants: config.tenants,
    folder: process.cwd(),
    certificates: (name) => ({
      tenantFrom: certificates(name).tenantFromCert,
      userFrom: certificates(name).userFromCert,
      roleFrom: certificates(name).roleFromCert,
      role: certificates(name).certRole,
    }),
    certificateRoles: Object.values(config.mqtt.listeners).some(
      ({ tls }) => tls.roleFromCert !== 'none' || tls.certRole !== null,
    ),
    certificateClientIds: Object.values(config.mqtt.listeners).some(({ tls }) => tls.clientIdFromCert !== 'none'),
    // Whether users can log in with a client certificate, without being in the users file. A node without the mqtt role
    // has no listeners that would show this, so it assumes that other nodes allow it.
    certificateUsers:
      !config.node.roles.includes('mqtt') ||
      Object.values(config.mqtt.listeners).some(({ tls }) => tls.userFromCert !== 'none'),
    hashesMax: config.mqtt.limits.passwordHashesMax,
    http: httpEnvironment(),
    labelsMax: config.metrics.tenantsMax,
    logLevel: eventLevel(config.log.level),
    clock,
    logger: log,
  })
}

type Load = <Plugin>(kind: PluginKind, specifier: string) => Promise<Plugin>

interface Stoppable {
  name: string
  stop?(): Promise<void>
}

async function assemblePlugins(options: PluginHostOptions, load: Load): Promise<Plugins> {
  const { clock, logger } = options
  const loadOr = <Plugin>(kind: PluginKind, specifier: string | null | undefined, other: Plugin) =>
    specifier ? load<Plugin>(kind, specifier) : Promise.resolve(other)

  const events = new EventBus({ clock, logger, drops: new DropCounters(options.labelsMax) })
  const log = new EventLog(
    { clock, logger, level: options.logLevel ?? 'info', linesMax: LOG_LINES_MAX, periodMs: LOG_PERIOD_MS },
    events.drops,
  )
  let endLog = events.add(log)
  const eventPlugins: EventPlugin[] = [log]
  for (const specifier of options.events ?? []) {
    const plugin = await load<EventPlugin>('event', specifier)
    events.add(plugin)
    eventPlugins.push(plugin)
  }
  const sinks = makeSinks(options.sinks ?? {}, clock, logger, options.http)
  for (const sink of sinks) events.add(sink)
  const guardOptions = {
    clock,
    logger,
    events,
    ...(options.deadlineMs !== undefined && { deadlineMs: options.deadlineMs }),
  }
  const throttle = await loadOr('throttle', options.throttle, unlimited)
  const balancer = await loadOr('balancer', options.balancer, noRedirect)
  const customizer = await loadOr<UserPropertiesPlugin | null>('user properties', options.userProperties, null)
  const splitter = await loadOr<SplitPointsPlugin | null>('split points', options.splitPoints, null)
  const subBrokers = await loadSubBrokers(options.subBrokers ?? [], load, guardOptions)
  const settingsPlugin = await loadOr<SettingsPlugin | null>('settings', options.settings, null)
  const guards = {
    settings: new PluginGuard('settings', guardOptions),
    throttle: new PluginGuard('throttle', guardOptions),
    balancer: new PluginGuard('balancer', guardOptions),
    splitPoints: new PluginGuard('split-points', guardOptions),
    userProperties: new PluginGuard('user-properties', guardOptions),
  }
  const settings = new SettingsSource({
    configured: options.tenants,
    plugin: settingsPlugin,
    guard: guards.settings,
    logger,
  })
  const loadAuth = (specifier: string) => load<AuthPlugin>('auth', specifier)
  const providers = await startAuthProviders(options, guardOptions, loadAuth, new Set(options.kept?.values()))
  const { auth } = providers

  log.start()
  settings.onChange((tenant) => {
    if (events.enabled('settings.changed')) events.report('settings.changed', tenant, '', 0, {})
  })
  const guardedThrottle = throttle === unlimited ? unlimited : guardThrottle(throttle, guards.throttle)
  const quotas = new Quotas({ clock, settings, events, throttle: guardedThrottle, labelsMax: options.labelsMax })
  quotas.start()
  const endRefresh = settingsPlugin === null ? () => {} : refreshSteadily(settings, quotas, clock)
  let stopped: Promise<void> | null = null
  return {
    ...providers,
    settings,
    events,
    quotas,
    balancer: balancer === noRedirect ? noRedirect : guardBalancer(balancer, guards.balancer),
    splitPoints: splitter && { plugin: splitter, guard: guards.splitPoints },
    userProperties: customizer && guardUserProperties(customizer, guards.userProperties),
    subBrokers,
    reservedTopics: new ReservedTopics(sinks.filter((sink) => sink instanceof TopicSink)),
    serve(broker) {
      for (const gate of subBrokers.values()) gate.serve(broker)
      for (const sink of sinks) if (sink instanceof TopicSink) sink.serve(broker)
    },
    logEvents(level) {
      endLog()
      log.setLevel(level)
      endLog = events.add(log)
    },
    stop(msMax, isRestart = false) {
      const running = new Set(isRestart ? [...providers.userProviders, ...(options.kept?.values() ?? [])] : [])
      const all = [...auth.providers, ...subBrokers.values(), ...eventPlugins, ...sinks]
      stopped ??= stopAll(
        all.filter((plugin) => !running.has(plugin)),
        clock,
        msMax,
      )
      providers.passwords.stop()
      endRefresh()
      quotas.stop()
      return stopped
    },
    collect(sink: MetricSink) {
      events.collect(sink)
      auth.collect(sink)
      quotas.collect(sink)
      if (settingsPlugin !== null) guards.settings.collect(sink)
      if (throttle !== unlimited) guards.throttle.collect(sink)
      if (balancer !== noRedirect) guards.balancer.collect(sink)
      if (splitter !== null) guards.splitPoints.collect(sink)
      if (customizer !== null) guards.userProperties.collect(sink)
      for (const source of [...subBrokers.values(), ...sinks]) source.collect(sink)
    },
  }
}

async function loadSubBrokers(
  specifiers: readonly string[],
  load: Load,
  guardOptions: GuardOptions,
): Promise<Map<string, SubBrokerDispatcher>> {
  const subBrokers = new Map<string, SubBrokerDispatcher>()
  for (const specifier of specifiers) {
    const plugin = await load<SubBrokerPlugin>('sub-broker', specifier)
    if (subBrokers.has(plugin.name)) {
      const text = `Cannot load sub-broker plugin "${specifier}": another plugin is already named "${plugin.name}"`
      throw new BrokerError('PLUGIN_FAILED', text)
    }
    subBrokers.set(plugin.name, new SubBrokerDispatcher(plugin, guardOptions))
  }
  return subBrokers
}

/**
 * Keeps reloading the settings of the tenants in use from the plugin. Each timer step reloads a fiftieth of them, so
 * that even 100,000 tenants do not block the event loop.
 */
function refreshSteadily(settings: SettingsSource, quotas: Quotas, clock: Clock): () => void {
  let count = 0
  const steps = new BackgroundTask(clock, () => {
    // A pass must not slow down as idle tenants drop out of it.
    count = Math.max(count, Math.ceil((settings.polled * SETTINGS_STEP_MS) / SETTINGS_REFRESH_MS))
    if (settings.refreshNext(count, (tenant) => quotas.isInUse(tenant))) count = 0
    return SETTINGS_STEP_MS
  })
  steps.wake(SETTINGS_STEP_MS)
  return () => steps.stop()
}

/**
 * Fails open: if the plugin fails, the tenant is not throttled. A quota protects other tenants and must not cause an
 * outage itself.
 */
function guardThrottle(plugin: ThrottlePlugin, guard: PluginGuard): ThrottlePlugin {
  return {
    hasResource: (tenant, resource) =>
      guard.callSync(
        'hasResource',
        { tenant, clientId: '' },
        () => plugin.hasResource(tenant, resource) !== false,
        true,
      ),
  }
}

/** Wraps the balancer plugin so that a client is not redirected if the plugin fails. */
function guardBalancer(plugin: BalancerPlugin, guard: PluginGuard): BalancerPlugin {
  return {
    redirect: (client) =>
      guard.callSync('redirect', client, () => checkedRedirect(plugin.redirect(client) ?? null), null),
    places: (tenant) =>
      guard.callSync('places', { tenant, clientId: '' }, () => plugin.places?.(tenant) === true, false),
  }
}

function checkedRedirect(answer: ReturnType<BalancerPlugin['redirect']>): typeof answer {
  if (answer === null) return null
  const { permanent, reference } = answer
  if (typeof permanent === 'boolean' && (reference === null || typeof reference === 'string')) return answer
  throw new TypeError('redirect() must return null or { permanent: boolean, reference: string | null }')
}

/** Resolves when every plugin has stopped or failed, or after `msMax`. */
function stopAll(plugins: readonly Stoppable[], clock: Clock, msMax = STOP_MS_MAX): Promise<void> {
  const stops = plugins.map(async (plugin) => plugin.stop?.())
  return new Promise((done) => {
    const cancel = clock.after(msMax, done)
    void Promise.allSettled(stops).then(() => {
      cancel()
      done()
    })
  })
}
