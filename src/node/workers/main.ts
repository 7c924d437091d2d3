/**
 * The entry point of a worker, a child process that serves MQTT clients for a node. The worker runs its own node with
 * only the mqtt role, and takes commands from the main process that started it.
 */

import { BrokerError } from '../../base/errors.ts'
import { sendListening } from '../../base/io/node-internals/ipc.ts'
import type { Config } from '../../config/index.ts'
import { openDataDirectory } from '../../data-dir/data-dir.ts'
import type { AcceptedConnection, CreditedAccept, ServerHandle } from '../../mqtt/index.ts'
import { version } from '../../process/version.ts'
import type { WorkerCommand, WorkerMessage, WorkerStart } from '../../runtime/workers/messages.ts'
import { SampleRecorder } from '../../runtime/workers/metrics.ts'
import { createLogger, type LeveledLogger } from '../../telemetry/logging.ts'
import { MetricReader } from '../../telemetry/metric-reader.ts'
import type { RunningNode, WorkerControl } from '../contract.ts'
import { paceGarbageCollection } from '../gc-pacing.ts'
import { startNode } from '../index.ts'

type Handle = AcceptedConnection['handle']

const ORPHAN_CHECK_MS = 1_000

/**
 * Kills this worker immediately, for use when its main process is gone. `process.exit` could hang, because it waits for
 * the storage thread, which may be blocked on a stalled disk.
 */
function abort(): void {
  process.kill(process.pid, 'SIGKILL')
}

function send(message: WorkerMessage): void {
  if (process.connected) process.send!(message, undefined, {}, () => {})
}

class WorkerNode {
  readonly #log: LeveledLogger
  readonly #running: Promise<RunningNode>
  #config: Config
  readonly #listeners = new Map<string, CreditedAccept>()
  #isUpdateScheduled = false

  constructor(start: WorkerStart) {
    this.#config = start.config
    this.#log = createLogger({ ...start.config.log, level: start.logLevel }, { worker: start.index })
    process.on('uncaughtException', (error) => this.#fail(error))
    process.on('unhandledRejection', (error) => this.#fail(error))
    this.#running = this.#start(start)
  }

  /**
   * Handles a command from the main process. Commands that arrive while this worker is starting wait until it has
   * started, and keep their order.
   */
  async handle(command: WorkerCommand, handle: unknown): Promise<void> {
    const node = await this.#running
    const control: WorkerControl = node.worker!
    switch (command.type) {
      case 'connection':
        return control.adopt(command.listener, handle as Handle, command.received)
      case 'credit':
        return this.#listeners.get(command.listener)!.grant(command.credit, handle as ServerHandle | undefined)
      case 'recall':
        return this.#listeners.get(command.listener)!.recall()
      case 'duplicate':
        // The handle is missing if the main process or this one has run out of file descriptors.
        if (handle !== undefined)
          sendListening(process, command, handle as ServerHandle, () => (handle as ServerHandle).close())
        return
      case 'poll':
        this.#sendUpdates()
        this.#sendLog()
        control.limitMemory(this.#config, command.othersBytes)
        return send({ type: 'report', report: control.report() })
      case 'barriers':
        return control.setBarriers(command.update)
      case 'log-level':
        return control.setLogLevel(command.level)
      case 'move':
        return command.request === null ? control.redirector.stop() : control.redirector.begin(command.request)
      case 'drain':
        return command.drain === null ? control.redirector.reopen() : control.redirector.drain(command.drain)
      case 'metrics': {
        this.#sendUpdates()
        const recorder = new SampleRecorder()
        await new MetricReader(node.metrics, this.#log, node.messagePath.scheduler).read(recorder)
        return send({ type: 'response', id: command.id, samples: recorder.samples })
      }
      case 'reload':
        this.#config = command.config
        // The node logs a failed reload itself.
        await node.reload().catch(() => {})
        return send({ type: 'response', id: command.id, samples: [] })
      case 'catch-up':
        await control.catchUp(command.revision)
        return send({ type: 'response', id: command.id, samples: [] })
      case 'stop':
        await node.stop()
        process.exit(0)
    }
  }

  async #start(start: WorkerStart): Promise<RunningNode> {
    const { index, parent, ticketSecret, version: expected, config, logLevel, certificatesInUse } = start
    if (version() !== expected) {
      throw new BrokerError(
        'CONFLICT',
        `Cannot start a worker: FlockMQ ${version()} is installed, but the main process still runs ${expected}; restart the node`,
      )
    }
    const { path, hostId, lock } = openDataDirectory(config.node.data)
    process.once('exit', lock.removePidFile)
    const loaded = () => ({ config: this.#config, origins: new Map(), hidden: new Set<string>(), warnings: [] })
    const node = await startNode(config, {
      log: this.#log,
      hostId,
      dataPath: path,
      version: expected,
      certificatesInUse,
      refuse: (error) => this.#fail(error),
      configSource: { initial: loaded(), load: loaded },
      worker: {
        index,
        parent,
        ticketSecret,
        damaged: (detail) => send({ type: 'damaged', detail }),
        handoff: {
          role: 'adopts',
          register: (listener, accept) => void this.#listeners.set(listener, accept),
          notify: () => this.#scheduleUpdates(),
        },
      },
    })
    paceGarbageCollection()
    node.worker!.setLogLevel(logLevel)
    void node.left.then(() => this.#fail(new BrokerError('CONFLICT', 'Worker process was removed from the cluster')))
    return node
  }

  #scheduleUpdates(): void {
    if (this.#isUpdateScheduled) return
    this.#isUpdateScheduled = true
    setImmediate(() => {
      this.#isUpdateScheduled = false
      this.#sendUpdates()
    })
  }

  #sendUpdates(): void {
    const updates = [...this.#listeners.values()].flatMap((accept) => accept.takeUpdate() ?? [])
    if (updates.length > 0) send({ type: 'connections', updates })
  }

  #sendLog(): void {
    const entries = this.#log.recent?.entries.splice(0) ?? []
    if (entries.length > 0) send({ type: 'logged', entries })
  }

  #fail(error: unknown): void {
    this.#log.error({ err: error }, 'Worker failed: exiting')
    this.#sendLog()
    process.exit(1)
  }
}

// Ignore these signals in a worker. A terminal or a service manager sends them to all processes of the node, but it is
// the main process that stops or reloads the workers.
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) process.on(signal, () => {})
process.on('disconnect', abort)
if (!process.connected) abort()
// Node.js emits no `disconnect` while it waits for the main process to acknowledge a handle.
setInterval(() => process.connected || abort(), ORPHAN_CHECK_MS).unref()
let worker: WorkerNode | undefined
process.on('message', (message: WorkerStart | WorkerCommand, handle) => {
  if (message.type === 'start') worker = new WorkerNode(message)
  else void worker!.handle(message, handle)
})
