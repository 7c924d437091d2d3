import { systemClock } from '../base/clock.ts'
import type { Logger } from '../base/logging.ts'
import type { Config } from '../config/index.ts'
import { eventLevel } from '../telemetry/logging.ts'
import type { RunningNode, ServingContext } from './contract.ts'
import { openServedEngine } from './engine.ts'
import { httpEnvironment } from './http-environment.ts'
import { startPlugins } from './plugins.ts'

/**
 * Builds and starts the modules of one node: plugins, the engine, then all that stands on them. Stopping goes the other way
 * round, so that nothing loses what it stands on.
 */
export async function startNode(config: Config, context: ServingContext): Promise<RunningNode> {
  const stops: (() => Promise<void>)[] = []
  const stop = async () => {
    for (const stopOne of stops.reverse()) await stopOne()
    stops.length = 0
  }
  try {
    const plugins = await loadPlugins(config, context.log)
    stops.push(() => plugins.stop())
    const opening = openServedEngine(config.store, context)
    await threadStarts(opening)
    // Loaded while the storage thread starts: both take long.
    const [served, { assemble }] = await Promise.all([opening, import('./node.ts')])
    stops.push(() => served.engine.close())
    return await assemble({ config, context, plugins, served, stops, stop })
  } catch (error) {
    await stop()
    throw error
  }
}

/** Resolves when the storage thread begins to start, or when the engine is open without one. */
async function threadStarts(opening: Promise<unknown>): Promise<void> {
  let told = () => {}
  const thread = new Promise<void>((resolve) => {
    told = resolve
  })
  process.once('worker', told)
  await Promise.race([opening, thread]).finally(() => process.off('worker', told))
}

function loadPlugins(config: Config, log: Logger): ReturnType<typeof startPlugins> {
  const certificates = (name: string) => config.mqtt.listeners[name]!.tls
  return startPlugins({
    ...config.plugins,
    tenants: config.tenants,
    folder: process.cwd(),
    certificates: (name) => ({
      tenantFrom: certificates(name).tenantFromCert,
      userFrom: certificates(name).userFromCert,
    }),
    // A node without clients does not know how they come to others.
    certificateUsers:
      !config.node.roles.includes('mqtt') ||
      Object.values(config.mqtt.listeners).some(({ tls }) => tls.userFromCert !== 'none'),
    hashesMax: config.mqtt.limits.passwordHashesMax,
    http: httpEnvironment(),
    logLevel: eventLevel(config.log.level),
    clock: systemClock,
    logger: log,
  })
}
