import type { Logger } from '../base/logging.ts'
import { replaceNodeIds } from '../domain/ids.ts'

type Write = (fields: object, message: string) => void

/**
 * Wraps a logger to show node names. Every node id in the fields `host`, `by` and `hosts` is replaced by the node's
 * name in the message text. The fields keep the id, because names need not be unique. If the message
 * does not name the `host` or `peer`, the field `node` does. Ids in the text of a `reason` or an `error` are replaced too.
 */
export function memberNameLogger(log: Logger, nameOf: (id: string) => string | null): Logger {
  const naming =
    (write: Write): Write =>
    (fields, message) =>
      write(namedFields(fields, message, nameOf), nameAll(fields, message, nameOf))
  return {
    debug: naming((fields, message) => log.debug(fields, message)),
    info: naming((fields, message) => log.info(fields, message)),
    warn: naming((fields, message) => log.warn(fields, message)),
    error: naming((fields, message) => log.error(fields, message)),
  }
}

function namedFields(fields: object, message: string, nameOf: (id: string) => string | null): object {
  const { peer, host = peer, reason, error } = fields as Record<string, unknown>
  const node = typeof host === 'string' && !message.includes(host) ? nameOf(host) : null
  let named = node === null ? fields : { node, ...fields }
  if (typeof reason === 'string') named = { ...named, reason: replaceNodeIds(reason, nameOf) }
  if (typeof error === 'string') named = { ...named, error: replaceNodeIds(error, nameOf) }
  return named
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
