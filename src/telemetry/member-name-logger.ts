import type { Logger } from '../base/logging.ts'

type Write = (fields: object, message: string) => void

/**
 * Wraps a logger to show node names. Every node id in the fields `host`, `by` and `hosts` is replaced by the node's
 * name in the message text. The fields keep the id, because names need not be unique.
 */
export function memberNameLogger(log: Logger, nameOf: (id: string) => string | null): Logger {
  const naming =
    (write: Write): Write =>
    (fields, message) =>
      write(fields, nameAll(fields, message, nameOf))
  return {
    debug: naming((fields, message) => log.debug(fields, message)),
    info: naming((fields, message) => log.info(fields, message)),
    warn: naming((fields, message) => log.warn(fields, message)),
    error: naming((fields, message) => log.error(fields, message)),
  }
}

function nameAll(fields: object, message: string, nameOf: (id: string) => string | null): string {
  const { host, by, hosts } = fields as { host?: unknown; by?: unknown; hosts?: unknown }
  let named = message
  for (const id of [host, by, ...(Array.isArray(hosts) ? hosts : [])]) {
    if (typeof id !== 'string') continue
    const name = nameOf(id)
    if (name !== null) named = named.replaceAll(id, name)
  }
  return named
}
