import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { BrokerError } from '../../base/errors.ts'
import { collectBuffersEarly } from '../../base/io/buffer-collector.ts'
import type { Logger } from '../../base/logging.ts'
import { NETWORK_PART, STANDBY_PART } from '../../cluster/health.ts'
import { nodeListeningAt } from '../../command/default-ports.ts'
import { CommandError, EXIT } from '../../command/exit.ts'
import { type ConfigFlags, configSourceOf, launchOf } from '../../command/load-config.ts'
import { describeFailure, printFailure } from '../../command/report-error.ts'
import { generatesToken } from '../../config/authentication-keys.ts'
import type { Config } from '../../config/index.ts'
import { MEMORY_BYTES_MIN } from '../../config/memory-plan.ts'
import { AuthenticationOmitted } from '../../data-dir/authentication-file.ts'
import { LOG_FILE, openDataDirectory } from '../../data-dir/data-dir.ts'
import type { DirectoryLock } from '../../data-dir/lock.ts'
import { TOKEN_FILE } from '../../data-dir/token-file.ts'
import type { RunningNode } from '../../node/contract.ts'
import { paceGarbageCollection } from '../../node/gc-pacing.ts'
import { withKubernetesZone } from '../../node/kubernetes-zone.ts'
import type { ConfigSource, Launch } from '../../process/context.ts'
import { openFilesMax } from '../../process/fd-limit.ts'
import { memoryBytes, memoryPlan } from '../../process/memory-limits.ts'
import { version } from '../../process/version.ts'
import type { LeveledLogger } from '../../telemetry/logging.ts'
import { notifyParent } from '../daemon.ts'
import { startLogRotation } from '../log-file.ts'

const READY_POLL_MS = 100
/** How long `start --daemon` waits for a node to join through its seeds, or to find out why it cannot. */
const JOIN_MS_MAX = 10_000

/** Runs a node in this process until a signal stops it. Resolves with the exit code. */
export async function start(flags: ConfigFlags): Promise<number> {
  const startedMs = performance.now()
  // Nothing is awaited between reading the configuration and `watchSignals`, so no request to reload it is lost.
  const { createLogger } = await import('../../telemetry/logging.ts')
  const configSource = configSourceOf(flags)
  const dataDir = openDataDirectory(configSource.initial.config.node.data)
  // Hold the data directory lock until the process exits: after a crash or a shutdown timeout, the storage engine may
  // still be writing.
  process.once('exit', dataDir.lock.removePidFile)
  try {
    const log = createLogger(configSource.initial.config.log)
    const exitCode = await runNode(configSource, launchOf(flags), dataDir, log, startedMs)
    if (exitCode === EXIT.ok) dataDir.lock.release()
    return exitCode
  } catch (error) {
    dataDir.lock.release()
    if (error instanceof AuthenticationOmitted) throw new CommandError(EXIT.usage, error.message)
    throw (await runningNodeError(error, configSource.initial.config)) ?? error
  }
}

/** Returns an error that names the running node which has the same ports, or null. Changing one port would not help. */
async function runningNodeError(error: unknown, { api }: Config): Promise<CommandError | null> {
  const url = isAddressInUse(error) ? await nodeListeningAt(api) : null
  if (url === null) return null
  const advice =
    'Use that node, stop it with `flockmq stop`, or start a further node, with its own data directory, with --instance and an unused number'
  return new CommandError(EXIT.failed, `A FlockMQ node is already running at ${url}. ${advice}`)
}

function isAddressInUse(error: unknown): boolean {
  if (!(error instanceof Error)) return false
  return (error as NodeJS.ErrnoException).code === 'EADDRINUSE' || isAddressInUse(error.cause)
}

async function runNode(
  configured: ConfigSource,
  launch: Launch,
  dataDir: ReturnType<typeof openDataDirectory>,
  log: LeveledLogger,
  startedMs: number,
): Promise<number> {
  // Ignore write errors on standard output. The log is written there, and a failed log write must not stop the node.
  // See createLogger.
  process.stdout.removeAllListeners('error').on('error', () => {})
  // An IPC channel means that `startDaemon` spawned this process and redirected its output to the log file.
  if (process.send !== undefined) startLogRotation(join(dataDir.path, LOG_FILE))
  const catchDamage = watchCrashes(log)
  const { promise: running, resolve: started } = Promise.withResolvers<RunningNode>()
  const stopRequested = watchSignals(log, running)
  const configSource = await withKubernetesZone(configured, process.env, dataDir.path, log)
  const { config, warnings } = configSource.initial
  warnAboutEnvironment(config, dataDir.lock, log)
  for (const warning of warnings) log.warn({}, `Configuration: ${warning}`)
  if (memoryPlan().isTight) collectBuffersEarly()
  const { startNode } = await import('../../node/index.ts')
  const context = { log, hostId: dataDir.hostId, dataPath: dataDir.path, version: version(), refuse, configSource }
  const publish = ({ listeners }: RunningNode) =>
    dataDir.lock.publish(listeners.find(({ name }) => name === 'api')?.address ?? '')
  const starting = startNode(config, { ...context, launch, catchDamage, restarted: publish })
  const node = await Promise.race([starting, stopRequested])
  if (node !== 'stop') {
    paceGarbageCollection()
    started(node)
    publish(node)
    if ((await Promise.race([node.admitted(), stopRequested])) !== 'stop') {
      announce(node, config, { log, path: dataDir.path, startedMs })
      const isWatched = process.send !== undefined && config.cluster.seeds.length > 0
      const faults = isWatched ? await joinFaults(node, stopRequested) : []
      await notifyParent({ type: 'ready', pid: process.pid, warnings: faults })
    }
    await Promise.race([stopRequested, node.left])
  }
  return await stopWithin(config.node.stopSecondsMax, starting, log)
}

/**
 * Ends the process immediately when the cluster rejects this node. It skips the graceful shutdown, which would transfer
 * leaderships and send gossip.
 */
function refuse(error: Error): void {
  const failure = describeFailure(error)
  printFailure(failure.message)
  void notifyParent({ type: 'failed', ...failure }).then(() => process.exit(failure.exitCode))
}

/** Stops the node, which may still be starting, and waits no longer than the configured shutdown timeout. */
async function stopWithin(seconds: number, starting: Promise<RunningNode>, log: Logger): Promise<number> {
  const overdue = Symbol()
  const stopping = starting.then((node) => node.stop())
  const timeout = new Promise<symbol>((resolve) => setTimeout(resolve, seconds * 1000, overdue).unref())
  if ((await Promise.race([stopping, timeout])) === overdue) {
    log.error({ seconds }, 'Shutdown timed out (node.stopSecondsMax): exiting now')
    return EXIT.failed
  }
  log.info({}, 'Stopped')
  return EXIT.ok
}

/** Resolves on the first stop signal. A second signal exits the process immediately. */
function watchSignals(log: Logger, running: Promise<RunningNode>): Promise<'stop'> {
  return new Promise((resolve) => {
    let signalled = false
    const onSignal = (signal: NodeJS.Signals) => {
      if (signalled) {
        log.warn({ signal }, 'Second stop signal received: exiting now')
        process.exit(EXIT.failed)
      }
      signalled = true
      log.info({ signal }, 'Stopping')
      resolve('stop')
    }
    for (const signal of ['SIGTERM', 'SIGINT'] as const) process.on(signal, onSignal)
    // On a terminal, SIGHUP means that the terminal was closed, so stop the node. Otherwise it is normally a request to
    // reload the configuration. A process started with `nohup` also gets it when its shell exits, because Node.js does
    // not respect `nohup`. That process then reloads and keeps running.
    if (process.stdout.isTTY) process.on('SIGHUP', onSignal)
    else process.on('SIGHUP', (signal) => void (signalled || running.then((node) => reload(node, signal, log))))
  })
}

async function reload(node: RunningNode, signal: NodeJS.Signals, log: Logger): Promise<void> {
  // Ignore an error here, because `node.reload` has already logged it.
  const result = await node.reload().catch(() => null)
  if (result === null || result.applied.length + result.files.length + result.restartRequired.length > 0) return
  log.info({ signal }, 'SIGHUP ignored: the configuration has not changed')
}

/**
 * Logs an uncaught error and exits. Such an error is a bug, after which the process state cannot be trusted. Returns a
 * function that sets a handler for damage, which the node survives by restarting its modules.
 */
function watchCrashes(log: Logger): (handler: (error: unknown) => boolean) => void {
  let survives = (_error: unknown) => false
  const crash = (error: unknown) => {
    if (survives(error)) return
    // The text format omits the stack of a BrokerError, which is an expected failure anywhere but here.
    const stack = error instanceof BrokerError ? { stack: error.stack } : {}
    log.error({ err: error, ...stack }, 'Uncaught error: exiting')
    process.exit(EXIT.failed)
  }
  process.on('uncaughtException', crash)
  process.on('unhandledRejection', crash)
  return (handler) => {
    survives = handler
  }
}

interface StartFacts {
  log: Logger
  path: string
  startedMs: number
}

function announce(node: RunningNode, config: Config, facts: StartFacts): void {
  const { log, path, startedMs } = facts
  const waiting = waitsFor(node)
  const isReady = waiting.length === 0
  if (!isReady) announceReady(node, config, facts)
  const ms = Math.round(performance.now() - startedMs)
  const api = node.listeners.find(({ name }) => name === 'api')
  const url = api !== undefined && config.node.roles.includes('api') ? consoleUrl(api.address) : null
  if (config.log.format === 'json') {
    for (const listener of node.listeners) log.info(listener, 'Listening')
    log.info({ version: version(), data: path, pid: process.pid, ms, console: url }, isReady ? 'Ready' : 'Started')
    return
  }
  const lines = node.listeners.map(({ name, type, address }) => `listening  ${name} (${type}) ${address}`)
  if (url !== null) lines.push(`console    ${url}`)
  if (url !== null && generatesToken(config)) lines.push(`API token  in ${join(path, TOKEN_FILE)}`)
  lines.push(
    `${isReady ? 'ready  ' : 'started'}    flockmq ${version()}, data ${path}, pid ${process.pid}, in ${ms} ms`,
  )
  for (const { message } of waiting) lines.push(`not ready  ${message}`)
  process.stdout.write(`${lines.join('\n')}\n`)
}

/**
 * Returns the URL of the web console. A wildcard listen address is replaced with `localhost`, because a browser cannot
 * open it.
 */
function consoleUrl(apiAddress: string): string {
  return `${apiAddress.replace(/\/\/(0\.0\.0\.0|\[::\]):/, '//localhost:')}/console/`
}

/**
 * Returns the reasons why the node has not joined a cluster or has no store yet. It omits the other reasons for not being ready,
 * because those clear quickly on their own.
 */
function waitsFor(node: RunningNode): { message: string }[] {
  return node.health().reasons.filter(({ part }) => part === 'cluster' || part === STANDBY_PART)
}

/** Waits until the node has joined its cluster or has found an obstacle. Returns what is wrong. */
async function joinFaults(node: RunningNode, stopRequested: Promise<'stop'>): Promise<string[]> {
  const endMs = performance.now() + JOIN_MS_MAX
  for (;;) {
    const waiting = waitsFor(node)
    const faults = node
      .health()
      .reasons.filter(({ part }) => part === NETWORK_PART || (part === 'rpc' && waiting.length > 0))
    if (waiting.length === 0 || faults.some(({ part }) => part === NETWORK_PART) || performance.now() >= endMs)
      return [...waiting, ...faults].map(({ message }) => message)
    if ((await Promise.race([delay(READY_POLL_MS), stopRequested])) === 'stop') return []
  }
}

/** Prints the log line that announces the node as ready, once the node has joined a cluster. */
function announceReady(node: RunningNode, config: Config, { log, startedMs }: StartFacts): void {
  const timer = setInterval(async () => {
    if (waitsFor(node).length > 0) return
    clearInterval(timer)
    await node.admitted()
    const ms = Math.round(performance.now() - startedMs)
    if (config.log.format === 'json') log.info({ ms }, 'Ready')
    else process.stdout.write(`ready      after ${ms} ms\n`)
  }, READY_POLL_MS).unref()
}

function warnAboutEnvironment(config: Config, lock: DirectoryLock, log: Logger): void {
  if (!lock.heldByKernel) {
    log.warn({}, 'File locking is not available: nothing stops another container from using this data directory')
  }
  if (process.getuid?.() === 0) log.warn({}, 'Running as root: use an unprivileged user instead')
  if (memoryBytes() < MEMORY_BYTES_MIN) {
    log.warn(
      { memoryBytes: memoryBytes(), requiredBytes: MEMORY_BYTES_MIN },
      'Memory limit is below the supported minimum: raise it to 256 MiB, or the kernel may kill the node under load',
    )
  }
  const filesMax = openFilesMax()
  if (filesMax < Math.min(config.mqtt.limits.connectionsMax, 10_000)) {
    log.warn(
      { filesMax },
      'The open file limit is low and caps the number of connections: raise it (ulimit -n, LimitNOFILE)',
    )
  }
}
