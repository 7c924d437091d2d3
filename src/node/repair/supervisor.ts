import { BrokerError, errorMessage } from '../../base/errors.ts'
import { ordinaryPaths, withOrdinaryPaths } from '../../base/text/pinned-paths.ts'
import { systemClock } from '../../base/time/clock.ts'
import type { Config } from '../../config/index.ts'
import { explainFailure, requireAccess } from '../../data-dir/access.ts'
import { CLUSTER_FILE } from '../../data-dir/data-dir.ts'
import { exitOnDiskFailure } from '../../data-dir/engine.ts'
import { isExchanged, PinnedDirectory } from '../../data-dir/pinned-directory.ts'
import { type Confirmation, decided } from '../../data-dir/repair-plan.ts'
import { skipIncarnations } from '../../data-dir/small-files.ts'
import { claimStore } from '../../data-dir/store-identity.ts'
import { retireWorkers } from '../../data-dir/worker-directories.ts'
import { SupersededError } from '../../kv/controller/bootstrap.ts'
import { DamagedStoreError, DamageError } from '../../kv/engine/damage.ts'
import { isBadSector } from '../../kv/engine/disk/errors.ts'
import type { ServingContext } from '../../process/context.ts'
import type { ListenerInfo, NodeRun, RunningNode, StartContext } from '../contract.ts'
import type { Restarts } from './driver.ts'
import { UnusableStoreError } from './open-store.ts'
import { type Finding, Repair } from './repair.ts'
import { unlinkMarker } from './store-files.ts'

/** A restart waits this many times `node.stopSecondsMax` for the modules to stop, since exiting needs an operator. */
const STOP_TIMEOUTS = 6

/** Starts the modules of a node once. If it rejects, they have all stopped. */
export type StartRun = (config: Config, context: ServingContext, supervisor: NodeSupervisor) => Promise<NodeRun>

/** Runs a node, and restarts its modules within the process when a repair needs that. */
export class NodeSupervisor implements RunningNode, Restarts {
  readonly repair: Repair
  readonly left: Promise<void>
  readonly #startRun: StartRun
  readonly #directory: PinnedDirectory
  #config: Config
  #context: StartContext
  #run!: NodeRun
  /** The start or restart in progress. It never rejects. */
  #transition: Promise<unknown> = Promise.resolve()
  /** True from the decision to restart until the old modules have stopped. */
  #isRestarting = false
  #isStopped = false
  /** Whether damage has already stopped the current store once. */
  #hasFailed = false
  #acceptsOldCopy = false
  #onLeft = () => {}

  constructor(config: Config, context: StartContext, startRun: StartRun) {
    this.#config = config
    this.#directory = new PinnedDirectory(context.dataPath)
    this.#context = { ...context, dataPath: this.#directory.path }
    this.#startRun = startRun
    this.repair = new Repair(this.#context, context.clock ?? systemClock)
    this.left = new Promise((resolve) => {
      this.#onLeft = resolve
    })
  }

  start(): Promise<void> {
    // A restart with --accept-loss ends the wait of an old copy. If the flag was always set, it decides nothing.
    this.#acceptsOldCopy = this.#config.store.acceptLoss && this.repair.record.forgottenStart !== undefined
    this.#context.catchDamage?.((error) => this.#survives(error))
    const starting = this.#start().catch(async (error: unknown) => {
      const explained = explainFailure(error, this.#context.dataPath)
      await this.#release()
      throw explained
    })
    this.#transition = starting.catch(() => {
      this.#isStopped = true
    })
    return starting
  }

  get listeners(): ListenerInfo[] {
    return this.#run.listeners
  }

  get metrics(): RunningNode['metrics'] {
    return this.#run.metrics
  }

  get messagePath(): RunningNode['messagePath'] {
    return this.#run.messagePath
  }

  get users(): RunningNode['users'] {
    return this.#run.users
  }

  get worker(): RunningNode['worker'] {
    return this.#run.worker
  }

  health(): ReturnType<RunningNode['health']> {
    return this.#run.health()
  }

  async admitted(): Promise<void> {
    let transition: Promise<unknown>
    do {
      transition = this.#transition
      await transition
      await Promise.race([this.#run.admitted(), this.#run.stopped])
    } while (transition !== this.#transition)
  }

  async reload(): ReturnType<RunningNode['reload']> {
    await this.#transition
    return await this.#run.reload()
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    await this.#transition
    await this.#run.stop().catch((error: unknown) => {
      throw explainFailure(error, this.#context.dataPath)
    })
    await this.#release()
  }

  /** The pinned path may lead elsewhere afterwards, so it is kept if a module has failed to stop. */
  async #release(): Promise<void> {
    await this.repair.close()
    this.#directory.close()
  }

  /** Whether the modules that are stopping will be started again. `error` is what made their start fail, if anything. */
  continuesAfter(error: unknown): boolean {
    if (error === undefined) return this.#isRestarting
    return this.#needsRepair(error) && this.#continuesWithoutStore
  }

  replaceStore(confirmation: Confirmation): void {
    if (this.#isRestarting || this.#isStopped) return
    void this.repair.condemn(confirmation)
    this.#restart()
  }

  rolledBack(incarnation: number): void {
    if (this.#isRestarting || this.#isStopped) return
    const { repair } = this
    if (this.#context.worker !== undefined) return repair.report(rollbackFinding(incarnation))
    this.#restart(async () => {
      repair.record.forgottenStart = incarnation
      await repair.save()
      skipIncarnations(this.#context.dataPath, repair.record, incarnation)
    })
  }

  resumeStore(resumedWith: readonly string[]): void {
    this.#restart(() => this.#resume(resumedWith, 'Most storage nodes were rolled back: continuing with the old copy'))
  }

  exchanged(path: string): void {
    this.#isStopped = true
    this.#refuse(exchangedError(path))
  }

  async #resume(resumedWith: readonly string[], message: string): Promise<void> {
    this.#context.log.warn({}, message)
    // The workers' replicas may be newer than the store.
    retireWorkers(this.#context.dataPath, 0)
    unlinkMarker(this.#context.dataPath)
    await this.repair.resume(resumedWith)
  }

  /** If a node has always been alone, its own store knows the later start. Only its small files are old then. */
  #superseded(incarnation: number): void {
    const { repair } = this
    if (repair.hadPeers || repair.record.membership?.cluster?.lonely === false) return this.rolledBack(incarnation)
    repair.reportFile(CLUSTER_FILE)
    this.#restart(() => skipIncarnations(this.#context.dataPath, repair.record, incarnation, true))
  }

  async #start(): Promise<void> {
    const { repair } = this
    const { hostId, worker } = this.#context
    const isNewStore = repair.confirmation !== null
    if (isNewStore) this.#hasFailed = false
    if (this.#acceptsOldCopy) await this.#resume([], 'Continuing with an old copy, as --accept-loss allows')
    this.#acceptsOldCopy = false
    const { forgottenStart } = repair.record
    if (forgottenStart && !isNewStore && !repair.isStandby) repair.suspend(rollbackFinding(forgottenStart))
    try {
      repair.restoreFiles()
      this.#run = await this.#startRun(this.#config, this.#runContext(), this)
      void this.#run.left.then(this.#onLeft)
    } catch (error) {
      withOrdinaryPaths(error)
      if (!this.#needsRepair(error) || isNewStore || repair.isStandby) throw error
      // The option that an engine's message recommends is only for a last copy.
      const detail = error.message.replace(/; use --accept-loss.*/, '')
      const finding: Finding = { kind: error instanceof UnusableStoreError ? error.finding : 'store', detail }
      if (worker !== undefined) {
        repair.report(finding)
        throw error
      }
      if (!this.#continuesWithoutStore) throw this.#lastCopyError(error)
      if (finding.kind === 'rollback') repair.record.forgottenStart = 0
      repair.suspend(finding)
      if (repair.isSoleVoter) await repair.condemn(decided(hostId))
      await this.#start()
    }
  }

  /** The bytes behind a failed read may be intact, so it counts only where other nodes can confirm a copy. */
  #needsRepair(error: unknown): error is Error {
    return isDamage(error) || (isBadSector(error) && !this.repair.isSoleVoter)
  }

  /** An operator can give up a last copy, so that the node rejoins for the other ranges. */
  get #continuesWithoutStore(): boolean {
    const { isSoleVoter, record } = this.repair
    return (
      this.#context.worker === undefined && (!isSoleVoter || (this.#config.store.acceptLoss && record.hasReplicated))
    )
  }

  #runContext(): ServingContext {
    return {
      ...this.#context,
      onDiskFailure: (error) => {
        withOrdinaryPaths(error)
        if (isExchanged(this.#context.dataPath)) return this.exchanged(ordinaryPaths(this.#context.dataPath))
        if (this.#survives(error)) return
        const isLost = isDamage(error) && this.repair.isSoleVoter
        exitOnDiskFailure(
          isLost ? this.#lastCopyError(error) : explainFailure(error, this.#context.dataPath),
          this.#context,
        )
      },
      refuse: (error) => {
        const isRollback = error instanceof SupersededError && this.#config.store.engine !== 'memory'
        return isRollback ? this.#superseded(error.incarnation) : this.#refuse(error)
      },
    }
  }

  /**
   * Handles an error after which the modules cannot continue. Returns false if the process must end. The first restart
   * keeps the store, so that its voters can still be removed in turn with those of other damaged nodes.
   */
  #survives(error: unknown): boolean {
    if (this.#isRestarting) return isDamage(error) || (error instanceof BrokerError && error.code === 'STORAGE_FAILED')
    if (!this.#needsRepair(error) || this.#isStopped) return false
    this.repair.report({ kind: 'store', detail: error.message })
    const isNeeded = this.#hasFailed ? this.repair.isSoleVoter : this.repair.hasLastCopy
    if (isNeeded || this.#context.worker !== undefined) return false
    if (this.#hasFailed) this.repair.suspend({ kind: 'store', detail: error.message })
    this.#hasFailed = true
    this.#restart()
    return true
  }

  #restart(whileStopped?: () => void | Promise<void>): void {
    if (this.#isRestarting || this.#isStopped) return
    this.#isRestarting = true
    this.#transition = this.#transition
      .then(async () => {
        if (!this.#isStopped) await this.#stopAndStart(whileStopped)
      })
      .catch((error: Error) => {
        this.#isStopped = true
        this.#refuse(error)
      })
  }

  async #stopAndStart(whileStopped?: () => void | Promise<void>): Promise<void> {
    const { log, configSource, restarted, dataPath } = this.#context
    const run = this.#run
    log.warn({}, 'Restarting the node to repair its store: its clients must reconnect')
    let timer: NodeJS.Timeout | undefined
    // The interval also keeps the process alive while it has no listener.
    const overdue = new Promise<never>((_resolve, reject) => {
      const error = new BrokerError('TIMEOUT', 'Cannot stop the node to repair its store: start it again')
      timer = setInterval(reject, STOP_TIMEOUTS * this.#config.node.stopSecondsMax * 1000, error)
    })
    try {
      const stopping = run
        .stop()
        .catch((error: unknown) => log.debug({ err: error }, 'The damaged store did not close cleanly'))
      await Promise.race([stopping, overdue])
      if (isExchanged(dataPath)) throw exchangedError(ordinaryPaths(dataPath))
      requireAccess(ordinaryPaths(dataPath))
      await claimStore(this.#config.store, this.#context)
      await whileStopped?.()
      const initial = run.configuration()
      this.#config = restartConfig(initial.config, run.listeners)
      this.#context = { ...this.#context, configSource: { initial, load: configSource?.load ?? (() => initial) } }
      this.#isRestarting = false
      await this.#start()
      restarted?.(this)
    } finally {
      clearInterval(timer)
    }
  }

  #refuse(cause: Error): void {
    const { refuse, log, dataPath } = this.#context
    const error = explainFailure(cause, dataPath)
    if (refuse !== undefined) return refuse(error)
    log.error({ err: error }, 'The node cannot continue: exiting')
    process.exit(1)
  }

  #lastCopyError(cause: unknown): BrokerError {
    const { hasReplicated, lastCopies, heirs } = this.repair.record
    const data = hasReplicated && lastCopies?.length ? `its ${lastCopies.join(', ')} data` : 'its data'
    const other = Object.keys(heirs).length > 0 ? 'run `flockmq recover` on the other node' : 'restore a backup'
    const remedy = `run \`flockmq salvage ${ordinaryPaths(this.#context.dataPath)} FILE\` to save what is readable, or ${other}`
    return new BrokerError('STORAGE_FAILED', `${errorMessage(cause)}. No other node can rebuild ${data}: ${remedy}`)
  }
}

function rollbackFinding(incarnation: number): Finding {
  const detail = `The data directory is an old copy: other nodes know a later start of this node (incarnation ${incarnation})`
  return { kind: 'rollback', detail }
}

function exchangedError(path: string): BrokerError {
  return new BrokerError(
    'CONFLICT',
    `The directory "${path}" was replaced, moved or mounted over while the node was running. ` +
      'Its files were not changed: start the node again to use them',
  )
}

function isDamage(error: unknown): error is Error {
  if (error instanceof DamageError || error instanceof DamagedStoreError) return true
  return error instanceof Error && isDamage(error.cause)
}

/** Keeps the ports that the system chose. A loss that the operator accepted at the start does not cover later ones. */
function restartConfig(config: Config, listeners: readonly ListenerInfo[]): Config {
  const pinned = <Section extends { port: number | null }>(name: string, section: Section): Section => {
    const port = /:(\d+)$/.exec(listeners.find((listener) => listener.name === name)?.address ?? '')?.[1]
    return section.port === 0 && port !== undefined ? { ...section, port: Number(port) } : section
  }
  const mqtt = Object.entries(config.mqtt.listeners).map(([name, listener]) => [name, pinned(name, listener)])
  return {
    ...config,
    api: pinned('api', config.api),
    cluster: pinned('cluster', config.cluster),
    rpc: pinned('rpc', config.rpc),
    mqtt: { ...config.mqtt, listeners: Object.fromEntries(mqtt) },
    store: { ...config.store, acceptLoss: false },
  }
}
