/** Turns the outcomes of Kafka records into the results of the messages that they were made from. */
import { errorMessage } from '../../base/errors.ts'
import { type OutboundMessage, resultOf, type SendResult } from '../contract.ts'
import type { OutboundRecord } from './mapping.ts'
import { type KafkaProducer, sizeOf } from './producer.ts'

/**
 * Once the records of a batch have this many bytes, its remaining messages are deferred. The connector's own limit
 * counts only payloads, which rules, headers and JSON can multiply.
 */
const RECORDS_BYTES_MAX = 4 << 20

/**
 * The records of the messages whose batch was not completed. They outlive the connection, so that a retry skips each
 * record that Kafka has acknowledged, even if its message has another record for a failing partition.
 */
const begun = new WeakMap<OutboundMessage, OutboundRecord[]>()

/** Writes the messages to Kafka. Defers those that are unfinished, and throws if a failure has left all unfinished. */
export async function sendMessages(
  producer: KafkaProducer,
  recordsOf: (message: OutboundMessage) => OutboundRecord[],
  messages: readonly OutboundMessage[],
): Promise<SendResult[]> {
  const results: SendResult[] = messages.map(() => 'deferred')
  const records = new Map<number, OutboundRecord[]>()
  for (let index = 0, bytes = 0; index < messages.length && bytes < RECORDS_BYTES_MAX; index++) {
    try {
      const ofMessage = begun.get(messages[index]!) ?? recordsOf(messages[index]!)
      records.set(index, ofMessage)
      for (const record of ofMessage) if (record.outcome === undefined) bytes += sizeOf(record)
    } catch (error) {
      results[index] = { rejected: errorMessage(error) }
    }
  }
  const failure = await producer.produce([...records.values()].flat())
  for (const [index, ofMessage] of records) {
    results[index] = resultOf(ofMessage)
    // After a failure, the caller may have timed out and ignore the results. So finished messages are kept too.
    if (failure !== null || results[index] === 'deferred') begun.set(messages[index]!, ofMessage)
  }
  if (failure !== null && results.every((result) => result === 'deferred')) throw failure
  return results
}
