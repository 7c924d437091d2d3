import { systemClock } from '../../base/clock.ts'
import { BrokerError, errorMessage } from '../../base/errors.ts'
import type { Config } from '../../config/index.ts'
import { SupersededError } from '../../kv/controller/bootstrap.ts'
import { DamagedStoreError, DamageError } from '../../kv/engine/damage.ts'
import { CLUSTER_FILE, type ListenerInfo, type NodeRun, type RunningNode, type ServingContext } from '../contract.ts'
import { exitOnDiskFailure } from '../engine.ts'
import type { Restarts } from './driver.ts'
import { UnusableStoreError } from './open-store.ts'
import { Repair } from './repair.ts'
import { skipIncarnations } from './small-files.ts'

/** A restart waits this many times `node.stopSecondsMax` for the modules to stop, since exiting needs an operator. */
const STOP_TIMEOUTS = 6

/** Starts the modules of a node once. If it rejects, they have all stopped. */
export type StartRun = (config: Config, context: ServingContext, supervisor: NodeSupervisor) => Promise<NodeRun>

/** Runs a node, and restarts its modules within the process when a repair needs that. */
export class NodeSupervisor implements RunningNode, Restarts {
  readonly repair: Repair
  readonly left: Promise<void>
  readonly #startRun: StartRun
  #config: Config
  #context: ServingContext
  #run!: NodeRun
  /** The start or restart in progress. It never rejects. */
  #transition: Promise<unknown> = Promise.resolve()
  /** True from the decision to restart until the old modules have stopped. */
  #isRestarting = false
  #isStopped = false
  /** Whether damage has already stopped the current store once. */
  #hasFailed = false
  #onLeft = () => {}

  constructor(config: Config, context: ServingContext, startRun: StartRun) {
    this.#config = config
    this.#context = context
    this.#startRun = startRun
    this.repair = new Repair(context, context.clock ?? systemClock)
    this.left = new Promise((resolve) => {
      this.#onLeft = resolve
    })
  }

  start(): Promise<void> {
    this.#context.catchDamage?.((error) => this.#survives(error))
    const starting = this.#start()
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
    await this.#run.stop()
  }

  /** Whether the modules that are stopping will be started again. `error` is what made their start fail, if anything. */
  continuesAfter(error: unknown): boolean {
    if (error === undefined) return this.#isRestarting
    return isDamage(error) && this.#mayReplace
  }

  replaceStore(): void {
    void this.repair.condemn()
    this.#restart()
  }

  rolledBack(incarnation: number): void {
    if (this.#isRestarting || this.#isStopped) return
    const { repair } = this
    const detail = `The data directory is an old copy: other nodes know a later start of this node (incarnation ${incarnation})`
    repair.report({ kind: 'rollback', detail })
    if (this.#context.worker !== undefined) return
    // A copy from before the cluster grew is wrong about being the last one.
    if (!this.#mayReplace && repair.hadPeers) return this.#refuse(this.#lastCopyError(new Error(detail)))
    void repair.condemn()
    this.#restart(() => skipIncarnations(this.#context.dataPath, repair.record, incarnation))
  }

  /** If a node has always been alone, its own store knows the later start. Only its small files are old then. */
  #superseded(incarnation: number): void {
    const { repair } = this
    if (repair.hadPeers || repair.record.membership?.cluster?.lonely === false) return this.rolledBack(incarnation)
    repair.reportFile(CLUSTER_FILE)
    this.#restart(() => skipIncarnations(this.#context.dataPath, repair.record, incarnation, true))
  }

  /** An operator can give up a last copy, so that the node rejoins for the other ranges. */
  get #mayReplace(): boolean {
    const { isSoleVoter, record } = this.repair
    return (
      this.#context.worker === undefined && (!isSoleVoter || (this.#config.store.acceptLoss && record.hasReplicated))
    )
  }

  async #start(): Promise<void> {
    const { repair } = this
    const isNewStore = repair.record.phase === 'condemned'
    if (isNewStore) this.#hasFailed = false
    try {
      repair.restoreFiles()
      this.#run = await this.#startRun(this.#config, this.#runContext(), this)
      void this.#run.left.then(this.#onLeft)
    } catch (error) {
      if (!isDamage(error) || isNewStore) throw error
      if (!this.#mayReplace && repair.isSoleVoter) throw this.#lastCopyError(error)
      // The option that an engine's message recommends is only for a last copy.
      const detail = error.message.replace(/; use --accept-loss.*/, '')
      repair.report({ kind: error instanceof UnusableStoreError ? error.finding : 'store', detail })
      if (!this.#mayReplace) throw error
      await repair.condemn()
      await this.#start()
    }
  }

  #runContext(): ServingContext {
    return {
      ...this.#context,
      onDiskFailure: (error) => {
        if (this.#survives(error)) return
        const isLost = isDamage(error) && this.repair.isSoleVoter
        exitOnDiskFailure(isLost ? this.#lastCopyError(error) : error, this.#context)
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
    if (!isDamage(error) || this.#isStopped) return false
    this.repair.report({ kind: 'store', detail: error.message })
    const isNeeded = this.#hasFailed ? this.repair.isSoleVoter : this.repair.hasLastCopy
    if (isNeeded || this.#context.worker !== undefined) return false
    if (this.#hasFailed) void this.repair.condemn()
    this.#hasFailed = true
    this.#restart()
    return true
  }

  #restart(whileStopped?: () => void): void {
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

  async #stopAndStart(whileStopped?: () => void): Promise<void> {
    const { log, configSource, restarted } = this.#context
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
      whileStopped?.()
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

  #refuse(error: Error): void {
    const { refuse, log } = this.#context
    if (refuse !== undefined) return refuse(error)
    log.error({ err: error }, 'The node cannot continue: exiting')
    process.exit(1)
  }

  #lastCopyError(cause: unknown): BrokerError {
    const { hasReplicated, lastCopies, heirs } = this.repair.record
    const data = hasReplicated && lastCopies?.length ? `its ${lastCopies.join(', ')} data` : 'its data'
    const other = Object.keys(heirs).length > 0 ? 'run `flockmq recover` on the other node' : 'restore a backup'
    const remedy = `run \`flockmq salvage ${this.#context.dataPath} FILE\` to save what is readable, or ${other}`
    return new BrokerError('STORAGE_FAILED', `${errorMessage(cause)}. No other node can rebuild ${data}: ${remedy}`)
  }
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
