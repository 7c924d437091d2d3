const DISCONNECTS: Readonly<Record<string, string>> = {
  'by-client': 'The client sent DISCONNECT',
  'connection-lost': 'The network connection was lost',
  'keep-alive': 'The keep-alive interval passed without a packet',
  'taken-over': 'Another connection used the same client id',
}

/** Says why an event occurred, for the CLI and the console. Returns null if its detail has no reason. */
export function describeEvent({ reason, message }: Readonly<Record<string, unknown>>): string | null {
  if (reason === undefined) return message === undefined ? null : String(message)
  return DISCONNECTS[String(reason)] ?? String(message ?? reason)
}
