import { isDeepStrictEqual } from 'node:util'
import { BrokerError, errorMessage } from '../../base/errors.ts'
import { MASK } from '../../base/text/redaction.ts'
import type { Connector, ConnectorDefinition, ConnectorView, FormerRules } from '../../connectors/contract.ts'
import {
  checkDefinition,
  invalidDefinition,
  isConnectorName,
  redactDefinition,
  restoreDefinition,
} from '../../connectors/definition.ts'
import { parseFormerRules, redactRules } from '../../connectors/manager/former-rules.ts'
import {
  CONNECTORS_SECTION,
  decodeRecord,
  recordKey,
  toStoredJson,
  withoutFormerLimits,
} from '../../connectors/manager/records.ts'
import { hasDerivedSession } from '../../connectors/mqtt/client-id.ts'
import { connectorInbox } from '../../domain/connector-inbox.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { RestorePart } from '../../inbox/index.ts'
import type { Setting } from '../../kv/meta/index.ts'
import { backupMessage, type ConnectorRecord, named, ownTenant, type RecordType } from '../backup/format/index.ts'
import { isName, VALUE_BYTES_MAX, valueProblem } from '../backup/format/validation.ts'
import type { RestoreOptions, RestoreReport } from '../backup/restore/report.ts'
import {
  type BackupStage,
  type ExportStep,
  metaSettingsOf,
  ofType,
  type RestoreParts,
  type RestoreStep,
} from '../backup/stage.ts'
import { readInOrder, settingsIn } from '../backup/stages/section.ts'

const CONNECTOR: RecordType<ConnectorRecord> = {
  name: 'connector',
  field: 3,
  schema: backupMessage('Connector'),
  label: 'connectors',
  describe,
  problemOf: (record) => valueProblem(record.definition) ?? problemOf(record),
  tenantOf: ownTenant,
  precheck: 'always',
  batchMax: 10,
  // A restore keeps a list of the skipped connectors.
  countMax: 10_000,
  option: 'redirectBacklog',
}

const CONNECTOR_STAGE: BackupStage = {
  name: 'connectors',
  order: 40,
  types: [CONNECTOR],
  export: {
    code: 5,
    read(step) {
      const settings = settingsIn(step, CONNECTORS_SECTION)
      return readInOrder(step, settings, (setting) => exportConnector(step, setting))
    },
  },
  async restore(step) {
    for (const record of ofType(step.records, 'connector')) await restoreConnector(step, record)
  },
}

export const CONNECTORS_BACKUP = { stages: [CONNECTOR_STAGE] }

function describe({ name, tenant }: ConnectorRecord): string {
  return named('connector', name, tenant)
}

function problemOf(record: ConnectorRecord): string | null {
  if ((record.originCluster?.length ?? 0) > 128) return 'an invalid cluster id'
  if ((record.formerRules?.length ?? 0) > VALUE_BYTES_MAX) return `mappings of more than ${VALUE_BYTES_MAX} bytes`
  return isName(record.name) ? null : 'an invalid name'
}

function exportConnector({ parts, scope, add }: ExportStep, setting: Setting): void {
  const record = decodeRecord(setting.value)
  if (record === null) {
    const reason = `this version cannot read the connector "${setting.name}". Use a node of the newest version`
    throw new BrokerError('CONFLICT', `Cannot back up: ${reason}`)
  }
  const { name, paused } = record
  const complete = toStoredJson(record.definition)
  const definition = scope.withSecrets ? complete : toStoredJson(redactDefinition(record.definition))
  const tenant = record.definition.tenant as TenantId
  const clusterId = record.originCluster ?? parts.meta.state.cluster?.id ?? null
  const originCluster = hasDerivedSession(record.definition) ? clusterId : null
  const redacted = definition !== complete
  const rules = record.formerRules?.map((each) => (scope.withSecrets ? each : redactRules(each, record.definition)))
  const formerRules = rules === undefined ? null : toStoredJson(rules)
  const areLimitsChosen = record.areLimitsChosen ?? null
  add({ type: 'connector', tenant, name, paused, definition, redacted, originCluster, formerRules, areLimitsChosen })
}

/** A connector with its secrets, as far as a restore needs it. */
type StoredConnector = Pick<Connector, 'id' | 'name' | 'definition' | 'originCluster'>

/**
 * Restores a connector's definition from a backup. Unless the connector is skipped, this also prepares its queues to
 * accept the backup's messages. Definitions are compared with their secrets, because a secret often selects the account
 * that receives the messages.
 */
async function restoreConnector({ parts, options, report }: RestoreStep, record: ConnectorRecord): Promise<void> {
  const { connectors } = parts
  const { tenant, name } = record
  const key = recordKey(tenant, name)
  const liftsLimits = !record.areLimitsChosen && parts.meta.state.isOpen('lifted-limits')
  const definition = liftsLimits ? withoutFormerLimits(definitionOf(record)) : definitionOf(record)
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
      const { id } = await connectors.create(tenant, name, definition, paused, origin, true)
      await prepareQueues({ id, name, definition })
    }
    return report.add(record, 'restored')
  }
  // Only one of the two may have lost the former default limits yet.
  const isSame = isDeepStrictEqual(withoutFormerLimits(stored.definition), withoutFormerLimits(definition))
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
  { connectors }: RestoreParts,
  record: ConnectorRecord,
  rules: readonly FormerRules[],
  report: RestoreReport,
): Promise<void> {
  const usable = rules.filter((each) => !JSON.stringify(each).includes(MASK))
  const isStored = usable.length === 0 || (await connectors.addFormerRules(record.tenant, record.name, usable))
  if (isStored && usable.length === rules.length) return
  const cause = isStored ? 'the backup lacks their secrets' : 'they exceed the limit'
  report.warn(
    `Some mappings that updates had removed from ${describe(record)} are not restored: ${cause}. Queued messages that match no mapping become dead letters`,
  )
}

function formerRulesOf(record: ConnectorRecord, definition: ConnectorDefinition): FormerRules[] {
  const rules = parseFormerRules(record.formerRules ?? '[]', definition)
  if (rules !== null) return rules
  throw new BrokerError('INVALID_ARGUMENT', `Cannot restore ${describe(record)}: its removed mappings are not valid`)
}

/** Returns the cluster id that gives a bridge the client id of the original, or undefined if nothing must change. */
function originToAdopt(
  { meta }: RestoreParts,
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
async function readStored(parts: RestoreParts, key: string): Promise<StoredConnector | null> {
  const setting = await metaSettingsOf(parts).read(CONNECTORS_SECTION, key)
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
  // A masked backup may lack the names of its headers too.
  const hideName = (_: string, value: unknown) =>
    typeof value === 'string' && value.endsWith(`: ${MASK}`) ? MASK : value
  const [ours, theirs] = [stored, given].map(
    (each): Record<string, unknown> =>
      isMasked ? JSON.parse(JSON.stringify(redactDefinition(each), hideName)) : { ...each },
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
  { connectors }: RestoreParts,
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
export function admission({ backup }: Pick<RestoreOptions, 'backup'>): RestorePart {
  return { backup, replace: false, isFirst: true, isLast: false, session: null, subscriptions: [], entries: [] }
}

async function admitBacklog({ inbox }: RestoreParts, connector: StoredConnector, options: RestoreOptions) {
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
