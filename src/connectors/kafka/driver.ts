/** The driver of the Kafka connector. Other code reaches the Kafka library only through this module. */

import { BrokerError } from '../../base/errors.ts'
import { loadTls } from '../../base/net/client-tls.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import { hasPlaceholders } from '../../rules/text-template.ts'
import type { ConnectorDriver, DriverContext, OpenContext, RemoteConnection, SendLimits } from '../contract.ts'
import { KafkaClient, type TopicMetadata } from './client.ts'
import { KafkaConsumer } from './consumer.ts'
import type { KafkaDefinition } from './definition.ts'
import { inboundMapping, inboundProblem, outboundMapping, unreadableMessage } from './mapping.ts'
import { sendMessages } from './outbound.ts'
import { KafkaProducer } from './producer.ts'
import { mayAppear } from './topics.ts'

/**
 * Only one batch at a time is sent to Kafka, to keep the messages in order. Batches are large so that throughput is
 * still high.
 */
const LIMITS: SendLimits = { messagesMax: 2048, bytesMax: 1 << 20, batchesMax: 1 }
const CREATION_POLL_MS = 100

export const kafkaDriver: ConnectorDriver<KafkaDefinition> = {
  async open(context: OpenContext<KafkaDefinition>): Promise<RemoteConnection> {
    const { definition } = context.connector
    const mappings = [definition, ...(context.connector.formerDefinitions ?? [])].map((each) => outboundMapping(each))
    const recordsOf: (typeof mappings)[number] = (message) => {
      for (const mapping of mappings) {
        const records = mapping(message)
        if (records.length > 0) return records
      }
      return []
    }
    const client = await connect(context)
    const stopReading = await closeOnFailure(client, context.signal, () => startReading(client, context))
    const producer = new KafkaProducer(client, context)
    return {
      limits: LIMITS,
      send: (messages) => sendMessages(producer, recordsOf, messages),
      close() {
        stopReading()
        client.close()
      },
    }
  },

  async test(context: DriverContext<KafkaDefinition>): Promise<void> {
    const { out, in: inbound, events, createTopics } = context.connector.definition
    const named = [...out, ...inbound, events].flatMap(({ topic }) => (topic && !hasPlaceholders(topic) ? [topic] : []))
    const client = await connect(context)
    await closeOnFailure(client, context.signal, async () => {
      const topics = await client.topics([...new Set(named)], false)
      requireUsable(topics.filter((topic) => !(createTopics && mayAppear(topic))))
    })
    client.close()
  },
}

async function connect({
  connector,
  clock,
  signal,
  httpEnvironment,
}: DriverContext<KafkaDefinition>): Promise<KafkaClient> {
  const { definition } = connector
  const tls = definition.tls.enabled ? await loadTls(definition.tls, httpEnvironment) : undefined
  return KafkaClient.connect({ definition, clientId: `flockmq-${connector.name}`, tls, clock }, signal)
}

/** Runs the async function `step`. Closes the Kafka client if `step` throws or `signal` is aborted. */
async function closeOnFailure<Result>(client: KafkaClient, signal: AbortSignal, step: () => Promise<Result>) {
  const close = (): void => client.close()
  signal.addEventListener('abort', close)
  try {
    signal.throwIfAborted()
    return await step()
  } catch (error) {
    close()
    throw error
  } finally {
    signal.removeEventListener('abort', close)
  }
}

/**
 * Consumes the topics of the `in` rules, and returns a function that ends that. A missing or forbidden topic stops no other
 * rule: it is reported, and checked again. This throws only if the connector has nothing else to do.
 */
async function startReading(client: KafkaClient, context: OpenContext<KafkaDefinition>): Promise<() => void> {
  const { clock } = context
  const { definition } = context.connector
  const names = [...new Set(definition.in.map(({ topic }) => topic))]
  if (names.length === 0) return () => {}

  const deadlineMs = clock.monotonic() + (definition.createTopics ? definition.timeoutMs / 3 : 0)
  let topics = await client.topics(names, definition.createTopics)
  while (topics.some(mayAppear) && clock.monotonic() < deadlineMs) {
    await client.delay(CREATION_POLL_MS)
    topics = await client.topics(names, false)
  }
  const isOnlyInbound = definition.out.length + definition.events.types.length === 0
  if (isOnlyInbound && topics.every(({ error }) => error !== null)) requireUsable(topics)

  let consumer: KafkaConsumer | null = null
  let consumed = 0
  const follow = (latest: readonly TopicMetadata[]): number | null => {
    if (checks.isStopped) return null
    const usable = latest.filter(({ error }) => error === null)
    if (usable.length > consumed) {
      consumer?.close()
      consumer = startConsumer(client, context, usable)
      consumed = usable.length
    }
    context.refused(problemsOf(latest) || null)
    return usable.length === latest.length ? null : definition.retry.delayMsMax
  }
  const checks = new BackgroundTask(
    clock,
    async () => follow(await client.topics(names, definition.createTopics)),
    (error) => void context.lost(error as Error),
  )
  const delayMs = follow(topics)
  if (delayMs !== null) checks.wake(delayMs)
  return () => {
    checks.stop()
    consumer?.close()
  }
}

function startConsumer(
  client: KafkaClient,
  context: OpenContext<KafkaDefinition>,
  topics: readonly TopicMetadata[],
): KafkaConsumer {
  const { connector, clock, logger } = context
  const { definition } = connector
  const messagesOf = inboundMapping(connector)
  return new KafkaConsumer(client, {
    groupId: definition.groupId ?? `flockmq.${connector.tenant}.${connector.name}`,
    topics,
    startFrom: definition.startFrom,
    clock,
    logger,
    deliver(entries) {
      const pending: Promise<void>[] = []
      for (const { record, unreadable } of entries) {
        if (record) {
          const messages = messagesOf(record)
          // Every consumed topic has a rule, so only loop prevention leaves a record without a message.
          if (messages.length === 0) context.discard({ topic: record.topic, qos: 1 }, 'loop')
          for (const message of messages) {
            const problem = inboundProblem(message)
            pending.push(problem === null ? context.receive(message) : context.reject(message, problem))
          }
        }
        if (unreadable) pending.push(context.reject(unreadableMessage(unreadable), unreadable.reason))
      }
      return Promise.all(pending)
    },
    lost: (error) => context.lost(error),
  })
}

function requireUsable(topics: readonly TopicMetadata[]): void {
  const problems = problemsOf(topics)
  if (problems !== '') throw new BrokerError('UNAVAILABLE', problems)
}

function problemsOf(topics: readonly TopicMetadata[]): string {
  return topics.flatMap(({ name, error }) => (error ? [`Cannot use Kafka topic ${name}: ${error}`] : [])).join('; ')
}
