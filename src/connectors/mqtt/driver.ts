/**
 * The connector that bridges to a remote MQTT broker. A bridge can spread its traffic over several connections, which
 * are called partitions. Each has a stable client id.
 *
 * Only partition 0 subscribes, so that the remote broker sends each message once. By default, it uses a persistent session,
 * so that the remote broker keeps messages during a failover. Partition 0 also reports the bridge's connection state.
 */

import { randomBytes } from 'node:crypto'
import { BrokerError, errorMessage } from '../../base/errors.ts'
import { NO_BYTES, NO_EXPIRY } from '../../domain/message.ts'
import { encodeDisallowed } from '../../domain/topic.ts'
import type { Connack } from '../../mqtt/codec/packet.ts'
import { REASON } from '../../mqtt/codec/reason.ts'
import { describeReasonCode, type MqttClient, PACKET_BYTES_MAX } from '../../mqtt-client/client.ts'
import {
  type Connector,
  type ConnectorDriver,
  type DriverContext,
  type OpenContext,
  outageGraceMs,
  type RemoteConnection,
} from '../contract.ts'
import { clientIdOf } from './client-id.ts'
import { abortable, connectTo, connectToAny, type SessionFields } from './connect.ts'
import { hasRemoteSession, type MqttDefinition } from './definition.ts'
import { RECEIVE_MAXIMUM, Receiver } from './receiver.ts'
import { RetryState } from './retry-state.ts'
import { Sender } from './sender.ts'
import { synchronizeSubscriptions } from './subscriptions.ts'

type Context = OpenContext<MqttDefinition>
type State = '0' | '1'

/**
 * An MQTT bridge has one connection to the remote broker for each of its partitions. This is the state that a partition
 * keeps when it reconnects.
 */
interface PartitionMemory {
  retry: RetryState
  /** The bridge's connection state as last published to its state topic in this cluster, or null if that is unknown. */
  localState: State | null
}

const memories = new WeakMap<Connector, PartitionMemory[]>()

export const mqttDriver: ConnectorDriver<MqttDefinition> = { open, test }

async function open(context: Context): Promise<RemoteConnection> {
  let client: MqttClient | undefined
  try {
    const session = sessionOf(context)
    client = await connectToAny(context, session, (control) => new Receiver(context, control))
    if (context.partition === 0) {
      reportSession(context, session, client.connack!)
      await abortable(client, context.signal, 'SUBACK', synchronizeSubscriptions(client, context))
      await abortable(
        client,
        context.signal,
        'the PUBACK of the connection state message (stateTopic)',
        publishRemoteState(context, client),
      )
    }
  } catch (error) {
    client?.abort('The connection is closed')
    publishLocalState(context, '0')
    throw error
  }
  publishLocalState(context, '1')
  return connectionOf(context, client)
}

function connectionOf(context: Context, client: MqttClient): RemoteConnection {
  const sender = new Sender(client, context.connector, context.clock, memoryOf(context).retry)
  let closed = false
  // Report the lost connection one event loop turn later, because the report starts the cleanup. The bridge's sender
  // needs that turn to work out which message made the remote broker disconnect.
  void client.ended.then((error) => {
    setImmediate(() => {
      if (!closed && error !== null) context.lost(error)
    })
  })
  return {
    get limits() {
      return sender.limits
    },
    send: (messages) => sender.send(messages),
    close() {
      if (closed) return
      closed = true
      sender.cancel()
      client.abort('The connection is closed')
      publishLocalState(context, '0')
    },
  }
}

/**
 * Tests a bridge by connecting to each configured address of the remote broker. It uses a temporary client id, so that
 * the running bridge and its session are not affected.
 */
async function test(context: DriverContext<MqttDefinition>): Promise<void> {
  const { clientId, url } = context.connector.definition
  const session = {
    clientId: `${clientId ?? 'flockmq'}test${randomBytes(4).toString('hex')}`,
    cleanStart: true,
    will: null,
    properties: {},
  }
  const failures: string[] = []
  for (const address of url) {
    await connectTo(context, address, session, () => ({ onPublish() {}, onUnreadable() {} })).then(
      (client) => client.end(),
      (error) => failures.push(errorMessage(error)),
    )
  }
  if (failures.length > 0) throw new BrokerError('UNAVAILABLE', [...new Set(failures)].join('. '))
}

function sessionOf(context: Context): SessionFields {
  const { definition } = context.connector
  const persistent = context.partition === 0 && hasRemoteSession(definition)
  const topic = stateTopicOf(context)
  return {
    clientId: clientIdOf(context.connector, context.clusterId, context.partition),
    cleanStart: !persistent,
    will:
      topic === null
        ? null
        : { topic, payload: Buffer.from('0'), qos: 1, retain: true, properties: {}, rawProperties: NO_BYTES },
    properties: {
      receiveMaximum: RECEIVE_MAXIMUM,
      maximumPacketSize: PACKET_BYTES_MAX,
      ...(persistent ? { sessionExpiryInterval: definition.sessionExpirySeconds } : {}),
    },
  }
}

/** Reports what CONNACK says about the session in which the remote broker queues inbound messages. */
function reportSession(context: Context, { clientId, cleanStart }: SessionFields, connack: Connack): void {
  const { protocol, sessionExpirySeconds: requested } = context.connector.definition
  const granted = connack.properties.sessionExpiryInterval ?? requested
  if (!cleanStart && granted < requested) {
    context.warn(
      'Remote broker shortened the session expiry',
      `The remote broker keeps inbound messages for only ${granted} s while the bridge is disconnected. Raise its limit, or accept it with sessionExpirySeconds: ${granted}`,
    )
  }
  const isKept = !cleanStart && (protocol !== 5 || requested > 0)
  context.sessionOpened(isKept ? clientId : null, connack.sessionPresent)
}

function stateTopicOf({ connector, partition }: Context): string | null {
  const { stateTopic } = connector.definition
  return partition === 0 && stateTopic !== null ? encodeDisallowed(stateTopic) : null
}

async function publishRemoteState(context: Context, client: MqttClient): Promise<void> {
  const topic = stateTopicOf(context)
  if (topic === null) return
  const { maximumQos, retainAvailable: retain } = client.limits
  const reasonCode = await client.publish({
    topic,
    payload: Buffer.from('1'),
    qos: maximumQos === 0 ? 0 : 1,
    retain,
    properties: {},
  })
  if (reasonCode < REASON.UNSPECIFIED_ERROR) return
  const { tenant, name } = context.connector
  context.logger.warn(
    { tenant, connector: name, topic, reason: describeReasonCode(reasonCode) },
    "The remote broker refused the bridge's connection state message (stateTopic)",
  )
}

function publishLocalState(context: Context, state: State): void {
  const topic = stateTopicOf(context)
  const memory = memoryOf(context)
  if (topic === null || memory.localState === state) return
  memory.localState = state
  context
    .receive({
      topic,
      payload: Buffer.from(state),
      qos: 1,
      retain: true,
      properties: NO_BYTES,
      expirySeconds: NO_EXPIRY,
    })
    .catch(() => {
      // Publishing the bridge's connection state failed, which makes the bridge reconnect. Mark the state as
      // unpublished, so that it is published again after the reconnect.
      memory.localState = null
    })
}

function memoryOf({ connector, partition }: Context): PartitionMemory {
  const partitions = memories.getOrInsert(connector, [])
  const { definition } = connector
  partitions[partition] ??= {
    retry: new RetryState(definition.attemptsMax, outageGraceMs(definition)),
    localState: null,
  }
  return partitions[partition]
}
