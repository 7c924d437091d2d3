import type { ListenerType } from '../listener/types.ts'

/** A protocol that a misconfigured client sends where an MQTT packet belongs. */
export type ForeignProtocol = 'TLS' | 'WebSocket' | 'HTTP'

const TLS_HANDSHAKE = 0x16
const TLS_MAJOR = 3
const HEAD_BYTES_MAX = 4_096

/** Recognizes the first bytes of a connection. None of these can begin a valid CONNECT. */
export function foreignProtocolOf(chunk: Buffer): ForeignProtocol | null {
  if (chunk[0] === TLS_HANDSHAKE) return chunk[1] === TLS_MAJOR ? 'TLS' : null
  const head = chunk.toString('latin1', 0, HEAD_BYTES_MAX)
  if (!/^[A-Z]{3,7} \S+ HTTP\//.test(head)) return null
  return /\nupgrade: *websocket/i.test(head) ? 'WebSocket' : 'HTTP'
}

/** The types of listener that may be meant. TLS hides the protocol inside it. */
const SERVED_BY: Record<ForeignProtocol, readonly ListenerType[]> = {
  TLS: ['tls', 'wss', 'https'],
  WebSocket: ['ws', 'wss'],
  HTTP: ['http', 'https'],
}

/** Tells the operator which listener a client should use instead. */
export function describeForeignProtocol(
  protocol: ForeignProtocol,
  listeners: readonly { name: string; type: ListenerType; port: number }[],
): string {
  const types = SERVED_BY[protocol]
  const right = listeners
    .filter(({ type }) => types.includes(type))
    .map(({ name, type, port }) => `listener ${name} (${type}${port === 0 ? '' : `, port ${port}`})`)
  const remedy = right.length > 0 ? `use ${right.join(' or ')}` : `add a listener of type ${types[0]}`
  return `The client sent ${protocol} to a listener that expects MQTT: ${remedy}`
}
