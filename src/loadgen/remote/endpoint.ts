import { BrokerError, errorMessage } from '../../base/errors.ts'
import type { Connect } from '../../mqtt/codec/packet.ts'
import { MqttClient, type PeerLimits } from '../../mqtt-client/client.ts'
import { formatAddress, hostAndPort, openSocket, type TransportOptions } from '../../mqtt-client/transport.ts'
import type { LinkOptions } from '../link.ts'
import type { Spec } from '../spec.ts'

/** A broker, or one node of a cluster, and how to log in to it. */
export interface Endpoint extends Pick<Connect, 'username' | 'password'> {
  url: URL
  transport: TransportOptions
}

/**
 * Makes one test connection, so that a wrong address or password fails before any load is sent. Also checks that the
 * broker's limits allow the workload in `spec`. Returns the connection options for the load test.
 */
export async function probeEndpoint(
  endpoint: Endpoint,
  spec: Spec,
  clientId: string,
  keepAliveSeconds = 60,
): Promise<Partial<LinkOptions>> {
  const { url, transport, username, password } = endpoint
  const connect: Connect = {
    type: 'connect',
    version: spec.version,
    bridge: false,
    clientId,
    cleanStart: true,
    keepAliveSeconds,
    username,
    password,
    will: null,
    properties: {},
  }
  const client = new MqttClient(await openSocket(url, transport), connect, () => {})
  let isConnected = false
  try {
    await client.connect()
    isConnected = true
    await client.end()
    checkLimits(client.limits, spec)
  } catch (error) {
    const message = `${formatAddress(url)}: ${errorMessage(error)}${isConnected ? '' : adviceFor(error, url)}`
    throw new BrokerError('UNAVAILABLE', message, { cause: error })
  }
  return {
    ...hostAndPort(url),
    keepAliveSeconds: client.limits.keepAliveSeconds,
    ...(username === null ? {} : { username }),
    ...(password === null ? {} : { password }),
    ...(url.protocol === 'mqtt:'
      ? {}
      : { openStream: (localAddress) => openSocket(url, { ...transport, localAddress }) }),
  }
}

/** Lists the usual causes when the broker ends the connection without a reason code. */
function adviceFor(error: unknown, { protocol }: URL): string {
  if (!(error instanceof BrokerError) || error.code !== 'UNAVAILABLE' || error.hint !== null) return ''
  const certificate = protocol === 'mqtts:' || protocol === 'wss:' ? ', and whether it requires --cert' : ''
  return `; check that the port serves ${protocol}//${certificate}`
}

function checkLimits(limits: PeerLimits, { scenario, qos, payload }: Spec): void {
  if (qos > limits.maximumQos) throw new Error(`The broker's Maximum QoS is ${limits.maximumQos}: lower --qos`)
  if (payload >= limits.maximumPacketBytes) {
    throw new Error(`The broker's Maximum Packet Size is ${limits.maximumPacketBytes} bytes: lower --payload`)
  }
  if (scenario === 'retained' && !limits.retainAvailable) {
    throw new Error('The broker does not support retained messages')
  }
  if (scenario === 'shared' && !limits.sharedSubscriptionAvailable) {
    throw new Error('The broker does not support shared subscriptions')
  }
}
