import { type Clock, systemClock } from '../base/time/clock.ts'
import type { Config } from '../config/index.ts'
import { AuthenticationFile } from '../data-dir/authentication-file.ts'
import { claimStore } from '../data-dir/store-identity.ts'
import { nodePathOf } from '../data-dir/worker-directories.ts'
import { renewalsDirectory } from '../mqtt/listener/stored-renewals.ts'
import type { ServingContext } from '../process/context.ts'
import { maskConfiguredSecrets } from '../runtime/api-tokens.ts'
import { loadPlugins, type PluginSources } from '../runtime/plugins.ts'
import { shutdownBudget } from '../runtime/shutdown-budget.ts'
import { type Stops, stopInReverse } from '../runtime/stops.ts'
import type { NodeRun, RunningNode, StartContext } from './contract.ts'
import { openStore } from './repair/open-store.ts'
import { NodeSupervisor } from './repair/supervisor.ts'

/**
 * Starts a node, which repairs its data directory if that is or becomes damaged.
 * @param objects plugins that the caller has already loaded, keyed by the name used in `config.plugins`
 */
export async function startNode(
  config: Config,
  context: StartContext,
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
  const stops: Stops = [end]
  const budget = shutdownBudget(clock, config.node.stopSecondsMax, context.worker !== undefined)
  const stop = () => stopInReverse(stops)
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
    const [served, { serveNode }] = await Promise.all([opening, import('./node.ts')])
    stops.push(() => served.close())
    if (loaded !== undefined) {
      await authentication.consultStore(loaded, async () =>
        (await import('../features/has-data.ts')).hasFirstUser(served.engine),
      )
      authentication.require(loaded)
    }
    const run = await serveNode({ config, context, plugins, served, stops, budget, repair, restarts: supervisor })
    if (loaded !== undefined) authentication.record(loaded, context.log)
    return { ...run, stop, stopped }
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
  const { promise: thread, resolve: onWorker } = Promise.withResolvers<void>()
  process.once('worker', onWorker)
  await Promise.race([opening, thread]).finally(() => process.off('worker', onWorker))
}
