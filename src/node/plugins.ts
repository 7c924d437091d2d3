import { type AuthChoice, chooseAuth } from '../auth/factory.ts'
import { AuthGate } from '../auth/guard.ts'
import type { Clock } from '../base/clock.ts'
import { BrokerError } from '../base/errors.ts'
import type { MetricSink, MetricSource } from '../base/metrics.ts'
import type { EventLevel } from '../events/catalogue.ts'
import { EventBus } from '../events/event-bus.ts'
import { EventLog } from '../events/event-log.ts'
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
  SubBrokerPlugin,
  ThrottlePlugin,
  UserPropertiesPlugin,
} from '../plugin/contract.ts'
import { stay, unlimited } from '../plugin/defaults.ts'
import { PluginGuard } from '../plugin/guard.ts'
import {
  AUTH_SHAPE,
  BALANCER_SHAPE,
  EVENTS_SHAPE,
  loadPlugin,
  type PluginShape,
  SETTINGS_SHAPE,
  SUB_BROKER_SHAPE,
  THROTTLE_SHAPE,
  USER_PROPERTIES_SHAPE,
} from '../plugin/loader.ts'
import { SubBrokerGate } from '../plugin/sub-broker.ts'
import { guardUserProperties } from '../plugin/user-properties.ts'
import { Quotas } from '../tenant/quota/quotas.ts'
import { type ConfiguredSettings, SettingsSource } from '../tenant/settings-source.ts'

export interface PluginHostOptions extends AuthChoice {
  /** Modules of event plugins. */
  events?: readonly string[]
  /** Modules of the other kinds; null = the built-in. */
  settings?: string | null
  throttle?: string | null
  balancer?: string | null
  userProperties?: string | null
  /** Modules of sub-brokers. */
  subBrokers?: readonly string[]
  /** Where events go, by name. */
  sinks?: { readonly [name: string]: SinkOptions }
  /** `tenants` of the configuration. */
  tenants: ConfiguredSettings
  /** How long a plugin may take to answer. */
  deadlineMs?: number
  /** The least important events that go to the log. */
  logLevel?: EventLevel
}

/** Every plugin of a node, ready to be asked. Nothing here throws, and everything answers in time. */
export interface Plugins extends MetricSource {
  readonly auth: AuthGate
  readonly settings: SettingsSource
  readonly events: EventBus
  /** What tenants use and may use: the limits of their settings, and what the throttle plugin says. */
  readonly quotas: Quotas
  readonly balancer: BalancerPlugin
  /** Null: what clients publish goes on as it came. */
  readonly userProperties: UserPropertiesPlugin | null
  /** By name. */
  readonly subBrokers: ReadonlyMap<string, SubBrokerGate>
  readonly reservedTopics: ReservedTopics
  /** The broker runs: plugins that need it may begin. */
  serve(broker: BrokerAccess): void
  /** From now on the log tells events of that level, and of those above it. */
  logEvents(level: EventLevel): void
  stop(): Promise<void>
}

/** A settings plugin is asked again for every tenant within this time. */
const SETTINGS_REFRESH_MS = 5_000
const SETTINGS_STEP_MS = 100
const LOG_LINES_MAX = 10
const LOG_PERIOD_MS = 10_000
/** A plugin that does not stop may not keep the broker from it. */
const STOP_MS_MAX = 5_000

/**
 * Loads and starts the plugins that the configuration names. One that cannot be loaded, has the wrong shape or does
 * not start throws: the broker must not run without the rules that its owner asked for.
 */
export async function startPlugins(options: PluginHostOptions): Promise<Plugins> {
  const { clock, logger } = options
  const load = <Plugin>(kind: string, specifier: string, shape: PluginShape) =>
    loadPlugin<Plugin>(kind, specifier, shape, options.folder, { clock, logger })
  const loadOr = <Plugin>(kind: string, specifier: string | null | undefined, shape: PluginShape, other: Plugin) =>
    specifier ? load<Plugin>(kind, specifier, shape) : Promise.resolve(other)

  const events = new EventBus({ clock, logger })
  const log = new EventLog(
    { clock, logger, level: options.logLevel ?? 'info', linesMax: LOG_LINES_MAX, periodMs: LOG_PERIOD_MS },
    events.drops,
  )
  let endLog = events.add(log)
  const eventPlugins: EventPlugin[] = [log]
  for (const specifier of options.events ?? []) {
    const plugin = await load<EventPlugin>('event', specifier, EVENTS_SHAPE)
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
  const throttle = await loadOr('throttle', options.throttle, THROTTLE_SHAPE, unlimited)
  const balancer = await loadOr('balancer', options.balancer, BALANCER_SHAPE, stay)
  const customizer = await loadOr<UserPropertiesPlugin | null>(
    'user properties',
    options.userProperties,
    USER_PROPERTIES_SHAPE,
    null,
  )
  const subBrokers = new Map<string, SubBrokerGate>()
  for (const specifier of options.subBrokers ?? []) {
    const plugin = await load<SubBrokerPlugin>('sub-broker', specifier, SUB_BROKER_SHAPE)
    if (subBrokers.has(plugin.name)) {
      const text = `Cannot load sub-broker plugin "${specifier}": another one is called "${plugin.name}" too`
      throw new BrokerError('PLUGIN_FAILED', text)
    }
    subBrokers.set(plugin.name, new SubBrokerGate(plugin, guardOptions))
  }
  const settingsPlugin = await loadOr<SettingsPlugin | null>('settings', options.settings, SETTINGS_SHAPE, null)
  const guards = {
    settings: new PluginGuard('settings', guardOptions),
    throttle: new PluginGuard('throttle', guardOptions),
    balancer: new PluginGuard('balancer', guardOptions),
    userProperties: new PluginGuard('user-properties', guardOptions),
  }
  const settings = new SettingsSource({
    configured: options.tenants,
    plugin: settingsPlugin,
    guard: guards.settings,
    logger,
  })
  const loadAuth = () => load<AuthPlugin>('auth', options.auth, AUTH_SHAPE)
  const { plugin: authPlugin, trusted } = await chooseAuth(options, guardOptions, loadAuth)
  const auth = new AuthGate(authPlugin, { ...guardOptions, trusted })
  await startAuth(auth)

  log.start()
  settings.onChange((tenant) => {
    if (events.enabled('settings.changed')) events.report('settings.changed', tenant, '', 0, {})
  })
  const endRefresh = settingsPlugin === null ? () => {} : refreshSteadily(settings, clock)
  const asked = throttle === unlimited ? unlimited : guardThrottle(throttle, guards.throttle)
  const quotas = new Quotas({ clock, settings, events, throttle: asked })
  quotas.start()
  let stopped: Promise<void> | null = null
  return {
    auth,
    settings,
    events,
    quotas,
    balancer: balancer === stay ? stay : guardBalancer(balancer, guards.balancer),
    userProperties: customizer && guardUserProperties(customizer, guards.userProperties),
    subBrokers,
    reservedTopics: new ReservedTopics(sinks.filter((sink) => sink instanceof TopicSink)),
    serve(broker) {
      for (const gate of subBrokers.values()) gate.serve(broker)
      for (const sink of sinks) if (sink instanceof TopicSink) sink.serve(broker)
    },
    logEvents(level) {
      endLog()
      log.choose(level)
      endLog = events.add(log)
    },
    stop() {
      stopped ??= stopAll([auth, ...subBrokers.values(), ...eventPlugins, ...sinks], clock)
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
      if (balancer !== stay) guards.balancer.collect(sink)
      if (customizer !== null) guards.userProperties.collect(sink)
      for (const source of [...subBrokers.values(), ...sinks]) source.collect(sink)
    },
  }
}

async function startAuth(auth: AuthGate): Promise<void> {
  try {
    await auth.start()
  } catch (cause) {
    if (cause instanceof BrokerError) throw cause
    const why = cause instanceof Error ? cause.message : String(cause)
    throw new BrokerError('PLUGIN_FAILED', `Cannot start auth plugin "${auth.name}": ${why}`, { cause })
  }
}

/** Asks for a fiftieth of the tenants at a time: a hundred thousand never hold up the event loop. */
function refreshSteadily(settings: SettingsSource, clock: Clock): () => void {
  let cancel = () => {}
  const step = (): void => {
    cancel = clock.after(SETTINGS_STEP_MS, () => {
      settings.refreshNext(Math.ceil((settings.size * SETTINGS_STEP_MS) / SETTINGS_REFRESH_MS))
      step()
    })
  }
  step()
  return () => cancel()
}

/** In doubt a tenant may go on: the quota is there to protect others, not to be an outage of its own. */
function guardThrottle(plugin: ThrottlePlugin, guard: PluginGuard): ThrottlePlugin {
  return {
    hasResource: (tenant, resource) =>
      guard.askSync(
        'hasResource',
        { tenant, clientId: '' },
        () => plugin.hasResource(tenant, resource) !== false,
        true,
      ),
  }
}

/** In doubt a client stays. */
function guardBalancer(plugin: BalancerPlugin, guard: PluginGuard): BalancerPlugin {
  return {
    redirect: (client) =>
      guard.askSync('redirect', client, () => checkedRedirect(plugin.redirect(client) ?? null), null),
    places: (tenant) =>
      guard.askSync('places', { tenant, clientId: '' }, () => plugin.places?.(tenant) === true, false),
  }
}

function checkedRedirect(answer: ReturnType<BalancerPlugin['redirect']>): typeof answer {
  if (answer === null) return null
  const { permanent, reference } = answer
  if (typeof permanent === 'boolean' && (reference === null || typeof reference === 'string')) return answer
  throw new TypeError('redirect() must give null or { permanent: boolean, reference: string | null }')
}

/** Ends when all have stopped or failed to, at the latest after {@link STOP_MS_MAX}. */
function stopAll(plugins: readonly { name: string; stop?(): Promise<void> }[], clock: Clock): Promise<void> {
  const stops = plugins.map(async (plugin) => plugin.stop?.())
  return new Promise((done) => {
    const cancel = clock.after(STOP_MS_MAX, done)
    void Promise.allSettled(stops).then(() => {
      cancel()
      done()
    })
  })
}
