import { errorMessage, isTemporary } from '../../base/errors.ts'
import type { NodeId } from '../../base/ids.ts'
import type { Logger } from '../../base/logging.ts'
import type { ConnectorDefinition } from '../contract.ts'
import type { ConnectorCatalog } from './catalog.ts'
import { type ConnectorRecord, keyOf, logFields } from './records.ts'

interface Declaration {
  name: string
  definition: ConnectorDefinition
}

/**
 * Stores the connectors of this node's configuration in the cluster. Each is written once per start, so nodes whose
 * files differ do not overwrite each other forever: the node that started last wins. Nothing is ever deleted.
 */
export class ConfiguredConnectors {
  readonly #catalog: ConnectorCatalog
  readonly #self: NodeId
  readonly #log: Logger
  readonly #declarations = new Map<string, Declaration>()
  readonly #outcomes = new Map<string, 'stored' | 'refused'>()

  constructor(
    definitions: Readonly<Record<string, ConnectorDefinition>>,
    catalog: ConnectorCatalog,
    self: NodeId,
    log: Logger,
  ) {
    this.#catalog = catalog
    this.#self = self
    this.#log = log
    for (const [name, definition] of Object.entries(definitions)) {
      this.#declarations.set(keyOf({ name, definition }), { name, definition })
    }
  }

  /** The keys of the connectors whose stored record does not reflect this node's configuration yet. */
  pending(): string[] {
    const { records } = this.#catalog
    // A stored connector disappears if this node's new cluster dissolves into an older one.
    const unstored = [...this.#declarations.keys()].filter((key) => {
      const outcome = this.#outcomes.get(key)
      return outcome === undefined || (outcome === 'stored' && !records.has(key))
    })
    const removed = [...records].filter(
      ([key, record]) => !this.#declarations.has(key) && record.declaredBy.includes(this.#self),
    )
    return [...unstored, ...removed.map(([key]) => key)]
  }

  /** Updates one of the {@link pending} records. Throws if it should be tried again. */
  async store(key: string): Promise<void> {
    const declaration = this.#declarations.get(key)
    if (declaration === undefined) return this.#withdraw(key)
    try {
      await this.#declare(key, declaration)
      this.#outcomes.set(key, 'stored')
    } catch (error) {
      if (isTemporary(error)) throw error
      this.#outcomes.set(key, 'refused')
      this.#log.error(
        { ...logFields(declaration), reason: errorMessage(error) },
        'Connector in the configuration was not applied',
      )
    }
  }

  async #declare(key: string, { name, definition }: Declaration): Promise<void> {
    const catalog = this.#catalog
    let replaced = false
    const record = await catalog.change(key, (stored) => {
      const next = stored === null ? catalog.created(name, definition) : catalog.redefined(stored, definition)
      replaced = stored !== null && next !== stored
      return next.declaredBy.includes(this.#self)
        ? next
        : { ...next, declaredBy: [...catalog.declarers(next), this.#self] }
    })
    if (replaced) {
      this.#log.info(
        { ...logFields(record), version: record.version },
        "Connector updated from this node's configuration",
      )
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
