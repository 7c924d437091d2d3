import { type Clock, systemClock } from '../base/time/clock.ts'
import { authProviders } from '../config/auth-providers.ts'
import type { Config } from '../config/index.ts'
import { renewalsDirectory } from '../mqtt/listener/stored-renewals.ts'
import { eventLevel } from '../telemetry/logging.ts'
import type { NodeRun, RunningNode, ServingContext } from './contract.ts'
import { AuthenticationFile } from './data-dir/authentication-file.ts'
import { httpEnvironment } from './http-environment.ts'
import { maskConfiguredSecrets } from './options.ts'
import { startPlugins } from './plugins.ts'
import { openStore } from './repair/open-store.ts'
import { claimStore } from './repair/store-identity.ts'
import { NodeSupervisor } from './repair/supervisor.ts'
import { shutdownBudget } from './shutdown-budget.ts'
import { nodePathOf } from './workers/directories.ts'

/**
 * Starts a node, which repairs its data directory if that is or becomes damaged.
 * @param objects plugins that the caller has already loaded, keyed by the name used in `config.plugins`
 */
export async function startNode(
  config: Config,
  context: ServingContext,
  objects?: ReadonlyMap<string, unknown>,
): Promise<RunningNode> {
  await claimStore(config.store, context)
  maskConfiguredSecrets(config)
  const sources = { objects, kept: new Map() }
  const renewals = renewalsDirectory(context.worker === undefined ? context.dataPath : nodePathOf(context.dataPath))
  const certificatesInUse = Object.assign(context.certificatesInUse ?? new Map(), { renewals, reloaders: new Map() })
  const node = new NodeSupervisor(config, { ...context, certificatesInUse }, (...run) => startModules(...run, sources))
  await node.start()
  return node
}

type PluginSources = Pick<Parameters<typeof startPlugins>[0], 'objects' | 'kept'>

/**
 * Starts the modules of a node: the plugins, the storage engine, then everything that depends on them. They stop in
 * reverse order, so that no module outlives its dependencies.
 */
async function startModules(
  config: Config,
  outer: ServingContext,
  supervisor: NodeSupervisor,
  sources: PluginSources,
): Promise<NodeRun> {
  const { repair } = supervisor
  const { clock, stopped, end } = clockOfRun(outer.clock ?? systemClock)
  const context = { ...outer, clock }
  const stops: (() => Promise<void>)[] = [async () => end()]
  const budget = shutdownBudget(clock, config.node.stopSecondsMax, context.worker !== undefined)
  const stop = async () => {
    // Stop every module, even if stopping an earlier one fails.
    const errors: unknown[] = []
    for (const stopOne of stops.splice(0).reverse()) await stopOne().catch((error: unknown) => errors.push(error))
    if (errors.length > 0) throw errors[0]
  }
  let failure: unknown
  // A worker serves what its main process has checked.
  const loaded = context.worker === undefined ? context.configSource?.initial : undefined
  const authentication = new AuthenticationFile(context)
  try {
    if (loaded !== undefined) authentication.require(loaded)
    const plugins = await loadPlugins(config, outer, sources)
    stops.push(() => plugins.stop(budget.msFor('plugins'), supervisor.continuesAfter(failure)))
    const { processBytesMax } = config.mqtt.limits
    const opening = openStore({ ...config.store, processBytesMax }, context, repair)
    await threadStarts(opening)
    // Import the rest of the node while the storage thread starts, because both are slow.
    const [served, { assemble }] = await Promise.all([opening, import('./node.ts')])
    stops.push(() => served.close())
    // Releases before 0.6.0 kept no record of authentication, except for the first user in the store.
    if (loaded !== undefined && !authentication.exists && (await import('./has-data.ts')).hasFirstUser(served.engine)) {
      authentication.assumeProvider()
      authentication.require(loaded)
    }
    const assembly = { config, context, plugins, served, stops, stop, budget, repair, restarts: supervisor }
    const run = await assemble(assembly)
    if (loaded !== undefined) authentication.record(loaded, context.log)
    return { ...run, stopped }
  } catch (error) {
    failure = error
    await stop().catch((cause: unknown) => context.log.debug({ err: cause }, 'Cannot stop after a failed start'))
    throw error
  }
}

/** Returns a clock whose timers do nothing after `end`, so that no retry of a stopped module runs beside its successor. */
function clockOfRun(outer: Clock): { clock: Clock; stopped: Promise<void>; end: () => void } {
  let hasEnded = false
  let end = () => {}
  const stopped = new Promise<void>((resolve) => {
    end = () => {
      hasEnded = true
      resolve()
    }
  })
  const clock: Clock = {
    ...outer,
    after: (delayMs, callback) => outer.after(delayMs, () => hasEnded || callback()),
  }
  return { clock, stopped, end }
}

/** Resolves when the storage thread has been spawned, or when an engine without a thread has opened. */
async function threadStarts(opening: Promise<unknown>): Promise<void> {
  let onWorker = () => {}
  const thread = new Promise<void>((resolve) => {
    onWorker = resolve
  })
  process.once('worker', onWorker)
  await Promise.race([opening, thread]).finally(() => process.off('worker', onWorker))
}

function loadPlugins(
  config: Config,
  { log, clock = systemClock }: ServingContext,
  sources: PluginSources,
): ReturnType<typeof startPlugins> {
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
