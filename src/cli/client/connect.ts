import { randomBytes } from 'node:crypto'
import type { QoS } from '../../base/message.ts'
import { isValidTopicName } from '../../base/topic.ts'
import { readSecretFile } from '../../config/references.ts'
import type { Connect, Will } from '../../mqtt/codec/index.ts'
import type { ListenerInfo } from '../../node/contract.ts'
import { askNode } from '../api-client.ts'
import { CommandError, EXIT } from '../exit.ts'
import { promptHidden } from '../prompt.ts'
import type { NodeFlags } from '../target.ts'
import { openSocket, parseAddress, type TlsFlags } from './address.ts'
import { MqttClient, type Take } from './client.ts'

const KEEP_ALIVE_SECONDS = 60

/** How `pub` and `sub` come to a broker. */
export interface ClientFlags extends NodeFlags, TlsFlags {
  /** Absent: the node on the data folder. */
  url?: string
  user?: string
  /** True: it is asked for. */
  password?: string | true
  passwordFile?: string
  tenant?: string
  id?: string
  /** Seconds for which the broker keeps the session without a connection. */
  session?: number
  willTopic?: string
  willMessage?: string
  willQos?: QoS
  willRetain?: boolean
}

/** @param take gets the messages; by default they are only acknowledged */
export async function connectClient(flags: ClientFlags, take: Take = () => true): Promise<MqttClient> {
  if (flags.session !== undefined && flags.id === undefined) {
    throw new CommandError(EXIT.usage, 'A session is found again by its client id: give one with --id')
  }
  const url = parseAddress(flags.url ?? (await ownAddress(flags)))
  const packet = await toConnect(flags, url)
  const client = new MqttClient(await openSocket(url, flags), take)
  await client.connect(packet)
  return client
}

/** The outcome of some work with a connection; fails as soon as the connection does. */
export async function unlessLost<Result>(client: MqttClient, work: Promise<Result>): Promise<Result> {
  const lost = client.ended.then((error) => {
    if (error !== null) throw error
  })
  await Promise.race([work, lost])
  return await work
}

/** Of the node on the data folder: the listener that asks for the least. */
async function ownAddress(flags: ClientFlags): Promise<string> {
  const { listeners } = await askNode<{ listeners: ListenerInfo[] }>(flags, {
    to: 'say where it listens',
    path: '/status',
  })
  const address = addressOf(listeners)
  if (address !== null) return address
  throw new CommandError(EXIT.failed, 'The node on the data folder takes no clients itself: name another with --url')
}

const SCHEMES = { tcp: 'mqtt://', unix: 'mqtt+unix://', ws: 'ws://', tls: 'mqtts://', wss: 'wss://' }

/** An address that listens on all of a machine's is reached on the machine itself. */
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

/** Better here than as a connection that the broker ends. */
export function checkTopic(topic: string): void {
  if (isValidTopicName(topic)) return
  throw new CommandError(EXIT.usage, `"${topic}" is no topic to publish to: it is not empty, and holds no + and #`)
}
