import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { BrokerError } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import { sleep, systemClock } from '../../base/time/clock.ts'
import { generatesToken } from '../../config/authentication-keys.ts'
import type { Config } from '../../config/index.ts'
import { type DataDirectory, openDataDirectory } from '../../data-dir/data-dir.ts'
import { readGeneratedToken } from '../../data-dir/token-file.ts'
import { DEFAULT_TENANT } from '../../domain/ids.ts'
import type { UserInput } from '../../features/users/user-input.ts'
import { version } from '../../process/version.ts'
import { createLogger } from '../../telemetry/logging.ts'
import type { ListenerInfo, RunningNode } from '../contract.ts'
import { startNode } from '../index.ts'
import { closableClock } from './closable-clock.ts'
import { loadEmbeddedConfig } from './config.ts'
import { EmbeddedMessages } from './messages.ts'
import type { Broker, BrokerConfig } from './types.ts'

/** How long `startBroker` waits for the node to join its cluster and for its ranges to have leaders. */
const READY_MS_MAX = 30_000
const READY_POLL_MS = 10
const SCHEMES: Record<string, string> = { tcp: 'mqtt', tls: 'mqtts', ws: 'ws', wss: 'wss', unix: 'mqtt+unix' }

/** Implements `startBroker`: see src/index.ts. */
export async function startEmbedded(config: BrokerConfig = {}): Promise<Broker> {
  const loaded = loadEmbeddedConfig(config)
  const log = createLogger(loaded.config.log)
  for (const warning of loaded.warnings) log.warn({}, `Configuration: ${warning}`)

  let failure: Error | null = null
  let fail: (error: Error) => void = () => {}
  const failed = new Promise<void>((resolve) => {
    fail = (error) => {
      failure ??= error
      resolve()
    }
  })
  const directory = openDirectory(loaded.isTemporary ? null : loaded.config.node.data)
  const { path, hostId, lock } = directory
  const clock = closableClock()
  const close = () => {
    clock.close()
    directory.close()
  }
  const configSource = { initial: loaded, load: () => loaded }
  const context = {
    log,
    clock,
    hostId,
    dataPath: path,
    version: version(),
    refuse: fail,
    onDiskFailure: fail,
    configSource,
    restarted: ({ messagePath }: RunningNode): void => {
      lock.publish(addresses.api!)
      messages.moveTo(messagePath)
    },
  }
  const node = await startNode(loaded.config, context, loaded.plugins).catch((error: unknown) => {
    close()
    throw failure ?? error
  })
  const messages = new EmbeddedMessages(node.messagePath, loaded.config.mqtt.limits.packetBytesMax, log)
  let isStopping = false
  const { stop, closed } = stopperOf(loaded.config, log, () => {
    isStopping = true
    messages.close()
    return node.stop().finally(() => {
      messages.rejectPending()
      close()
    })
  })

  const addresses = Object.fromEntries(node.listeners.map(({ name, address }) => [name, address]))
  try {
    lock.publish(addresses.api!)
    await waitUntilReady(node, () => failure)
  } catch (error) {
    await stop().catch(() => {})
    throw error
  }
  void Promise.race([failed, node.left, closed]).then(() => {
    if (failure !== null) log.error({ err: failure }, 'Fatal error: stopping the embedded broker')
    return stop().catch(() => {})
  })
  return {
    url: urlOf(node.listeners, loaded.config),
    addresses,
    apiToken: generatesToken(loaded.config) ? readGeneratedToken(path) : null,
    publish: (topic, payload, options) => messages.publish(topic, payload, options),
    subscribe: (filter, handler, options) => messages.subscribe(filter, handler, options),
    async addUser(name, { tenant = DEFAULT_TENANT, ...user } = {}) {
      const stopped = () =>
        Promise.reject(new BrokerError('UNAVAILABLE', `Cannot add the user "${name}": the broker has stopped`))
      // The timers of a stopped broker never fire, so its write might never end.
      await (isStopping
        ? stopped()
        : Promise.race([node.users.create(tenant, { ...user, name } as UserInput), closed.then(stopped)]))
    },
    stop,
    closed: closed.then((error) => failure ?? error),
  }
}

/** Opens and locks a data directory. If `path` is null, a temporary directory is created, and `close` deletes it. */
function openDirectory(path: string | null): DataDirectory & { close(): void } {
  const directory = openDataDirectory(path ?? mkdtempSync(join(tmpdir(), 'flockmq-')))
  const close = () => {
    directory.lock.release()
    if (path === null) rmSync(directory.path, { recursive: true, force: true })
  }
  return { ...directory, close }
}

async function waitUntilReady(node: RunningNode, failure: () => Error | null): Promise<void> {
  const deadlineMs = systemClock.monotonic() + READY_MS_MAX
  while (failure() === null && !node.health().ready) {
    if (systemClock.monotonic() >= deadlineMs) {
      const reasons = node.health().reasons.map(({ message }) => message)
      throw new BrokerError('TIMEOUT', `The broker is not ready after ${READY_MS_MAX / 1000} s: ${reasons.join('; ')}`)
    }
    await sleep(systemClock, READY_POLL_MS)
  }
  if (failure() === null) await node.admitted()
  if (failure() !== null) throw failure()
}

/**
 * Wraps `stopNode` in a `stop` function that has a timeout and can be called repeatedly. `closed` resolves after the
 * stop, with its error or null.
 */
function stopperOf({ node }: Config, log: Logger, stopNode: () => Promise<void>): Pick<Broker, 'stop' | 'closed'> {
  let stopping: Promise<void> | null = null
  const { promise: closed, resolve: onClosed } = Promise.withResolvers<Error | null>()
  const stop = () => {
    if (stopping !== null) return stopping
    stopping = new Promise<void>((resolve, reject) => {
      // Unlike the node's own timers, this one keeps the process alive until the shutdown has finished.
      const timer = setTimeout(() => {
        reject(
          new BrokerError('TIMEOUT', `The broker did not stop within ${node.stopSecondsMax} s (node.stopSecondsMax)`),
        )
      }, node.stopSecondsMax * 1000)
      stopNode()
        .finally(() => clearTimeout(timer))
        .then(resolve, reject)
    })
    stopping.then(
      () => onClosed(null),
      (error: Error) => {
        log.error({ err: error }, 'Shutdown failed')
        onClosed(error)
      },
    )
    return stopping
  }
  return { stop, closed }
}

/** Returns the URL of the first MQTT listener, which is `tcp` unless that is disabled. Without one, it is an HTTP listener's. */
function urlOf(listeners: readonly ListenerInfo[], { mqtt }: Config): string {
  const { name, type, address } = listeners.find((listener) => listener.type in SCHEMES) ?? listeners[0]!
  // Replace a wildcard listen address with loopback, because some systems do not let a client connect to `0.0.0.0` or
  // `::`.
  const reachable = address.replace(/^0\.0\.0\.0:/, '127.0.0.1:').replace(/^\[::\]:/, '[::1]:')
  const path = type === 'ws' || type === 'wss' ? mqtt.listeners[name]!.path : ''
  return `${SCHEMES[type] ?? type}://${reachable}${path}`
}
