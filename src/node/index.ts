import { systemClock } from '../base/clock.ts'
import { authProviders } from '../config/auth-providers.ts'
import type { Config } from '../config/index.ts'
import { eventLevel } from '../telemetry/logging.ts'
import type { RunningNode, ServingContext } from './contract.ts'
import { openServedEngine } from './engine.ts'
import { httpEnvironment } from './http-environment.ts'
import { startPlugins } from './plugins.ts'
import { shutdownBudget } from './shutdown-budget.ts'

/**
 * Starts the modules of a node: the plugins, the storage engine, then everything that depends on them. They stop in
 * reverse order, so that no module outlives its dependencies.
 * @param pluginObjects plugins that the caller has already loaded, keyed by the name used in `config.plugins`
 */
export async function startNode(
  config: Config,
  context: ServingContext,
  pluginObjects?: ReadonlyMap<string, unknown>,
): Promise<RunningNode> {
  const stops: (() => Promise<void>)[] = []
  const budget = shutdownBudget(context.clock ?? systemClock, config.node.stopSecondsMax, context.worker !== undefined)
  const stop = async () => {
    // Stop every module, even if stopping an earlier one fails.
    const errors: unknown[] = []
    for (const stopOne of stops.splice(0).reverse()) await stopOne().catch((error: unknown) => errors.push(error))
    if (errors.length > 0) throw errors[0]
  }
  try {
    const plugins = await loadPlugins(config, context, pluginObjects)
    stops.push(() => plugins.stop(budget.msFor('plugins')))
    const { processBytesMax } = config.mqtt.limits
    const opening = openServedEngine({ ...config.store, processBytesMax }, context)
    await threadStarts(opening)
    // Import the rest of the node while the storage thread starts, because both are slow.
    const [served, { assemble }] = await Promise.all([opening, import('./node.ts')])
    stops.push(() => served.engine.close())
    return await assemble({ config, context, plugins, served, stops, stop, budget })
  } catch (error) {
    await stop()
    throw error
  }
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
  objects: ReadonlyMap<string, unknown> | undefined,
): ReturnType<typeof startPlugins> {
  const certificates = (name: string) => config.mqtt.listeners[name]!.tls
  return startPlugins({
    ...config.plugins,
    listeners: authProviders(config),
    objects,
    tenants: config.tenants,
    folder: process.cwd(),
    certificates: (name) => ({
      tenantFrom: certificates(name).tenantFromCert,
      userFrom: certificates(name).userFromCert,
    }),
    // Whether users can log in with a client certificate, without being in the users file. A node without the mqtt role
    // has no listeners that would show this, so it assumes that other nodes allow it.
    certificateUsers:
      !config.node.roles.includes('mqtt') ||
      Object.values(config.mqtt.listeners).some(({ tls }) => tls.userFromCert !== 'none'),
    hashesMax: config.mqtt.limits.passwordHashesMax,
    http: httpEnvironment(),
    logLevel: eventLevel(config.log.level),
    clock,
    logger: log,
  })
}
