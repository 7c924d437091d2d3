import type { Static } from '@sinclair/typebox'
import { BrokerError } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import { isMapping } from '../../base/options/mapping.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { NodeNames } from '../../cluster/node-names.ts'
import type { ConnectorControl, ConnectorView } from '../../connectors/contract.ts'
import { isConnectorName } from '../../connectors/definition.ts'
import { ruleFilterWarnings } from '../../connectors/filter-warnings.ts'
import { kindOf } from '../../connectors/kinds.ts'
import { deadLetterKey } from '../../connectors/queue/dead-letters.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { DeadLetterClient } from '../../inbox/index.ts'
import type { DeadLetterSource } from '../dead-letters/admin.ts'
import { withWarnings } from '../typing-warnings.ts'
import { readBacklogs, readEach } from './backlogs.ts'
import type { DELETED, TESTED, UPDATED } from './schemas.ts'
import type { ConnectorsClient } from './service.ts'
import { type ConnectorDetail, type ConnectorList, connectorInfo, totalBacklog } from './views.ts'

export interface ConnectorAdminParts {
  control: ConnectorControl
  deadLetters: Pick<DeadLetterClient, 'isEnabled' | 'count' | 'remove'>
  nodes: Pick<ConnectorsClient, 'all' | 'self'>
  names: Pick<NodeNames, 'of'>
  clock: Clock
  log: Logger
}

/** An admin request about one connector. `by` names the caller's API token. */
export interface ConnectorRequest {
  tenant: TenantId
  name: string
  by: string
}

export type ConnectorUpdated = Static<typeof UPDATED>

export type ConnectorDeleted = Static<typeof DELETED>

export type ConnectorTest = Static<typeof TESTED>

const OVERTAKEN = 'The retried messages arrive after later ones of their topics, and with new ids.'

/** The operator's view of the connectors: their definitions together with their live state on all nodes. */
export class ConnectorAdmin {
  readonly #parts: ConnectorAdminParts

  constructor(parts: ConnectorAdminParts) {
    this.#parts = parts
  }

  /** Lists the connectors of one tenant, or of all tenants if it is null. */
  async list(tenant: TenantId | null): Promise<ConnectorList> {
    const views = await this.#parts.control.list(tenant)
    return views.length === 0 ? { connectors: [], silent: [] } : await this.#withStatus(views, { tenant, name: null })
  }

  async show({ tenant, name }: ConnectorRequest): Promise<ConnectorDetail> {
    const detail = await this.#detail(await this.#parts.control.get(tenant, name))
    return withWarnings(detail, ruleFilterWarnings(detail.definition))
  }

  async create(request: ConnectorRequest, definition: unknown): Promise<ConnectorDetail> {
    const view = await this.#parts.control.create(request.tenant, request.name, definition)
    this.#log(request, 'Connector created', { type: view.type })
    return withWarnings(await this.#detail(view), warningsOf(definition, view))
  }

  async update(request: ConnectorRequest, definition: unknown, version?: number): Promise<ConnectorUpdated> {
    const view = await this.#parts.control.update(request.tenant, request.name, definition, version)
    this.#log(request, 'Connector updated', { version: view.version })
    return { ...(await this.#detail(view)), warnings: [...view.warnings, ...warningsOf(definition, view)] }
  }

  async setPaused(request: ConnectorRequest, paused: boolean): Promise<ConnectorDetail> {
    const view = await this.#parts.control.setPaused(request.tenant, request.name, paused)
    this.#log(request, paused ? 'Connector paused' : 'Connector resumed')
    return await this.#detail(view)
  }

  /** Deletes a connector. Without `force`, it fails with CONFLICT unless it is known to have no backlog and no dead letters. */
  async delete(request: ConnectorRequest, force: boolean): Promise<ConnectorDeleted> {
    const { control, deadLetters, clock } = this.#parts
    const { tenant, name } = request
    const views = [await control.get(tenant, name)]
    const [[backlogs = null], [dead = null]] = await Promise.all([
      readBacklogs(control, views, clock),
      this.#countDeadLetters(views),
    ])
    const discarded = backlogs === null || dead === null ? null : totalBacklog(backlogs).messages + dead
    if (discarded !== 0 && !force) {
      const backlog =
        discarded === null
          ? 'cannot be read'
          : `is not empty (messages: ${discarded}${dead ? `, of which dead letters: ${dead}` : ''})`
      const message = `The backlog of connector "${name}" ${backlog}: retry later, or discard it with force=true (--yes)`
      throw new BrokerError('CONFLICT', message)
    }
    await control.delete(tenant, name)
    // A dead letter that was stored after the count is kept, unless the caller accepts a loss.
    if (force) await deadLetters.remove(deadLetterKey(request))
    this.#log(request, 'Connector deleted', { discarded })
    return { tenant, name, discarded }
  }

  /** Dead letters can outlive their connector, as after a restore that skips it. They can then be listed and deleted. */
  async deadLettersOf(tenant: TenantId, name: string): Promise<DeadLetterSource> {
    const { control, deadLetters } = this.#parts
    const key = deadLetterKey({ tenant, name })
    await control.get(tenant, name).catch(async (error: unknown) => {
      if (!isConnectorName(name) || (await deadLetters.count(key)) === 0) throw error
    })
    const redeliver: DeadLetterSource['redeliver'] = (letter) => control.retryDeadLetter(tenant, name, letter)
    return { key, label: `connector "${name}"`, redeliver, retryWarning: OVERTAKEN }
  }

  /**
   * Tests a connector with `definition`, or with its stored definition if none is given. A failure of the remote system
   * is reported in the result. Throws if the definition is invalid or the connector is unknown.
   */
  async test(request: ConnectorRequest, definition: unknown): Promise<ConnectorTest> {
    const { control, nodes, names } = this.#parts
    let error: string | null = null
    try {
      await control.test(request.tenant, request.name, definition)
    } catch (failure) {
      if (failure instanceof BrokerError && ['INVALID_ARGUMENT', 'NOT_FOUND'].includes(failure.code)) throw failure
      error = (failure as Error).message
    }
    this.#log(request, 'Connector tested', { ok: error === null })
    return { ok: error === null, node: names.of(nodes.self), error }
  }

  async #detail(view: ConnectorView): Promise<ConnectorDetail> {
    const { connectors, silent } = await this.#withStatus([view], { tenant: view.tenant, name: view.name })
    return { ...connectors[0]!, silent }
  }

  async #withStatus(
    views: readonly ConnectorView[],
    selection: { tenant: TenantId | null; name: string | null },
  ): Promise<ConnectorList> {
    const { control, nodes, names, clock } = this.#parts
    const [{ answers, silent }, backlogs, deadLetters] = await Promise.all([
      nodes.all((node) => node.listLocalPartitions(selection)),
      readBacklogs(control, views, clock),
      this.#countDeadLetters(views),
    ])
    const running = new Map(answers.map(({ node, answer }) => [node.id, answer.partitions]))
    const reports = { running, nameOf: (node: string) => names.of(node) }
    const connectors = views.map((view, index) => ({
      ...connectorInfo(view, backlogs[index] ?? null, reports),
      storedDeadLetters: deadLetters[index] ?? null,
    }))
    return { connectors, silent }
  }

  #countDeadLetters(views: readonly ConnectorView[]): Promise<(number | null)[]> {
    const { deadLetters, clock } = this.#parts
    return readEach(
      views,
      (view) => (deadLetters.isEnabled ? deadLetters.count(deadLetterKey(view)) : Promise.resolve(0)),
      clock,
    )
  }

  #log({ tenant, name, by }: ConnectorRequest, event: string, fields: object = {}): void {
    this.#parts.log.info({ tenant, connector: name, by, ...fields }, event)
  }
}

/** Returns the warnings about a definition that was just stored. The view has its defaults, but masks its URL. */
function warningsOf(given: unknown, view: ConnectorView): string[] {
  const ofUrl = (isMapping(given) && kindOf(view.type).urlWarnings?.(String(given.url), view.definition.tls)) || []
  return [...ruleFilterWarnings(given), ...ofUrl.map((warning) => `url: ${warning}`)]
}
