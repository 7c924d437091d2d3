/** The MQTT packets of a client's requests. */
import type { Packet } from 'mqtt-packet'
import type { Connection, Publish, Request } from './model/history.ts'
import type { Message } from './model/session.ts'
import type { Tenant } from './targets/target.ts'

const expiryOf = ({ expirySeconds }: Message) =>
  expirySeconds < Infinity ? { messageExpiryInterval: expirySeconds } : {}

/** Inserts the tenant's prefix behind that of a shared subscription or a delay. */
function onWire({ prefix }: Tenant, topic: string): string {
  return topic.replace(/^(\$[^/]+\/[^/]+\/)?/, (reserved) => reserved + prefix)
}

export function connectPacket(
  tenant: Tenant,
  { client, version, cleanStart, sessionSeconds, receiveMaximum, will }: Connection,
): Packet {
  const { login, prefix } = tenant
  return {
    cmd: 'connect',
    protocolVersion: version,
    clientId: prefix + client,
    keepalive: 0,
    clean: cleanStart,
    ...login,
    properties: { sessionExpiryInterval: sessionSeconds, ...(receiveMaximum < Infinity && { receiveMaximum }) },
    ...(will && {
      will: {
        topic: onWire(tenant, will.topic),
        payload: Buffer.from(will.payload),
        qos: will.qos,
        retain: will.retain,
        properties: { willDelayInterval: will.delaySeconds, ...expiryOf(will) },
      },
    }),
  }
}

export function requestPacket(tenant: Tenant, request: Request, messageId: number): Packet {
  if (request.type === 'ping') return { cmd: 'pingreq' }
  if (request.type === 'publish') return publishPacket(tenant, request, messageId)
  if (request.type === 'unsubscribe')
    return { cmd: 'unsubscribe', messageId, unsubscriptions: request.filters.map((filter) => onWire(tenant, filter)) }
  const { id } = request.subscriptions[0]!
  return {
    cmd: 'subscribe',
    messageId,
    properties: id > 0 ? { subscriptionIdentifier: id } : {},
    subscriptions: request.subscriptions.map(({ filter, qos, noLocal, retainAsPublished, retainHandling }) => ({
      topic: onWire(tenant, filter),
      qos,
      nl: noLocal,
      rap: retainAsPublished,
      rh: retainHandling,
    })),
  }
}

function publishPacket(tenant: Tenant, { message, repeats }: Publish, messageId: number): Packet {
  const { topic, payload, qos, retain } = message
  const fields = { topic: onWire(tenant, topic), payload, qos, retain, dup: repeats !== null }
  return { cmd: 'publish', ...fields, ...(qos > 0 && { messageId }), properties: expiryOf(message) }
}
