const DISCONNECTS: Readonly<Record<string, string>> = {
  'by-client': 'The client sent DISCONNECT',
  'connection-lost': 'The network connection was lost',
  'keep-alive': 'The keep-alive interval passed without a packet',
  'taken-over': 'Another connection used the same client id',
}

const DROPS: Readonly<Record<string, string>> = {
  offline: 'QoS 0 is not queued for an offline session',
  expired: 'the Message Expiry Interval passed',
  'session-ended': 'the session ended before its queue was delivered',
}

const SESSION_ENDS: Readonly<Record<string, string>> = {
  expired: 'The session expired',
  'clean-start': 'A Clean Start discarded the session',
  removed: 'An operator removed the session',
}

/** Says why an event occurred, for the CLI and the console. Returns null if its detail has no reason. */
export function describeEvent({
  type,
  detail,
}: {
  type: string
  detail: Readonly<Record<string, unknown>>
}): string | null {
  const { reason, message, count } = detail
  if (type === 'message.dropped')
    return `At least ${count} ${count === 1 ? 'message' : 'messages'} dropped: ${DROPS[String(reason)] ?? reason}`
  if (type === 'session.stopped' && String(reason) in SESSION_ENDS)
    return `${SESSION_ENDS[String(reason)]}, with its queue and subscriptions`
  if (reason === undefined) return message === undefined ? null : String(message)
  return DISCONNECTS[String(reason)] ?? String(message ?? reason)
}
