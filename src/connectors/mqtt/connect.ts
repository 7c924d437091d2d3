import { BrokerError, errorMessage } from '../../base/errors.ts'
import { loadTls } from '../../base/net/client-tls.ts'
import type { Connect } from '../../mqtt/codec/packet.ts'
import { REASON } from '../../mqtt/codec/reason.ts'
import { MqttClient, type OnPublish, type OnUnreadable, PROTOCOL_PACKET_BYTES_MAX } from '../../mqtt-client/client.ts'
import { formatAddress, openSocket, parseAddress, type TransportOptions } from '../../mqtt-client/transport.ts'
import type { DriverContext } from '../contract.ts'
import type { MqttDefinition } from './definition.ts'

/**
 * The CONNECT fields that the caller supplies. They differ for each of a bridge's connections and for connection tests.
 */
export type SessionFields = Pick<Connect, 'clientId' | 'cleanStart' | 'will' | 'properties'>

/**
 * Creates the handler for incoming PUBLISH packets. It is called before each CONNECT is sent, because a resumed session
 * delivers messages right after CONNACK.
 */
export type CreateReceiver = (client: () => MqttClient) => { onPublish: OnPublish; onUnreadable: OnUnreadable }

/**
 * Tries the remote broker's addresses in order, and returns the first connection that succeeds. If all fail, the error
 * gives the cause for each address.
 */
export async function connectToAny(
  context: DriverContext<MqttDefinition>,
  session: SessionFields,
  receiver: CreateReceiver,
): Promise<MqttClient> {
  const failures: string[] = []
  for (const address of context.connector.definition.url) {
    context.signal.throwIfAborted()
    try {
      return await connectTo(context, address, session, receiver)
    } catch (error) {
      failures.push(errorMessage(error))
    }
  }
  throw new BrokerError('UNAVAILABLE', [...new Set(failures)].join('. '))
}

/**
 * Connects to one of the remote broker's addresses. Each address gets only a share of the connect timeout, so that one
 * that hangs leaves time to try the others.
 */
export async function connectTo(
  context: DriverContext<MqttDefinition>,
  address: string,
  session: SessionFields,
  receiver: CreateReceiver,
): Promise<MqttClient> {
  const { definition, tenant, name } = context.connector
  const url = parseAddress(address)
  const transport = await transportOf(context)
  const timeout = new AbortController()
  const cancel = context.clock.after((definition.timeoutMs * 0.9) / definition.url.length, () => timeout.abort())
  const signal = AbortSignal.any([context.signal, timeout.signal])
  const preferred: Connect = {
    type: 'connect',
    version: definition.protocol === 5 ? 5 : 4,
    bridge: definition.protocol !== 5,
    keepAliveSeconds: definition.keepAliveSeconds,
    username: definition.username,
    password: definition.password === null ? null : Buffer.from(definition.password),
    ...session,
  }
  try {
    for (let packet = preferred; ;) {
      const socket = await openSocket(url, transport, signal)
      const { onPublish, onUnreadable } = receiver(() => client)
      const client: MqttClient = new MqttClient(socket, packet, onPublish, onUnreadable)
      try {
        await abortable(client, signal, 'CONNACK', client.connect())
        if (preferred.bridge && !packet.bridge) {
          context.logger.info(
            { tenant, connector: name, address: formatAddress(url) },
            "The remote broker refused Mosquitto's bridge protocol (try_private): connected as an ordinary MQTT 3.1.1 client",
          )
        }
        return client
      } catch (error) {
        const fallback = signal.aborted || !(error instanceof BrokerError) ? null : fallbackOf(packet, error.hint)
        if (fallback === null)
          throw new BrokerError(
            'UNAVAILABLE',
            `${formatAddress(url)}: ${errorMessage(error)}${adviceOf(error, packet)}`,
            { cause: error },
          )
        packet = fallback
      }
    }
  } finally {
    cancel()
  }
}

/**
 * Waits for `work`, and closes the connection if the signal aborts first.
 * @param awaited the name of the expected response, for the timeout error
 */
export async function abortable<Result>(
  client: MqttClient,
  signal: AbortSignal,
  awaited: string,
  work: Promise<Result>,
): Promise<Result> {
  const abort = () => client.abort(`Timed out waiting for ${awaited}`)
  if (signal.aborted) abort()
  signal.addEventListener('abort', abort)
  try {
    return await work
  } finally {
    signal.removeEventListener('abort', abort)
  }
}

/**
 * Returns a CONNECT to retry with after the remote broker has refused `packet`. It omits the optional feature that
 * caused the refusal: bridge mode, will retain or will QoS. Returns null if the refusal had another cause.
 */
function fallbackOf(packet: Connect, reasonCode: unknown): Connect | null {
  const { bridge, will } = packet
  // Bridge mode uses a non-standard protocol level in CONNECT. Some brokers refuse that with a reason code, and others
  // just close the connection. In both cases, retry without bridge mode.
  if (bridge && (reasonCode === REASON.UNSUPPORTED_PROTOCOL_VERSION || reasonCode === null))
    return { ...packet, bridge: false }
  if (will?.retain && reasonCode === REASON.RETAIN_NOT_SUPPORTED) return { ...packet, will: { ...will, retain: false } }
  if (will?.qos && reasonCode === REASON.QOS_NOT_SUPPORTED) return { ...packet, will: { ...will, qos: 0 } }
  return null
}

function adviceOf(error: unknown, { version }: Connect): string {
  const refused = error instanceof BrokerError && error.hint === REASON.UNSUPPORTED_PROTOCOL_VERSION
  return refused && version === 5 ? '; set protocol to 3.1.1' : ''
}

async function transportOf({ connector, httpEnvironment }: DriverContext<MqttDefinition>): Promise<TransportOptions> {
  const { tls, protocol } = connector.definition
  const alpn = tls.alpn === null ? {} : { ALPNProtocols: [tls.alpn] }
  // An MQTT 3.1.1 broker does not know the bridge's size limit, and a WebSocket message cannot be skipped unread.
  const limit = protocol === 5 ? {} : { webSocketBytesMax: PROTOCOL_PACKET_BYTES_MAX }
  return { tls: { ...(await loadTls(tls, httpEnvironment)), ...alpn }, caSetting: 'tls.ca', ...limit }
}
