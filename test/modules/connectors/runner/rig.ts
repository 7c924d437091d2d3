import { setImmediate } from 'node:timers/promises'
import { civilOfTimestamp } from '../../../../src/base/time/civil-time.ts'
import { systemClock } from '../../../../src/base/time/clock.ts'
import type {
  Connector,
  ConnectorDeadLetter,
  ConnectorDriver,
  ConnectorQueues,
  InboundMessage,
  OpenContext,
  OutboundMessage,
  PartitionQueue,
  SendLimits,
  SendResult,
} from '../../../../src/connectors/contract.ts'
import { parseDefinition } from '../../../../src/connectors/definition.ts'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { type Message, NO_BYTES, NO_EXPIRY } from '../../../../src/domain/message.ts'

/** Lets all pending promise callbacks run. */
export const settle = (): Promise<void> => setImmediate()

export function connectorOf(options: object = {}): Connector {
  const definition = parseDefinition({ type: 'http', url: 'http://127.0.0.1/', out: [{ filter: '#' }], ...options })
  return { tenant: 'acme' as TenantId, name: 'hook', id: 'id', version: 1, source: 'api', paused: false, definition }
}

export function messageOf(topic: string, payload: string | Buffer, rest: Partial<Message> = {}): Message {
  const fixed = { qos: 1, retain: false, properties: NO_BYTES, expirySeconds: NO_EXPIRY, timestamp: 1024 } as const
  return { ...fixed, topic, payload: Buffer.from(payload), publisher: 'device', ...rest }
}

/** One partition's queue in memory. Ids count from 1. */
export class FakeQueues implements Pick<ConnectorQueues, 'open' | 'publish' | 'addDeadLetter'> {
  readonly messages: OutboundMessage[] = []
  readonly published: InboundMessage[] = []
  readonly deadLetters: (ConnectorDeadLetter & { message: Message })[] = []
  /** Whether the feature gate `dead-letter-queues` is open. */
  storesDeadLetters = true
  storeError: Error | null = null
  acknowledged = 0
  expired = 0
  readonly dropped: string[] = []
  isOpen = false
  openError: Error | null = null
  publishError: Error | null = null
  /** Fences the current owner. */
  lose = (): void => {}
  #wake = (): void => {}

  add(...messages: Message[]): void {
    for (const message of messages) {
      const timeMs = civilOfTimestamp(systemClock, message.timestamp)
      this.messages.push({ id: `${this.messages.length + 1}`, kind: 'message', timeMs, message })
    }
    this.#wake()
  }

  async open(_connector: Connector, _partition: number, lost: (error: Error) => void): Promise<PartitionQueue> {
    if (this.openError !== null) throw this.openError
    let next = this.acknowledged
    let isClosed = false
    const close = async (): Promise<void> => {
      isClosed = true
      this.isOpen = false
      this.#wake()
    }
    this.isOpen = true
    this.lose = () => {
      void close()
      lost(new Error('taken over'))
    }
    return {
      read: async (messagesMax) => {
        while (!isClosed && next === this.messages.length) await new Promise<void>((wake) => (this.#wake = wake))
        if (isClosed) throw new Error('closed')
        const batch = this.messages.slice(next, next + messagesMax)
        next += batch.length
        return batch
      },
      peek: async (afterId) => {
        const first = Math.max(this.acknowledged, Number(afterId))
        return this.messages.slice(first, first + 256).map((outbound) => ({ ...outbound }))
      },
      acknowledge: (count) => {
        if (isClosed || this.acknowledged + count > next) throw new Error('Invalid acknowledgement')
        this.acknowledged += count
      },
      reportExpired: () => void this.expired++,
      reportDropped: (_message, reason) => void this.dropped.push(reason),
      close,
    }
  }

  async addDeadLetter(_connector: Connector, message: Message, letter: ConnectorDeadLetter): Promise<boolean> {
    if (this.storeError !== null) throw this.storeError
    if (this.storesDeadLetters) this.deadLetters.push({ ...letter, message })
    return this.storesDeadLetters
  }

  async publish(_connector: Connector, message: InboundMessage): Promise<void> {
    if (this.publishError !== null) throw this.publishError
    this.published.push(message)
  }
}

export interface PendingSend {
  messages: readonly OutboundMessage[]
  resolve(results: readonly SendResult[]): void
  reject(error: Error): void
}

/** A driver whose batches the test answers. It records its calls in `trace`. */
export class FakeDriver implements ConnectorDriver {
  limits: SendLimits = { messagesMax: 2, bytesMax: 1_000, batchesMax: 2 }
  opening: 'accept' | 'refuse' | 'hang' = 'accept'
  mayBeCausedByMessage = false
  readonly trace: string[] = []
  pending: PendingSend[] = []
  context!: OpenContext

  async open(context: OpenContext): ReturnType<ConnectorDriver['open']> {
    this.context = context
    this.trace.push('open')
    if (this.opening === 'refuse') throw new Error('refused')
    if (this.opening === 'hang') await new Promise(() => {})
    return {
      limits: this.limits,
      send: (messages) => {
        this.trace.push(`send ${messages.map(({ id }) => id)}`)
        return new Promise((resolve, reject) => this.pending.push({ messages, resolve, reject }))
      },
      mayBeCausedByMessage: () => this.mayBeCausedByMessage,
      close: () => {
        this.trace.push('close')
        for (const { reject } of this.pending.splice(0)) reject(new Error('closed'))
      },
    }
  }

  async test(): Promise<void> {}
}
