import { isDeepStrictEqual } from 'node:util'
import { validateTenant } from '../../auth/identity.ts'
import { BrokerError } from '../../base/errors.ts'
import { isMapping } from '../../base/options/mapping.ts'
import { checkVersion } from '../../base/version-check.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { DeadLetter } from '../../inbox/index.ts'
import type {
  Backlog,
  Connector,
  ConnectorControl,
  ConnectorDefinition,
  ConnectorView,
  FormerRules,
  PartitionStatus,
} from '../contract.ts'
import { invalidDefinition, isConnectorName, NAME_RULE, parseDefinition, redactDefinition } from '../definition.ts'
import type { ConnectorCatalog } from './catalog.ts'
import { fieldsOf } from './file-rules.ts'
import { withinLimits } from './former-rules.ts'
import type { ConnectorManager } from './manager.ts'
import { type ConnectorRecord, recordKey } from './records.ts'

export interface ControlOptions {
  catalog: ConnectorCatalog
  manager: Pick<ConnectorManager, 'nodesOf' | 'isSuspended' | 'localStatus'>
  /** Checks that the connector's remote system is reachable and accepts the credentials. */
  test(connector: Connector): Promise<void>
  nodeName(node: string): string
}

/**
 * Validates operators' requests to manage connectors, and applies them to the stored connector definitions (the
 * catalog).
 */
export class ConnectorOperations implements ConnectorControl {
  readonly #options: ControlOptions
  readonly #catalog: ConnectorCatalog

  constructor(options: ControlOptions) {
    this.#options = options
    this.#catalog = options.catalog
  }

  known(): ConnectorView[] {
    return this.#catalog.copy.list(null).map((record) => this.#viewOf(record))
  }

  localStatus(): PartitionStatus[] {
    return this.#options.manager.localStatus()
  }

  async list(tenant: TenantId | null): Promise<ConnectorView[]> {
    return this.known().filter((view) => tenant === null || view.tenant === tenant)
  }

  async get(tenant: TenantId, name: string): Promise<ConnectorView> {
    return this.#viewOf(await this.#find(tenant, name))
  }

  async backlogs(tenant: TenantId, name: string): Promise<Backlog[]> {
    return this.#catalog.backlogs(await this.#find(tenant, name))
  }

  async retryDeadLetter(tenant: TenantId, name: string, letter: DeadLetter): Promise<void> {
    const record = this.#catalog.copy.records.get(recordKey(tenant, name)) ?? notFound(tenant, name)
    await this.#catalog.retryDeadLetter(record, letter)
  }

  async create(
    tenant: TenantId,
    name: string,
    input: unknown,
    paused = false,
    originCluster?: string,
    isRestore = false,
  ): Promise<ConnectorView> {
    const key = checkedKey(tenant, name)
    const definition = parseFor(tenant, input)
    const record = await this.#catalog.change(key, (stored) => {
      if (stored === null) {
        const created = { ...this.#catalog.created(name, definition), paused, originCluster }
        if (isRestore) this.#catalog.restored.add(created)
        return created
      }
      throw new BrokerError(
        'CONFLICT',
        `Connector "${name}" already exists in tenant "${tenant}": change it with \`flockmq connectors update\``,
      )
    })
    return this.#applied(record)
  }

  async update(
    tenant: TenantId,
    name: string,
    input: unknown,
    version?: number,
  ): Promise<ConnectorView & { warnings: string[] }> {
    const record = await this.#catalog.change(checkedKey(tenant, name), (stored) => {
      const current = stored ?? notFound(tenant, name)
      checkVersion(`connector "${name}"`, version, current.version)
      const update = () => this.#catalog.redefined(current, parseFor(tenant, input, current.definition))
      return this.#catalog.updated(current, fieldsOf, update, () => this.#editable(current))
    })
    return { ...(await this.#applied(record)), warnings: this.#catalog.warningsOf(record) }
  }

  async setPaused(tenant: TenantId, name: string, paused: boolean): Promise<ConnectorView> {
    const record = await this.#catalog.change(checkedKey(tenant, name), (stored) => {
      const current = stored ?? notFound(tenant, name)
      return current.paused === paused ? current : { ...current, paused, version: current.version + 1 }
    })
    return this.#viewOf(record)
  }

  async setOriginCluster(tenant: TenantId, name: string, originCluster: string): Promise<void> {
    await this.#catalog.change(checkedKey(tenant, name), (stored) => {
      const current = stored ?? notFound(tenant, name)
      return { ...current, originCluster, version: current.version + 1 }
    })
  }

  async addFormerRules(tenant: TenantId, name: string, rules: readonly FormerRules[]): Promise<boolean> {
    const missingFrom = ({ formerRules = [] }: ConnectorRecord) =>
      rules.filter((each) => !formerRules.some((known) => isDeepStrictEqual(known, each)))
    const record = await this.#catalog.change(checkedKey(tenant, name), (stored) => {
      const current = stored ?? notFound(tenant, name)
      const known = current.formerRules ?? []
      const formerRules = withinLimits([...known, ...missingFrom(current)], current.definition)
      return formerRules.length <= known.length ? current : { ...current, formerRules, version: current.version + 1 }
    })
    return missingFrom(record).length === 0
  }

  async setRemoteSession({ tenant, name, id }: Connector, clientId: string | null): Promise<void> {
    const key = recordKey(tenant, name)
    const remoteSession = clientId ?? undefined
    if (this.#catalog.copy.records.get(key)?.remoteSession === remoteSession) return
    await this.#catalog.change(key, (stored) => (stored?.id === id ? { ...stored, remoteSession } : stored))
  }

  async delete(tenant: TenantId, name: string): Promise<void> {
    let deleted!: ConnectorRecord
    await this.#catalog.change(checkedKey(tenant, name), (stored) => {
      deleted = this.#editable(stored ?? notFound(tenant, name))
      return null
    })
    await this.#catalog.purgeRequested(deleted)
  }

  async test(tenant: TenantId, name: string, input?: unknown): Promise<void> {
    if (input === undefined) return this.#options.test(this.#catalog.connectorOf(await this.#find(tenant, name)))
    const stored = this.#catalog.copy.records.get(checkedKey(tenant, name))
    const definition = parseFor(tenant, input, stored?.definition)
    return this.#options.test({
      tenant,
      name,
      id: stored?.id ?? 'test',
      version: 0,
      source: 'api',
      paused: false,
      definition,
    })
  }

  /**
   * Looks up a connector's record, first in this node's copy of the catalog, which needs no quorum. That copy may lack
   * a newly created connector, so a miss falls back to a read from the cluster.
   */
  async #find(tenant: TenantId, name: string): Promise<ConnectorRecord> {
    const key = checkedKey(tenant, name)
    return this.#catalog.copy.records.get(key) ?? (await this.#catalog.read(key)) ?? notFound(tenant, name)
  }

  #editable(record: ConnectorRecord): ConnectorRecord {
    const nodes = this.#catalog.copy.declarers(record).map((node) => this.#options.nodeName(node))
    if (nodes.length === 0) return record
    throw new BrokerError(
      'CONFLICT',
      `Connector "${record.name}" is defined in the configuration of ${nodes.sort().join(', ')}: change or remove it there and restart. Until then it can only be paused and resumed`,
    )
  }

  async #applied(record: ConnectorRecord): Promise<ConnectorView> {
    await this.#catalog.applyRequested(record)
    return this.#viewOf(record)
  }

  #viewOf(record: ConnectorRecord): ConnectorView {
    const { definition } = record
    const nodes = this.#options.manager.nodesOf(record)
    const { originCluster: _, remoteSession: __, ...connector } = this.#catalog.connectorOf(record)
    return {
      ...connector,
      type: definition.type,
      definition: redactDefinition(definition),
      nodes,
      ...(this.#options.manager.isSuspended(record) && { isSuspended: true }),
    }
  }
}

function checkedKey(tenant: TenantId, name: string): string {
  validateTenant(tenant)
  if (isConnectorName(name)) return recordKey(tenant, name)
  throw new BrokerError(
    'INVALID_ARGUMENT',
    `${JSON.stringify(name.slice(0, 100))} is not a valid connector name: it must be ${NAME_RULE}`,
  )
}

function parseFor(tenant: TenantId, input: unknown, previous?: ConnectorDefinition): ConnectorDefinition {
  const definition = parseDefinition(isMapping(input) ? { ...input, tenant: input.tenant ?? tenant } : input, previous)
  if (definition.tenant === tenant) return definition
  throw invalidDefinition([
    { key: 'tenant', problem: `is "${definition.tenant}", but the request is for tenant "${tenant}"` },
  ])
}

function notFound(tenant: TenantId, name: string): never {
  throw new BrokerError('NOT_FOUND', `There is no connector "${name}" in tenant "${tenant}"`)
}
