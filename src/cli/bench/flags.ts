/** Reads and validates the flags that all scenarios of `flockmq bench` share. */

import { once } from 'node:events'
import { accessSync, constants, existsSync, statSync, writeFileSync } from 'node:fs'
import { createServer, isIP } from 'node:net'
import { dirname } from 'node:path'
import { createSecureContext } from 'node:tls'
import { errorMessage } from '../../base/errors.ts'
import type { FlagsOf } from '../../command/commander.ts'
import { CommandError, EXIT, usageError } from '../../command/exit.ts'
import { credentialsOf, localAddress, parseBrokerUrl, transportOf } from '../../command/mqtt-connection.ts'
import { promptHidden } from '../../command/prompt.ts'
import { isValidTopicName } from '../../domain/topic.ts'
import type { Endpoint } from '../../loadgen/remote/endpoint.ts'
import { flagOf } from '../../loadgen/remote/result.ts'
import type { TransportOptions } from '../../mqtt-client/transport.ts'
import type { declareBench } from './declaration.ts'

const URLS_MAX = 64
const PREFIX_BYTES_MAX = 128

export const VERSIONS = { '3.1': 3, '3.1.1': 4, '5': 5 } as const
const LOAD_FLAGS = [
  'connections',
  'qos',
  'payload',
  'rate',
  'maxRate',
  'targetMs',
  'inFlight',
  'seconds',
  'warmup',
  'group',
  'messages',
  'arrival',
  'interval',
  'timeout',
  'retryPause',
  'processes',
  'scale',
] as const

/** The flags that describe subscribers. They have no defaults, and apply to every scenario that has a `--qos`. */
const SUBSCRIBER_FLAGS = ['receiveMaximum', 'workMs', 'pause', 'omitAcks', 'impaired'] as const

const FLEET_FLAGS = ['backEnd', 'credentials', 'resumeTls'] as const

export type Load = Partial<Record<(typeof LOAD_FLAGS | typeof SUBSCRIBER_FLAGS)[number], number>>

export type BenchFlags = FlagsOf<typeof declareBench>

export function loadOf(scenario: string, defaults: Load, flags: Load): Load {
  const load = { ...defaults }
  for (const name of [...LOAD_FLAGS, ...SUBSCRIBER_FLAGS]) {
    const value = flags[name]
    if (value === undefined) continue
    const required = SUBSCRIBER_FLAGS.some((flag) => flag === name) ? 'qos' : name
    if (defaults[required] === undefined) throw usageError(`${flagOf(name)} does not apply to the ${scenario} scenario`)
    load[name] = value
  }
  return load
}

export function rejectFleetFlags(scenario: string, flags: BenchFlags): void {
  const misplaced = FLEET_FLAGS.find((name) => flags[name] !== undefined)
  if (misplaced !== undefined) throw usageError(`${flagOf(misplaced)} applies only to the fleet scenario`)
  if (flags.clean && scenario !== 'capacity')
    throw usageError('--clean applies only to the fleet scenario and to capacity')
}

/** Throws unless a socket can be bound to the address. */
export async function checkSourceAddress(address: string): Promise<void> {
  if (isIP(address) === 0) throw usageError(`--source-address "${address}" is not an IP address`)
  const server = createServer().listen(0, address)
  try {
    await once(server, 'listening')
    server.close()
  } catch {
    throw usageError(`--source-address ${address} is not an address of this machine`)
  }
}

/** Returns a function that assigns the addresses of `--source-address` to the clients in turn. */
export async function sourcesOf({ sourceAddress = [] }: BenchFlags): Promise<(client: number) => string | undefined> {
  for (const address of sourceAddress) await checkSourceAddress(address)
  return (client) => sourceAddress[client % sourceAddress.length]
}

export function checkPrefixes({ topicPrefix, idPrefix }: BenchFlags): void {
  if (
    !isValidTopicName(topicPrefix) ||
    topicPrefix.startsWith('$') ||
    Buffer.byteLength(topicPrefix) > PREFIX_BYTES_MAX
  ) {
    throw usageError(`--topic-prefix must have 1 to ${PREFIX_BYTES_MAX} bytes, without + or #, and not start with $`)
  }
  if (!/^[!-~]*$/.test(idPrefix) || idPrefix.length > PREFIX_BYTES_MAX) {
    throw usageError(`--id-prefix must have at most ${PREFIX_BYTES_MAX} ASCII characters, without spaces`)
  }
}

export async function endpointsOf(flags: BenchFlags): Promise<Endpoint[]> {
  const urls = (flags.url ?? [await localAddress(flags, 'always')]).map(parseBrokerUrl)
  if (urls.length > URLS_MAX) throw usageError(`--url may be given at most ${URLS_MAX} times`)
  if ((flags.cert === undefined) !== (flags.key === undefined))
    throw usageError('--cert and --key must be used together')
  const access = flags.password === true ? { ...flags, password: await promptHidden('Password: ') } : flags
  const endpoints: Endpoint[] = []
  for (const url of urls) {
    const credentials = await credentialsOf(access, url)
    if (credentials.username === null && credentials.password !== null && flags.mqttVersion !== '5') {
      throw usageError('A password needs --user, or --mqtt-version 5')
    }
    endpoints.push({ url, transport: withSecureContext(transportOf(flags, url)), ...credentials })
  }
  return endpoints
}

/**
 * Parses the TLS certificates into one context that all benchmark connections share, so that they are parsed only once.
 */
function withSecureContext(transport: TransportOptions): TransportOptions {
  const { tls } = transport
  try {
    return { ...transport, tls: { ...tls, secureContext: createSecureContext(tls) } }
  } catch (error) {
    throw usageError(`Cannot use --cert and --key: ${errorMessage(error)}`)
  }
}

/**
 * Returns an AbortSignal that fires on the first SIGINT or SIGTERM, so that the benchmark can clean up. A second SIGINT
 * or SIGTERM exits the process immediately.
 */
export function abortOnSignal(): AbortSignal {
  const controller = new AbortController()
  const onSignal = () => (controller.signal.aborted ? process.exit(EXIT.failed) : controller.abort())
  process.on('SIGINT', onSignal).on('SIGTERM', onSignal)
  return controller.signal
}

/**
 * Throws if the report file cannot be written. Called before the benchmark, so that a mistyped path does not waste a
 * run.
 */
export function checkWritable(file: string): void {
  try {
    const exists = existsSync(file)
    if (exists && statSync(file).isDirectory()) throw new Error('it is a directory')
    accessSync(exists ? file : dirname(file), constants.W_OK)
  } catch (error) {
    throw usageError(`Cannot write the report "${file}": ${errorMessage(error)}`)
  }
}

export function writeReport(file: string, html: string): void {
  try {
    writeFileSync(file, html)
  } catch (error) {
    throw new CommandError(EXIT.failed, `Cannot write the report "${file}": ${errorMessage(error)}`)
  }
}
