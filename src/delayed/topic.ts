import { BrokerError } from '../base/errors.ts'
import { asCivil, type CivilMs } from '../base/time/civil-time.ts'

const PREFIX = '$delayed/'
/** A number below this is a delay of up to 497 days. Any other is a Unix time, which must be within that span of now. */
const DELAY_SECONDS_LIMIT = 42_949_670

/** A publish to `$delayed/` that is refused because of its topic. */
export class InvalidDelayedTopic extends BrokerError {
  constructor(why: string) {
    super('INVALID_ARGUMENT', `Invalid delayed publish: ${why}`)
  }

  /** Topic Name invalid. */
  override get reasonCode(): number {
    return 0x90
  }
}

/** The parts of `$delayed/SECONDS/TOPIC`. */
export interface DelayedTopic {
  topic: string
  /** 0 if the message has an absolute time. */
  delayMs: number
  /** The absolute time, or null. */
  atMs: CivilMs | null
}

export function isDelayedTopic(topic: string): boolean {
  return topic.startsWith(PREFIX)
}

/** Parses a topic that begins with `$delayed/`. */
export function parseDelayedTopic(full: string, nowMs: CivilMs): DelayedTopic | InvalidDelayedTopic {
  const topic = innerTopic(full)
  if (topic === '') return new InvalidDelayedTopic('the topic must have the form $delayed/SECONDS/TOPIC')
  const digits = full.slice(PREFIX.length, -topic.length - 1)
  if (!/^\d+$/.test(digits)) return new InvalidDelayedTopic('SECONDS in $delayed/SECONDS/TOPIC must be a whole number')
  if (isDelayedTopic(topic)) return new InvalidDelayedTopic('the inner topic must not begin with $delayed/')
  const seconds = Number(digits)
  if (seconds < DELAY_SECONDS_LIMIT) return { topic, delayMs: seconds * 1_000, atMs: null }
  if (Math.abs(seconds - nowMs / 1_000) < DELAY_SECONDS_LIMIT)
    return { topic, delayMs: 0, atMs: asCivil(seconds * 1_000) }
  return new InvalidDelayedTopic(
    `SECONDS must be a delay below ${DELAY_SECONDS_LIMIT}, or a Unix time in seconds within 497 days of now`,
  )
}

/** Returns TOPIC of `$delayed/SECONDS/TOPIC`, or '' if it is missing. */
export function innerTopic(full: string): string {
  const slash = full.indexOf('/', PREFIX.length)
  return slash < 0 ? '' : full.slice(slash + 1)
}
