import { check, type History, type Overtaken } from '../../durability/checker.ts'
import type { Failed } from '../consumers/checker.ts'

/** The broker stores due times in whole milliseconds. */
const ROUNDING_MS = 1
const DELAYED_TOPIC = /^\$delayed\/(\d+)\/(.+)$/

/**
 * Checks a history whose publishes all go to `$delayed/SECONDS/TOPIC`, and returns a description of each violation.
 * Apart from its time, a delayed message has the guarantees of a publish to TOPIC.
 */
export function checkDelayed(history: History, failed: Failed): { violations: string[]; reordered: number } {
  const dueMs = new Map<string, number>()
  const publishes = history.publishes.map((publish) => {
    const [, seconds, topic] = DELAYED_TOPIC.exec(publish.topic)!
    dueMs.set(publish.id, publish.sentMs + Number(seconds) * 1_000)
    return { ...publish, topic: topic! }
  })
  // Both have the same delay, but publishes that were in flight together can be stored in either order.
  // In a failure, a message can be retried after others of its batch.
  const mayOvertake = ({ late, later, delivery }: Overtaken) =>
    late.outcome !== 'ok' || late.answeredMs! >= later.sentMs || failed(late.sentMs, delivery.atMs)
  const found = check({ ...history, publishes })
  const violations = found
    .filter(({ overtaken }) => overtaken === undefined || !mayOvertake(overtaken))
    .map(({ kind, session, detail }) => `${kind} at ${session}: ${detail}`)
  const reordered = found.length - violations.length
  for (const { id, session, atMs } of history.deliveries) {
    const earlyMs = (dueMs.get(id) ?? 0) - atMs
    if (earlyMs > ROUNDING_MS) violations.push(`early at ${session}: ${id}, by ${earlyMs.toFixed(0)} ms`)
  }
  return { violations, reordered }
}
