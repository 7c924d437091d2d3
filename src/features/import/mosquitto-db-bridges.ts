/** Finds the sessions in which mosquitto queues the outgoing messages of its bridges. */

import type { ConnectorDefinition } from '../../connectors/contract.ts'
import { localFilter } from '../../connectors/options.ts'
import { topicMatches } from '../../domain/topic.ts'
import type { DbEntry } from './mosquitto-db-file.ts'

/** Each message in flight has its own packet id. */
const IN_FLIGHT_MAX = 65_535

/** A mosquitto bridge that was converted to a connector. */
export interface ImportedBridge {
  /** The connector's name. */
  name: string
  /** The definition that the imported configuration gives the connector, with its secrets. */
  definition: ConnectorDefinition
  /** The client id of the bridge's session in mosquitto. */
  localClientId: string
  /** The name of the `connection` if the client id contains the host name, as in `local.HOST.NAME`. Otherwise null. */
  connection: string | null
}

/**
 * Returns the bridges by the client ids of their sessions. If the file was written under another host name, a bridge
 * gets the only session that fits its name.
 */
export function findBridgeSessions(
  bridges: readonly ImportedBridge[],
  clients: { has(clientId: string): boolean; values(): Iterable<{ clientId: string }> },
  warn: (text: string) => void,
): Map<string, ImportedBridge> {
  const found = new Map<string, ImportedBridge>()
  const candidates = new Map<ImportedBridge, string[]>()
  // The longest name comes first, so that `local.host.a.up` belongs to the connection `a.up` and not to `up`.
  for (const bridge of bridges.toSorted((a, b) => (b.connection?.length ?? 0) - (a.connection?.length ?? 0))) {
    if (clients.has(bridge.localClientId)) found.set(bridge.localClientId, bridge)
    else if (bridge.connection !== null) candidates.set(bridge, [])
  }
  if (candidates.size === 0) return found
  for (const { clientId } of clients.values()) {
    if (!clientId.startsWith('local.') || found.has(clientId)) continue
    const ids = [...candidates].find(([{ connection }]) => clientId.endsWith(`.${connection}`))?.[1]
    if (ids !== undefined && ids.length < 2) ids.push(clientId)
  }
  for (const [bridge, [clientId, other]] of candidates) {
    if (clientId === undefined) continue
    if (other === undefined) found.set(clientId, bridge)
    warn(
      other === undefined
        ? `The bridge ${bridge.name} ran under another host name. To resume its session at the remote broker, set connectors.${bridge.name}.clientId to "${clientId.slice('local.'.length)}", and restore with --redirect-backlog ${bridge.name}`
        : `The queue of the bridge ${bridge.name} is not converted, because several sessions fit it, such as "${clientId}" and "${other}". Set its local_clientid to the right one, and import again`,
    )
  }
  return found
}

/** True if a rule of the bridge's connector forwards messages of this local topic. */
export function forwards({ definition }: ImportedBridge, topic: string): boolean {
  return definition.out.some((rule) => topicMatches(localFilter(rule), topic))
}

/**
 * Yields a bridge's queue in the order in which mosquitto received the messages. The file lists those in flight first,
 * and a message that arrives during a connection attempt gets in flight ahead of older ones.
 */
export function* inPublishOrder<Entry extends Pick<DbEntry, 'messageId'>>(queue: Iterable<Entry>): Generator<Entry> {
  const rest = queue[Symbol.iterator]()
  const head: Entry[] = []
  let next = rest.next()
  for (; !next.done && head.length < IN_FLIGHT_MAX; next = rest.next()) head.push(next.value)
  head.sort((a, b) => Number(a.messageId - b.messageId))
  for (const entry of head) {
    for (; !next.done && next.value.messageId < entry.messageId; next = rest.next()) yield next.value
    yield entry
  }
  for (; !next.done; next = rest.next()) yield next.value
}
