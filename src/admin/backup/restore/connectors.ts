import { isDeepStrictEqual } from 'node:util'
import { connectorInbox } from '../../../base/connector-inbox.ts'
import { BrokerError, errorMessage } from '../../../base/errors.ts'
import type { TenantId } from '../../../base/ids.ts'
import { MASK } from '../../../base/redaction.ts'
import type {
  Connector,
  ConnectorControl,
  ConnectorDefinition,
  ConnectorView,
  FormerRules,
} from '../../../connectors/contract.ts'
import {
  checkDefinition,
  invalidDefinition,
  isConnectorName,
  redactDefinition,
  restoreDefinition,
} from '../../../connectors/definition.ts'
import { parseFormerRules } from '../../../connectors/manager/former-rules.ts'
import { CONNECTORS_SECTION, decodeRecord, recordKey } from '../../../connectors/manager/records.ts'
import { hasDerivedSession } from '../../../connectors/mqtt/client-id.ts'
import type { InboxRestorer, RestorePart } from '../../../inbox/index.ts'
import type { ConnectorRecord } from '../format/index.ts'
import { type MetadataRestoreParts, readSetting } from './metadata.ts'
import { describe, type RestoreOptions, type RestoreReport } from './report.ts'

export interface ConnectorRestoreParts extends Pick<MetadataRestoreParts, 'meta' | 'metaRanges'> {
  connectors: Pick<
    ConnectorControl,
    'get' | 'create' | 'update' | 'setPaused' | 'setOriginCluster' | 'addFormerRules' | 'backlogs'
  >
  inbox: InboxRestorer
}

/** A connector with its secrets, as far as a restore needs it. */
type StoredConnector = Pick<Connector, 'id' | 'name' | 'definition' | 'originCluster'>

/**
 * Restores a connector's definition from a backup. Unless the connector is skipped, this also prepares its queues to
 * accept the backup's messages. Definitions are compared with their secrets, because a secret often selects the account
 * that receives the messages.
 */
export async function restoreConnector(
  parts: ConnectorRestoreParts,
  record: ConnectorRecord,
  options: RestoreOptions,
  report: RestoreReport,
): Promise<void> {
  const { connectors } = parts
  const { tenant, name } = record
  const key = recordKey(tenant, name)
  const definition = definitionOf(record)
  // The flag alone is not trusted: an update replaces a mask with the stored secret, and would send that secret to the
  // address in the backup.
  const isMasked = record.redacted || JSON.stringify(definition).includes(MASK)
  const paused = record.paused || !options.startConnectors
  const redirectAdvice = `restore again with --redirect-backlog ${key}`
  const formerRules = formerRulesOf(record, definition)
  const prepareQueues = async (connector: StoredConnector): Promise<void> => {
    await restoreFormerRules(parts, record, formerRules, report)
    await admitBacklog(parts, connector, options)
  }
  const stored = await readStored(parts, key)
  if (stored === null) {
    if (isMasked) return report.leaveOut(record, `the backup lacks its secrets; create it and ${redirectAdvice}`)
    checkStorable(record, definition)
    const origin = originToAdopt(parts, record, { definition }, report)
    if (!options.dryRun) {
      const { id } = await connectors.create(tenant, name, definition, paused, origin)
      await prepareQueues({ id, name, definition })
    }
    return report.add(record, 'restored')
  }
  const isSame = isDeepStrictEqual(stored.definition, definition)
  const hasSameQueues =
    stored.definition.type === definition.type && stored.definition.partitions === definition.partitions
  if (isSame || (hasSameQueues && options.redirectBacklog?.includes(key))) {
    const origin = originToAdopt(parts, record, stored, report)
    // An existing bridge may be running, and would take the session away from an original that still runs too.
    if (origin !== undefined && !options.replace && !options.startConnectors) {
      const advice = 'if the original cluster is stopped, restore again with --start-connectors'
      report.warn(
        `The existing ${describe(record)} does not get the messages queued for the original at the remote broker; ${advice}`,
      )
    } else if (origin !== undefined && !options.dryRun) await connectors.setOriginCluster(tenant, name, origin)
    if (!options.dryRun) await prepareQueues(stored)
    return report.add(record, 'present')
  }
  const difference = describeDifference(stored.definition, definition, isMasked)
  if (!options.replace) return report.add(record, 'skipped', difference)
  if (!hasSameQueues) {
    return report.leaveOut(
      record,
      'the existing connector has a different type or number of partitions; delete it and restore again',
    )
  }
  const keepAdvice = `to give the backlog to the existing connector, ${redirectAdvice}`
  if (isMasked) return report.leaveOut(record, `the backup lacks its secrets; ${keepAdvice}`)
  if ((await connectors.get(tenant, name)).source === 'config') {
    return report.leaveOut(record, `a node's configuration file defines this connector differently; ${keepAdvice}`)
  }
  checkStorable(record, definition)
  const queued = (await connectors.backlogs(tenant, name)).reduce((sum, { messages }) => sum + messages, 0)
  if (queued > 0) {
    report.warn(`Replacing ${describe(record)} sends the ${queued} messages in its queues to the backup's destination`)
  }
  const origin = originToAdopt(parts, record, { ...stored, definition }, report)
  if (!options.dryRun) {
    await connectors.setPaused(tenant, name, true)
    if (origin !== undefined) await connectors.setOriginCluster(tenant, name, origin)
    await connectors.update(tenant, name, definition)
    await connectors.setPaused(tenant, name, paused)
    await prepareQueues(stored)
  }
  report.add(record, 'replaced', difference)
}

/** Gives a connector the rules that updates had removed from the original, because its backlog may need them. */
async function restoreFormerRules(
  { connectors }: ConnectorRestoreParts,
  record: ConnectorRecord,
  rules: readonly FormerRules[],
  report: RestoreReport,
): Promise<void> {
  const usable = rules.filter((each) => !JSON.stringify(each).includes(MASK))
  const isStored = usable.length === 0 || (await connectors.addFormerRules(record.tenant, record.name, usable))
  if (isStored && usable.length === rules.length) return
  const cause = isStored
    ? 'the backup lacks their secrets'
    : 'they exceed the limit, or the feature gate bridge-state is closed'
  report.warn(
    `Some rules that updates had removed from ${describe(record)} are not restored: ${cause}. Queued messages that match no rule become dead letters`,
  )
}

function formerRulesOf(record: ConnectorRecord, definition: ConnectorDefinition): FormerRules[] {
  const rules = parseFormerRules(record.formerRules ?? '[]', definition)
  if (rules !== null) return rules
  throw new BrokerError('INVALID_ARGUMENT', `Cannot restore ${describe(record)}: its removed rules are not valid`)
}

/** Returns the cluster id that gives a bridge the client id of the original, or undefined if nothing must change. */
function originToAdopt(
  { meta }: ConnectorRestoreParts,
  record: ConnectorRecord,
  { definition, originCluster }: Pick<Connector, 'definition' | 'originCluster'>,
  report: RestoreReport,
): string | undefined {
  if (!hasDerivedSession(definition)) return undefined
  const origin = record.originCluster ?? undefined
  if (origin === undefined) {
    const advice =
      "in another cluster, set its clientId to the one in the remote broker's log to get the messages queued there"
    report.warn(`The backup lacks the client id of ${describe(record)}; ${advice}`)
  }
  return origin === (originCluster ?? meta.state.cluster?.id) ? undefined : origin
}

/** Reads a connector from the leader, because this node's copy may predate a change of its secret. */
async function readStored(parts: ConnectorRestoreParts, key: string): Promise<StoredConnector | null> {
  const setting = await readSetting(parts, CONNECTORS_SECTION, key)
  if (setting === null) return null
  const record = decodeRecord(setting.value)
  if (record !== null) return record
  throw new BrokerError(
    'CONFLICT',
    `Cannot restore: this version cannot read the connector "${key}". Use a node of the newest version`,
  )
}

/** Names the options in which two definitions differ. It shows no value, because any of them may hold a secret. */
function describeDifference(stored: ConnectorDefinition, given: ConnectorDefinition, isMasked: boolean): string {
  if (stored.type !== given.type) return 'it differs in type'
  const [ours, theirs] = [stored, given].map((each) =>
    isMasked ? redactDefinition(each) : ({ ...each } as Record<string, unknown>),
  )
  const keys = Object.keys(stored).filter((key) => !isDeepStrictEqual(ours![key], theirs![key]))
  return keys.length > 0
    ? `it differs in ${keys.join(', ')}`
    : 'its secrets cannot be compared, because the backup lacks them'
}

/** Throws if the cluster would refuse the definition, so that a dry run finds this before anything is written. */
function checkStorable(record: ConnectorRecord, definition: ConnectorDefinition): void {
  const problems = checkDefinition(definition)
  if (problems.length === 0) return
  throw new BrokerError(
    'INVALID_ARGUMENT',
    `Cannot restore ${describe(record)}: ${errorMessage(invalidDefinition(problems))}`,
  )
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

async function admitBacklog({ inbox }: ConnectorRestoreParts, connector: StoredConnector, options: RestoreOptions) {
  const { name, definition } = connector
  const tenant = definition.tenant as TenantId
  const length = definition.partitions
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
