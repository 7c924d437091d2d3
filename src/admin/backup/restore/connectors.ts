import { isDeepStrictEqual } from 'node:util'
import { connectorInbox } from '../../../base/connector-inbox.ts'
import { BrokerError } from '../../../base/errors.ts'
import type { TenantId } from '../../../base/ids.ts'
import type { ConnectorControl, ConnectorDefinition, ConnectorView } from '../../../connectors/contract.ts'
import { isConnectorName, redactDefinition, restoreDefinition } from '../../../connectors/definition.ts'
import type { InboxRestorer, RestorePart } from '../../../inbox/index.ts'
import type { ConnectorRecord } from '../format/index.ts'
import { describe, type RestoreOptions, type RestoreReport } from './report.ts'

export interface ConnectorRestoreParts {
  connectors: Pick<ConnectorControl, 'get' | 'create' | 'update' | 'setPaused'>
  inbox: InboxRestorer
}

/**
 * Restores a connector's definition from a backup. Unless the connector is skipped, this also prepares its queues to
 * accept the backup's messages.
 */
export async function restoreConnector(
  parts: ConnectorRestoreParts,
  record: ConnectorRecord,
  options: RestoreOptions,
  report: RestoreReport,
): Promise<void> {
  const { connectors } = parts
  const { tenant, name } = record
  const definition = definitionOf(record)
  const paused = record.paused || !options.startConnectors
  const stored = await findConnector(parts, tenant, name)
  if (stored === null) {
    if (record.redacted)
      return report.leaveOut(record, "the backup lacks the connector's secrets; create the connector and restore again")
    if (!options.dryRun) await admitBacklog(parts, await connectors.create(tenant, name, definition, paused), options)
    return report.add(record, 'restored')
  }
  if (isDeepStrictEqual(stored.definition, redactDefinition(definition))) {
    if (!options.dryRun) await admitBacklog(parts, stored, options)
    return report.add(record, 'present')
  }
  if (!options.replace) return report.add(record, 'skipped')
  if (stored.source === 'config')
    return report.leaveOut(record, "a node's configuration file defines this connector differently")
  if (stored.type !== definition.type || stored.definition.partitions !== definition.partitions) {
    return report.leaveOut(
      record,
      'the existing connector has a different type or number of partitions; delete it and restore again',
    )
  }
  if (!options.dryRun) {
    await connectors.setPaused(tenant, name, true)
    await connectors.update(tenant, name, definition)
    await admitBacklog(parts, await connectors.setPaused(tenant, name, paused), options)
  }
  report.add(record, 'replaced')
}

export async function findConnector(
  { connectors }: ConnectorRestoreParts,
  tenant: TenantId,
  name: string,
): Promise<ConnectorView | null> {
  return await connectors.get(tenant, name).catch((error) => {
    if (error instanceof BrokerError && error.code === 'NOT_FOUND') return null
    throw error
  })
}

/**
 * Builds the command that prepares the queue of a shared subscription or a connector to accept messages from a backup.
 * The command itself carries no messages.
 */
export function admission({ backup }: RestoreOptions): RestorePart {
  return { backup, replace: false, isFirst: true, isLast: false, session: null, subscriptions: [], entries: [] }
}

async function admitBacklog({ inbox }: ConnectorRestoreParts, connector: ConnectorView, options: RestoreOptions) {
  const { tenant, name } = connector
  const length = connector.definition.partitions as number
  const outcomes = await Promise.all(
    Array.from({ length }, (_, at) =>
      inbox.restore({ tenant, inbox: connectorInbox(connector, at, length) }, admission(options)),
    ),
  )
  if (outcomes.includes('skipped')) {
    throw new BrokerError(
      'UNAVAILABLE',
      `Cannot restore connector "${name}": its outbound message queues have not been created yet; retry`,
    )
  }
}

function definitionOf(record: ConnectorRecord): ConnectorDefinition {
  let definition: ConnectorDefinition | null
  try {
    definition = restoreDefinition(JSON.parse(record.definition))
  } catch {
    definition = null
  }
  if (definition?.tenant === record.tenant && isConnectorName(record.name)) return definition
  throw new BrokerError('INVALID_ARGUMENT', `Cannot restore ${describe(record)}: its name or definition is not valid`)
}
