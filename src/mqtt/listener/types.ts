/** The types of listener. `http` and `https` serve HTTP requests, and all others MQTT. */
export const LISTENER_TYPES = ['tcp', 'tls', 'ws', 'wss', 'unix', 'http', 'https'] as const

export type ListenerType = (typeof LISTENER_TYPES)[number]

export function usesTls(type: ListenerType): boolean {
  return type === 'tls' || type === 'wss' || type === 'https'
}

export function usesWebSocket(type: ListenerType): boolean {
  return type === 'ws' || type === 'wss'
}

export function servesHttp(type: ListenerType): boolean {
  return type === 'http' || type === 'https'
}
