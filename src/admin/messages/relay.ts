import { BrokerError, type ErrorCode } from '../../base/errors.ts'
import type { TenantId } from '../../base/ids.ts'
import type { Member } from '../../cluster/member-list.ts'
import type { Control, Question } from '../../rpc/admin-rpc.ts'
import type { GivenMessage } from './dto.ts'
import type { Outcome, Published, Publisher } from './publisher.ts'

const ASK = 'publish'
/** Longer than a message waits for a majority. */
const ASK_MS_MAX = 15_000

export interface RelayParts {
  control: Control
  members(): readonly Member[]
}

/** Answers nodes that publish through this one. */
export function publishForOthers(control: Control, publisher: Publisher): void {
  control.handle(ASK, async ({ tenant, messages }: Question) => {
    return { outcomes: await publisher.publishAll(tenant as TenantId, messages as GivenMessage[]) }
  })
}

/** Publishes for a node that follows no subscriptions: one that has clients does it. */
export class Relay implements Pick<Publisher, 'publish' | 'publishAll'> {
  readonly #parts: RelayParts
  #next = 0

  constructor(parts: RelayParts) {
    this.#parts = parts
  }

  async publish(tenant: TenantId, given: GivenMessage, payload: Uint8Array | null = null): Promise<Published> {
    const payloadBase64 = payload === null ? given.payloadBase64 : Buffer.from(payload).toString('base64')
    const message = payloadBase64 === undefined ? given : { ...given, payloadBase64 }
    const [outcome] = await this.publishAll(tenant, [message])
    const { error, code, ...published } = outcome!
    if (error === undefined) return published
    throw new BrokerError(code as ErrorCode, error)
  }

  async publishAll(tenant: TenantId, messages: readonly GivenMessage[]): Promise<Outcome[]> {
    const nodes = withClients(this.#parts.members())
    if (nodes.length === 0) {
      throw new BrokerError('UNAVAILABLE', 'Cannot publish: this node has no clients, and sees no other node that has')
    }
    const { id } = nodes[this.#next++ % nodes.length]!
    const answer = await this.#parts.control.ask(id, { ask: ASK, tenant, messages }, ASK_MS_MAX)
    return (answer as { outcomes: Outcome[] }).outcomes
  }
}

/** Nodes that live and get messages for subscribers. */
export function withClients(members: readonly Member[]): readonly Member[] {
  return members.filter(({ state, roles }) => state === 'alive' && roles.includes('mqtt'))
}
