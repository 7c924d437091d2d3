import type { TenantId } from '../../domain/ids.ts'
import type { FileRules } from '../../kv/catalog/configured.ts'
import type { Fields } from '../../kv/files/decide.ts'
import { digestField } from '../../kv/files/records.ts'
import type { ConnectorDefinition } from '../contract.ts'
import { isBridge } from '../mqtt/definition.ts'
import { localFilter, NO_BACKLOG_LIMITS } from '../options.ts'
import type { ConnectorCatalog } from './catalog.ts'
import { type ConnectorRecord, gatesOfRecord, limitFieldsOf } from './records.ts'

export type ConfiguredConnector = Pick<ConnectorRecord, 'tenant' | 'name' | 'definition'>

const LIMITS = ['messagesMax', 'bytesMax', 'whenFull'] as const

export function configuredConnectors(section: Readonly<Record<string, ConnectorDefinition>>): ConfiguredConnector[] {
  return Object.entries(section).map(([name, definition]) => ({
    tenant: definition.tenant as TenantId,
    name,
    definition,
  }))
}

export function connectorFileRules(catalog: ConnectorCatalog): FileRules<ConnectorRecord, ConfiguredConnector> {
  const prevails = (own: ConfiguredConnector, value: Fields): boolean => fieldsOf(own).definition === value.definition
  return {
    fieldsOf,
    recordOf(own, stored, value) {
      if (stored === null) return catalog.created(own.name, own.definition)
      const { definition } = prevails(own, value) ? own : stored
      const limits = Object.fromEntries(LIMITS.map((limit) => [limit, value[`backlog.${limit}`]]))
      return catalog.redefined(stored, { ...definition, backlog: { ...definition.backlog, ...limits } })
    },
    checkCompatible: ({ definition }, stored) => void catalog.redefined(stored, definition),
    missedFilters(own, stored, value) {
      const queued = stored?.state === 'applied' ? stored.definition.out.map(localFilter) : []
      return prevails(own, value) ? own.definition.out.map(localFilter).filter((each) => !queued.includes(each)) : []
    },
    gatesOf: gatesOfRecord,
    limits: LIMITS.map((limit) => `backlog.${limit}`),
    noLimits: { 'backlog.messagesMax': NO_BACKLOG_LIMITS.messagesMax, 'backlog.bytesMax': NO_BACKLOG_LIMITS.bytesMax },
    lowered: 'Stored backlog limit corrected to the lower value of the configuration',
    withdrawn:
      'Connector was removed from the configuration but keeps running: delete it and its backlog with `flockmq connectors delete`',
  }
}

/** All options but the limits are one field, so that one file's password is never sent to another file's URL. */
export function fieldsOf({ definition }: ConfiguredConnector): Fields {
  // These options at their defaults leave the digest as earlier releases compute it.
  const newer = {
    deadLetterPause: definition.deadLetterPause && undefined,
    cleanSession: (isBridge(definition) && definition.cleanSession) || undefined,
  }
  return { definition: digestField({ ...definition, backlog: {}, ...newer }), ...limitFieldsOf({ definition }) }
}
