import { randomBytes } from 'node:crypto'
import type { QoS } from '../../base/message.ts'
import { isValidTopicName } from '../../base/topic.ts'
import { readSecretFile } from '../../config/references.ts'
import type { Connect, Will } from '../../mqtt/codec/index.ts'
import type { ListenerInfo } from '../../node/contract.ts'
import { apiRequestTo } from '../api-client.ts'
import { findTarget } from '../default-ports.ts'
import { CommandError, EXIT } from '../exit.ts'
import { promptHidden } from '../prompt.ts'
import type { NodeFlags } from '../target.ts'
import { openSocket, parseAddress, type TlsFlags } from './address.ts'
import { MqttClient, type OnPublish } from './client.ts'

const KEEP_ALIVE_SECONDS = 60

/** The connection flags of `pub` and `sub`. */
export interface ClientFlags extends NodeFlags, TlsFlags {
  /** Broker URL. Default: the local node. */
  url?: string
  user?: string
  /** The MQTT password, or `true` to prompt the user for it. */
  password?: string | true
  passwordFile?: string
  tenant?: string
  id?: string
  /** Session Expiry Interval in seconds. */
  session?: number
  willTopic?: string
  willMessage?: string
  willQos?: QoS
  willRetain?: boolean
}

/**
 * Connects an MQTT client to the broker that the command line flags select.
 * @param take receives incoming messages; by default they are acknowledged and discarded
 */
export async function connectClient(flags: ClientFlags, take: OnPublish = () => true): Promise<MqttClient> {
  if (flags.session !== undefined && flags.id === undefined) {
    throw new CommandError(EXIT.usage, '--session requires --id, because a session is identified by its client id')
  }
  const url = parseAddress(flags.url ?? (await localAddress(flags)))
  const packet = await toConnect(flags, url)
  const client = new MqttClient(await openSocket(url, flags), take)
  await client.connect(packet)
  return client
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
async function localAddress(flags: ClientFlags): Promise<string> {
  const target = await findTarget(flags)
  const request = { to: 'list the listeners', path: '/status' }
  const address = await apiRequestTo<{ listeners: ListenerInfo[] }>(target, request).then(
    ({ listeners }) => addressOf(listeners),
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
  const { session = 0, tenant, id = `flockmq-${randomBytes(6).toString('hex')}` } = flags
  const user = flags.user ?? (url.username === '' ? null : decodeURIComponent(url.username))
  const password = await passwordOf(flags, url)
  return {
    type: 'connect',
    version: 5,
    bridge: false,
    clientId: id,
    cleanStart: session === 0,
    keepAliveSeconds: KEEP_ALIVE_SECONDS,
    username: tenant === undefined ? user : `${tenant}/${user ?? ''}`,
    password: password === null ? null : Buffer.from(password),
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

async function passwordOf({ password, passwordFile }: ClientFlags, url: URL): Promise<string | null> {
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
