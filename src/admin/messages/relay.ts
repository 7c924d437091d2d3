import { BrokerError, type ErrorCode } from '../../base/errors.ts'
import type { TenantId } from '../../base/ids.ts'
import type { Member } from '../../cluster/member-list.ts'
import type { AdminRequest, AdminRpc } from '../../rpc/admin-rpc.ts'
import type { MessageInput } from './dto.ts'
import type { ApiPublisher, BatchPublishResult, PublishResult } from './publisher.ts'

const PUBLISH_REQUEST = 'publish'
/** Timeout of a forwarded publish. It is longer than the time that a publish waits for a quorum. */
const TIMEOUT_MS = 15_000

export interface RelayParts {
  control: AdminRpc
  members(): readonly Member[]
}

/** Registers the handler for publishes that other nodes forward to this one. */
export function handleRelayedPublishes(control: AdminRpc, publisher: ApiPublisher): void {
  control.handle(PUBLISH_REQUEST, async ({ tenant, messages }: AdminRequest) => {
    return { outcomes: await publisher.publishAll(tenant as TenantId, messages as MessageInput[]) }
  })
}

/**
 * Forwards publishes to a node with the `mqtt` role. Nodes without that role use it, because they have no route table.
 */
export class PublishRelay implements Pick<ApiPublisher, 'publish' | 'publishAll'> {
  readonly #parts: RelayParts
  #next = 0

  constructor(parts: RelayParts) {
    this.#parts = parts
  }

  async publish(tenant: TenantId, given: MessageInput, payload: Uint8Array | null = null): Promise<PublishResult> {
    const payloadBase64 = payload === null ? given.payloadBase64 : Buffer.from(payload).toString('base64')
    const message = payloadBase64 === undefined ? given : { ...given, payloadBase64 }
    const [outcome] = await this.publishAll(tenant, [message])
    const { error, code, ...published } = outcome!
    if (error === undefined) return published
    throw new BrokerError(code as ErrorCode, error)
  }

  async publishAll(tenant: TenantId, messages: readonly MessageInput[]): Promise<BatchPublishResult[]> {
    const nodes = liveMqttNodes(this.#parts.members())
    if (nodes.length === 0) {
      throw new BrokerError('UNAVAILABLE', 'Cannot publish: no live node has the role "mqtt" in node.roles; start one')
    }
    const { id } = nodes[this.#next++ % nodes.length]!
    const response = await this.#parts.control.request(id, { ask: PUBLISH_REQUEST, tenant, messages }, TIMEOUT_MS)
    return (response as { outcomes: BatchPublishResult[] }).outcomes
  }
}

/** Returns the live nodes that have the `mqtt` role. */
export function liveMqttNodes(members: readonly Member[]): readonly Member[] {
  return members.filter(({ state, roles }) => state === 'alive' && roles.includes('mqtt'))
}
