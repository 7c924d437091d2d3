/** Checks the guarantee of rules against what the clients saw. The simulator and the chaos run share it. */
import { check, type History, type Overtaken, type Publish } from '../../durability/checker.ts'
import { type Listed, StreamChecker } from '../streams/checker.ts'
import { expectedOf, identify } from './model.ts'

/** The id of an input starts with `rules-ORIGIN-`. */
export type Origin = 'publish' | 'will' | 'delayed' | 'http' | 'grpc' | 'api' | 'connector'

/** More than the number of messages that one input produces. */
const MESSAGES_MAX = 8
const NO_EXCUSES = { mayHaveExpired: () => false, mayHaveLostPosition: () => false }

export interface RuleRun {
  /** Its publishes are the inputs, and its deliveries have the ids of {@link identify}. */
  history: History
  /** The records of a stream that matches every message. */
  records: readonly Listed[]
  /** The publishers that see no refusal, because they use MQTT 3.1.1. */
  blind: ReadonlySet<string>
  /** Whether ../README.md allows a refused message to be late, after its publisher moved to another node. */
  mayOvertake(overtaken: Overtaken): boolean
}

/** Each violation starts with its kind, such as `lost`, `doubled`, `order`, `ghost` or `accepted`. */
export function checkRules({ history, records, blind, mayOvertake }: RuleRun) {
  const violations: string[] = []
  const counts: Record<string, number> = { rulesDeliveries: history.deliveries.length, rulesRecords: records.length }
  const count = (name: string, by = 1) => (counts[`rules${name}`] = (counts[`rules${name}`] ?? 0) + by)
  const publishes = history.publishes.flatMap((input) => {
    const { id, outcome, publisher, qos, sends } = input
    const origin = originOf(input)
    const messages = messagesOf(input)
    if (messages.length === 0) {
      count('Invalid')
      if (outcome === 'ok' && !isDeferred(origin) && !blind.has(publisher))
        violations.push(`accepted: ${id} was acknowledged although a rule refuses it`)
    } else if (outcome === 'ok') {
      count(`From${origin[0]!.toUpperCase()}${origin.slice(1)}`)
      if (qos === 2 && sends > 1) count('ResentQos2')
    }
    return messages
  })
  // The inputs start after the last SUBACK.
  const sessions = history.sessions.map((session) => ({ ...session, sinceMs: 0 }))
  for (const { kind, session, detail, overtaken } of check({ ...history, publishes, sessions })) {
    if (overtaken?.late.outcome === 'failed' && mayOvertake(overtaken)) count('LateAfterRefusal')
    else violations.push(`${kind}: ${detail} (${session})`)
  }
  const stream = new StreamChecker(publishes, NO_EXCUSES, 0)
  stream.checkRecords(records)
  count('Retried', stream.excused.retried)
  return { violations: [...violations, ...stream.violations.map((each) => `${each} (the stream)`)], counts }
}

/** Describes each message that an input must produce as a publish of its own, with the input's outcome. */
function messagesOf(input: Publish): Publish[] {
  const origin = originOf(input)
  // Inputs have an order only within one topic of one MQTT publisher. The items of one list always have one.
  const publisher = origin === 'publish' ? `${input.publisher} ${input.topic}` : input.id
  // No client sees when a will or a delayed message is published.
  const times = isDeferred(origin) && { sentMs: 0, answeredMs: Number.POSITIVE_INFINITY }
  return expectedOf(input.id, input.topic).map((message, at) => ({
    ...input,
    ...times,
    id: identify(message),
    topic: message.topic,
    publisher,
    number: input.number * MESSAGES_MAX + at,
  }))
}

function originOf({ id }: Publish): Origin {
  return id.split('-')[1] as Origin
}

/** Whether the rules see the message only after its sender has been acknowledged. */
function isDeferred(origin: Origin): boolean {
  return origin === 'will' || origin === 'delayed'
}
