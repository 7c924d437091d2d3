import { isDeepStrictEqual } from 'node:util'
import { errorMessage } from '../../base/errors.ts'
import type { Gate } from '../../base/feature-gates.ts'
import type { NodeId } from '../../base/ids.ts'
import type { Logger } from '../../base/logging.ts'
import { type Limit, type PeerConfigurations, StoreOutcomes } from '../../base/store-outcomes.ts'
import type { ConnectorDefinition } from '../contract.ts'
import { kindOf } from '../kinds.ts'
import { localFilter } from '../options.ts'
import type { ConnectorCatalog } from './catalog.ts'
import {
  BRIDGE_STATE_GATE,
  CONNECTORS_GATE,
  type ConnectorRecord,
  keyOf,
  logFields,
  needsBridgeStateGate,
} from './records.ts'

const LIMITS = ['messagesMax', 'bytesMax'] as const

interface Declaration {
  name: string
  definition: ConnectorDefinition
}

/**
 * Copies the connectors in this node's configuration file to the cluster's storage. It never deletes a connector. Each
 * is written once per node start, and once per reload that changes it, so nodes with different files do not keep
 * overwriting each other. The node that wrote last wins, except with a backlog that keeps less.
 */
export class ConfiguredConnectors {
  readonly #catalog: ConnectorCatalog
  readonly #self: NodeId
  readonly #log: Logger
  readonly #peers: PeerConfigurations | undefined
  #declarations = new Map<string, Declaration>()
  readonly #outcomes = new StoreOutcomes<Declaration>(() => this.#catalog.records)

  constructor(
    definitions: Readonly<Record<string, ConnectorDefinition>>,
    catalog: ConnectorCatalog,
    self: NodeId,
    log: Logger,
    peers: PeerConfigurations | undefined,
  ) {
    this.#peers = peers
    this.#catalog = catalog
    this.#self = self
    this.#log = log
    this.replace(definitions)
  }

  /**
   * Replaces the connector definitions from the configuration file. Only new and changed definitions are then written
   * to the cluster, and those that it has refused.
   */
  replace(definitions: Readonly<Record<string, ConnectorDefinition>>): void {
    const before = this.#declarations
    this.#declarations = new Map()
    for (const [name, definition] of Object.entries(definitions)) {
      const key = keyOf({ name, definition })
      const known = before.get(key)
      const isSame = isDeepStrictEqual(known?.definition, definition) && this.#outcomes.refusalOf(known!) === undefined
      this.#declarations.set(key, isSame ? known! : { name, definition })
    }
  }

  /**
   * Returns an error message for each new or changed connector definition that is incompatible with the stored
   * connector of the same name.
   */
  conflicts(definitions: Readonly<Record<string, ConnectorDefinition>>): string[] {
    return Object.entries(definitions).flatMap(([name, definition]) => {
      const key = keyOf({ name, definition })
      if (isDeepStrictEqual(this.#declarations.get(key)?.definition, definition)) return []
      const conflict = this.#conflictOf(key, definition)
      return conflict === undefined ? [] : [`connectors.${name}: ${conflict}`]
    })
  }

  /**
   * Returns the keys of the connectors whose record in the cluster must still be updated from this node's configuration
   * file.
   */
  pending(): string[] {
    const { records } = this.#catalog
    const unstored = [...this.#declarations].filter(([key, declaration]) => this.#outcomes.isDue(key, declaration))
    const removed = [...records].filter(
      ([key, record]) => !this.#declarations.has(key) && record.declaredBy.includes(this.#self),
    )
    return [...unstored, ...removed].map(([key]) => key)
  }

  /** Returns the file's connectors that are not stored yet, with the filters for which they queue nothing so far. */
  notInEffect() {
    return [...this.#declarations].flatMap(([key, declaration]) => {
      const { name, definition } = declaration
      if (this.#outcomes.isStored(key, declaration)) return []
      const stored = this.#catalog.records.get(key)
      const queued = stored?.applied ? stored.definition.out.map(localFilter) : []
      const { gate } = kindOf(definition.type)
      const gates: Gate[] = gate === undefined ? [CONNECTORS_GATE] : [CONNECTORS_GATE, gate]
      if (needsBridgeStateGate(declaration)) gates.push(BRIDGE_STATE_GATE)
      return {
        subject: `connector "${name}"`,
        tenant: definition.tenant,
        filters: definition.out.map(localFilter).filter((filter) => !queued.includes(filter)),
        gates,
        problem: this.#outcomes.refusalOf(declaration) ?? this.#conflictOf(key, definition),
      }
    })
  }

  /**
   * Makes the cluster's stored copy of one connector match this node's configuration file. Throws if the caller should
   * retry.
   * @param key one of the keys that {@link pending} returns
   */
  async store(key: string): Promise<void> {
    const declaration = this.#declarations.get(key)
    if (declaration === undefined) return this.#withdraw(key)
    const reason = await this.#outcomes.attempt(key, declaration, () => this.#declare(key, declaration))
    if (reason === null) return
    const fields = { ...logFields(declaration), reason }
    this.#log.error(fields, 'Cannot apply a connector definition from the configuration file')
  }

  /** Returns why a definition cannot replace the stored connector. That is known even without a quorum. */
  #conflictOf(key: string, definition: ConnectorDefinition): string | undefined {
    const stored = this.#catalog.records.get(key)
    try {
      if (stored !== undefined) this.#catalog.redefined(stored, definition)
    } catch (error) {
      return errorMessage(error)
    }
    return undefined
  }

  /** Returns the definition to store. It weakens no backlog limit or policy that the file of another node still needs. */
  #agreed(declaration: Declaration, stored: ConnectorRecord): ConnectorDefinition {
    const { name, definition } = declaration
    const backlog = { ...definition.backlog }
    const agreed = <Value extends Limit>(option: keyof typeof backlog, configured: Value): Value => {
      const setting = `connectors.${name}.backlog.${option}`
      const isAgreed = (): boolean =>
        this.#catalog.declarers(stored).every((node) => this.#peers?.allows(node, setting, configured) ?? true)
      return this.#outcomes.limitOf(declaration, configured, stored.definition.backlog[option] as Value, isAgreed)
    }
    for (const option of LIMITS) backlog[option] = agreed(option, backlog[option])
    backlog.whenFull = agreed('whenFull', backlog.whenFull)
    return { ...definition, backlog }
  }

  async #declare(key: string, declaration: Declaration): Promise<void> {
    const { name, definition } = declaration
    const catalog = this.#catalog
    let replaced = false
    const edit = (stored: ConnectorRecord | null): ConnectorRecord => {
      const next =
        stored === null
          ? catalog.created(name, definition)
          : catalog.redefined(stored, this.#agreed(declaration, stored))
      replaced = stored !== null && next !== stored
      return next.declaredBy.includes(this.#self)
        ? next
        : { ...next, declaredBy: [...catalog.declarers(next), this.#self] }
    }
    const before = catalog.records.get(key)?.definition
    const isKnown = isDeepStrictEqual(before, definition)
    const record = isKnown ? await catalog.change(key, edit) : (await catalog.redefine(key, edit)).record
    if (replaced) {
      this.#log.info(
        { ...logFields(record), version: record.version },
        "Connector updated from this node's configuration",
      )
    }
    for (const option of LIMITS) {
      const [stored, configured] = [before?.backlog[option] ?? 0, record.definition.backlog[option]]
      if (!replaced || configured >= stored) continue
      const fields = Object.assign(logFields(record), { option, stored, configured })
      this.#log.warn(fields, 'Stored backlog limit corrected to the lower value of the configuration')
    }
    if (!record.applied) await catalog.apply(record)
  }

  async #withdraw(key: string): Promise<void> {
    const others = (record: ConnectorRecord) => record.declaredBy.filter((node) => node !== this.#self)
    const record = await this.#catalog.change(key, (stored) =>
      stored?.declaredBy.includes(this.#self) ? { ...stored, declaredBy: others(stored) } : stored,
    )
    if (record === null || this.#catalog.declarers(record).length > 0) return
    this.#log.warn(
      logFields(record),
      'Connector was removed from the configuration but keeps running: delete it and its backlog with `flockmq connectors delete`',
    )
  }
}
