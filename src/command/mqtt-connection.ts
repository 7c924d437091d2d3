import { randomBytes } from 'node:crypto'
import { isIPv6 } from 'node:net'
import type { Result } from '../api-client/client.ts'
import { errorMessage } from '../base/errors.ts'
import { PEM_BYTES_MAX, readBoundedFileSync } from '../base/io/bounded-read.ts'
import { explainedMessage } from '../base/io/permissions.ts'
import { isLoopback } from '../base/net/loopback.ts'
import { systemCas } from '../base/net/system-cas.ts'
import { readSecretFile } from '../config/references.ts'
import { isValidTopicName } from '../domain/topic.ts'
import type { Connect, Will } from '../mqtt/codec/index.ts'
import { MqttClient, type OnPublish } from '../mqtt-client/client.ts'
import { openSocket, parseAddress, type TransportOptions } from '../mqtt-client/transport.ts'
import { apiRequestTo } from './api-client.ts'
import type { FlagsOf } from './commander.ts'
import type { withMqttAccess, withMqttClient } from './common-options.ts'
import { type Announce, findTarget } from './default-ports.ts'
import { CommandError, EXIT } from './exit.ts'
import { promptHidden } from './prompt.ts'
import { printFailure } from './report-error.ts'
import type { NodeFlags } from './target.ts'

type ListenerInfo = Result<'GET /status'>['listeners'][number]

const KEEP_ALIVE_SECONDS = 60
const TLS_PORT = 8883

/** The login and TLS flags of `pub`, `sub` and `bench`. A `password` of `true` prompts the user for it. */
export type AccessFlags = FlagsOf<typeof withMqttAccess<[], { tenant?: string }>>

/** The connection flags of `pub` and `sub`. */
export type ClientFlags = FlagsOf<typeof withMqttClient>

/**
 * Connects an MQTT client to the broker that the command line flags select.
 * @param onMessage receives incoming messages; by default they are acknowledged and discarded
 */
export async function connectClient(
  flags: ClientFlags,
  onMessage: OnPublish = (_message, acknowledge) => acknowledge(),
): Promise<MqttClient> {
  if (flags.session !== undefined && flags.id === undefined) {
    throw new CommandError(EXIT.usage, '--session requires --id, because a session is identified by its client id')
  }
  const url = parseBrokerUrl(flags.url ?? (await hostAddress(flags)))
  if (flags.url !== undefined && /^(mqtt|ws):$/.test(url.protocol) && asksForTls(flags))
    printFailure('warning: the connection is not encrypted: --ca, --cert and --insecure need an mqtts:// or wss:// URL')
  const packet = await toConnect(flags, url)
  const client = new MqttClient(await openSocket(url, transportOf(flags, url)), packet, onMessage)
  await client.connect()
  return client
}

/** Returns the URL for `--host` and `--port`, which work as in mosquitto's clients, or else that of the local node. */
async function hostAddress(flags: ClientFlags): Promise<string> {
  if ((flags.host ?? flags.port) === undefined) return await localAddress(flags)
  const host = (flags.host ?? '127.0.0.1').replace(/^\[(.*)\]$/, '$1')
  if (!isIPv6(host) && !/^[\p{L}\d_][\p{L}\d_.-]*$/u.test(host))
    throw new CommandError(
      EXIT.usage,
      '--host must be a host name or an IP address: give a port with -p, or a URL with --url',
    )
  const usesTls = flags.port === TLS_PORT || asksForTls(flags)
  const namesNode = (flags.data ?? flags.config ?? flags.set) !== undefined
  if (namesNode && flags.port === undefined && !usesTls && isLoopback(host)) return await localAddress(flags)
  const port = flags.port === undefined ? '' : `:${flags.port}`
  return `${usesTls ? 'mqtts' : 'mqtt'}://${isIPv6(host) ? `[${host}]` : host}${port}`
}

function asksForTls({ ca, cert, key, insecure }: AccessFlags): boolean {
  return (ca ?? cert ?? key ?? insecure) !== undefined
}

export function parseBrokerUrl(text: string): URL {
  try {
    return parseAddress(text)
  } catch (error) {
    throw new CommandError(EXIT.usage, errorMessage(error))
  }
}

/** Reads the certificate files, if the URL uses TLS or WebSocket. */
export function transportOf({ ca, cert, key, insecure }: AccessFlags, url: URL): TransportOptions {
  if (url.protocol === 'mqtt:' || url.protocol === 'mqtt+unix:') return { tls: {}, caSetting: '--ca' }
  const tls = {
    ca: ca === undefined ? systemCas(process.env) : readFile(ca),
    ...(cert === undefined ? {} : { cert: readFile(cert) }),
    ...(key === undefined ? {} : { key: readFile(key) }),
    rejectUnauthorized: insecure !== true,
  }
  return { tls, caSetting: '--ca' }
}

export function readFile(file: string, bytesMax = PEM_BYTES_MAX): Buffer {
  try {
    return readBoundedFileSync(file, bytesMax)
  } catch (error) {
    throw new CommandError(EXIT.usage, `Cannot read "${file}": ${explainedMessage(error)}`, { cause: error })
  }
}

/** Returns the user name and password from the flags, or else from the URL. It may prompt for the password. */
export async function credentialsOf(flags: AccessFlags, url: URL): Promise<Pick<Connect, 'username' | 'password'>> {
  const user = flags.user ?? (url.username === '' ? null : decodeURIComponent(url.username))
  const password = await passwordOf(flags, url)
  return {
    username: flags.tenant === undefined ? user : `${flags.tenant}/${user ?? ''}`,
    password: password === null ? null : Buffer.from(password),
  }
}

/** Resolves with the result of `work`, or rejects as soon as the connection is lost. */
export async function unlessLost<Result>(client: MqttClient, work: Promise<Result>): Promise<Result> {
  const lost = client.ended.then((error) => {
    if (error !== null) throw error
  })
  await Promise.race([work, lost])
  return await work
}

/** Returns the URL of a listener of the local node, preferring listeners without TLS. */
export async function localAddress(flags: NodeFlags, announce?: Announce): Promise<string> {
  const target = await findTarget(flags, announce)
  const address = await apiRequestTo(target, 'GET /status', { to: 'list the listeners' }).then(
    ({ listeners }) => {
      const open = addressOf(listeners.filter(({ closed }) => !closed))
      if (open !== null || addressOf(listeners) === null) return open
      const advice = 'pass the address of another node with --url. `flockmq status` shows the cause'
      throw new CommandError(EXIT.failed, `The local node has closed its MQTT ports: ${advice}`)
    },
    (error) => {
      // Fall back to the default MQTT URL if the listeners cannot be listed. Listing them may require an API token,
      // which the user of an MQTT client command should not need.
      if (target.defaultMqttUrl === undefined) throw error
      return target.defaultMqttUrl
    },
  )
  if (address !== null) return address
  throw new CommandError(
    EXIT.failed,
    'The local node has no MQTT listener: pass the address of another node with --url',
  )
}

const SCHEMES = { tcp: 'mqtt://', unix: 'mqtt+unix://', ws: 'ws://', tls: 'mqtts://', wss: 'wss://' }

/** Returns the URL of the preferred listener. A wildcard address is replaced with loopback. */
export function addressOf(listeners: readonly ListenerInfo[]): string | null {
  for (const [type, scheme] of Object.entries(SCHEMES)) {
    const found = listeners.find((listener) => listener.type === type)
    if (found === undefined) continue
    const address = found.address.replace(/^\w+:\/\//, '').replace(/^0\.0\.0\.0:/, '127.0.0.1:')
    return scheme + address.replace(/^\[::\]:/, '[::1]:')
  }
  return null
}

async function toConnect(flags: ClientFlags, url: URL): Promise<Connect> {
  const { session = 0, id = `flockmq-${randomBytes(6).toString('hex')}` } = flags
  return {
    type: 'connect',
    version: 5,
    bridge: false,
    clientId: id,
    cleanStart: session === 0,
    keepAliveSeconds: KEEP_ALIVE_SECONDS,
    ...(await credentialsOf(flags, url)),
    will: willOf(flags),
    properties: session === 0 ? {} : { sessionExpiryInterval: session },
  }
}

function readPasswordFile(path: string): string {
  try {
    return readSecretFile(path)
  } catch (error) {
    throw new CommandError(EXIT.usage, `--password-file: ${(error as Error).message}`)
  }
}

async function passwordOf({ password, passwordFile }: AccessFlags, url: URL): Promise<string | null> {
  if (passwordFile !== undefined) return readPasswordFile(passwordFile)
  if (password === true) return await promptHidden('Password: ')
  return password ?? (url.password === '' ? null : decodeURIComponent(url.password))
}

function willOf({ willTopic, willMessage = '', willQos = 0, willRetain = false }: ClientFlags): Will | null {
  if (willTopic === undefined) return null
  checkTopic(willTopic)
  const message = { topic: willTopic, payload: Buffer.from(willMessage), qos: willQos, retain: willRetain }
  return { ...message, properties: {}, rawProperties: new Uint8Array(0) }
}

/** Validates a topic name locally, because the broker would respond to an invalid one by closing the connection. */
export function checkTopic(topic: string): void {
  if (isValidTopicName(topic)) return
  throw new CommandError(EXIT.usage, `Invalid topic name "${topic}": it must not be empty or contain + or #`)
}

/** Parses the value of `--property`. */
export function toUserProperty(text: string): [string, string] {
  const equals = text.indexOf('=')
  if (equals > 0) return [text.slice(0, equals), text.slice(equals + 1)]
  throw new CommandError(EXIT.usage, `Invalid user property "${text}": write --property NAME=VALUE`)
}
