/** Draws small values for the broker's internal thresholds, applies them, and reports which ones a run has crossed. */

import { mkdirSync, readdirSync, readFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { THRESHOLD_DEFAULTS, THRESHOLD_TABLE, type ThresholdName } from '../../../src/domain/thresholds.ts'
import { MISSED_UNREAD } from './model/missing.ts'
import { PASSES_UNREAD } from './model/order.ts'

/** Values that a few clients can reach. Any combination of them and the defaults is valid. */
export const SMALL_VALUES: Readonly<Record<ThresholdName, readonly number[]>> = {
  packetsPerCheck: [1, 2, 5],
  clientRequestsMax: [1, 2, 4],
  readAheadAfterChecks: [1, 2],
  heldPacketsMax: [1, 3],
  heldBytesMax: [64, 700],
  largePacketBytes: [8, 200],
  memoryShortBytes: [0, 3_000, 20_000],
  passingWildcardsMax: [0, 1],
  filtersPerTurn: [1, 2],
  burstPublishes: [1, 2, 5],
  remoteRunBytesMax: [16, 200],
  cachedTopicBytesMax: [0, 3],
  matchCacheBytesMax: [4_000, 20_000],
  invalidationVisitsMax: [0, 2],
  routeRemovalsMax: [1, 2],
  keptRouteMs: [1, 10, 50],
  keptRouteBytesMax: [0, 500],
  wideFanout: [1, 2, 4],
  lightWritesMax: [1, 2],
  surplusWritesMax: [1, 4],
  uncheckedQuotaPart: [1e-9, 0.001],
  broadcastSessionsMax: [0, 2, 10],
  broadcastCleanSessionsMax: [0, 1, 2],
  broadcastBytesMax: [16, 1_000],
  broadcastSlice: [1, 1, 2, 7],
  ownSlicesMax: [1, 2],
  allSlicesMax: [1, 2],
  walkMessagesMax: [1, 2],
  walkCopiesMax: [2, 12],
  keptWalkSubscriptionsMax: [0, 10],
  receiptMsMax: [1, 3],
  forwardCacheBytesMax: [400, 2_000],
  locateBatchMax: [1, 3],
  qos0BatchBytes: [1, 700],
  feedChunkBytes: [1, 700],
  retainedHoldMsMax: [1, 5],
  liveTopicsMax: [1, 2],
  filtersAheadMax: [0, 1],
  retainedPageMessages: [1, 2],
  retainedPageBytes: [64, 700],
  retainedPreviewBytes: [8, 300],
  retainQueryMessagesMax: [1, 2],
  retainQueryCostMax: [3, 14],
  queuedRetainedMessagesMax: [1, 2],
  queuedRetainedBytesMax: [64, 700],
  spanEntries: [2, 3],
  feedPageEntries: [1, 3],
  feedPageBytes: [64, 700],
  feedPushedEntries: [2, 4],
  feedAppendedMin: [1, 3],
  feedBytesMax: [500, 2_000],
  storageWindowMax: [2, 8],
  feedPausedMs: [50, 300],
  firstWindowLimit: [4, 8],
  batchWindowLimit: [4, 8],
  groupQos0HoldMsMax: [1, 20],
  trimEntries: [1, 3],
  memberTrimMin: [1, 3],
  trimMs: [5, 20],
  bufferedBytesMax: [64, 1_024],
  quietReadsMax: [0, 1],
  sharedPayloadBytes: [1, 200],
  sessionLookupsMax: [1, 2],
  detachesInFlightMax: [1, 2],
  willsInFlightMax: [1, 2],
  delayedBatchMin: [1, 2],
  delayedBatchMax: [1, 2],
  delayedBatchBytesMax: [64, 700],
}

const PAUSED_READS = ['message after its expiry', 'wrong expiry interval', PASSES_UNREAD]

/** The thresholds beyond which the manual weakens a promise, each with the kinds of difference that it then explains. */
export const LIMITS: Readonly<Partial<Record<ThresholdName, readonly string[]>>> = {
  // "An acknowledgement waits up to 500 ms for the subscriber's node to confirm the message."
  receiptMsMax: [
    'out of order on one topic',
    'out of order across topics',
    'will after a later message',
    'will before an earlier message',
    'delayed messages out of order',
    'message without a subscription',
    'wrong QoS or identifiers',
    'retained message before an earlier live one',
  ],
  // "A QoS 0 message waits up to 2 s for the earlier messages in a group's queue."
  groupQos0HoldMsMax: ['out of order in an ordered group'],
  // "On a topic that was forgotten, the retained message can follow a newer message."
  liveTopicsMax: [
    'retained message after a newer one',
    'retained message after a later live one',
    'live message again as a retained one',
  ],
  // "That wait ends after 750 ms, plus 1 ms for each retained message that is sent meanwhile, and after 5 s at most."
  retainedHoldMsMax: ['missing retained message', 'retained message after a later live one'],
  // "The time before the broker handles a packet does not count against its expiry."
  // "An acknowledgement counts when the broker has read it."
  heldPacketsMax: PAUSED_READS,
  heldBytesMax: PAUSED_READS,
  clientRequestsMax: PAUSED_READS,
  surplusWritesMax: PAUSED_READS,
  // "A publisher beyond its share is paused, so its pings and requests wait too."
  // "If its tenant is beyond its share too, it gets no QoS 0 messages either."
  memoryShortBytes: [
    ...PAUSED_READS,
    ...['ping', 'subscribe', 'unsubscribe'].map((type) => `late response to a ${type}`),
    MISSED_UNREAD,
  ],
}

const NAMES = Object.keys(THRESHOLD_DEFAULTS) as ThresholdName[]

/** A draw lowers one of these shares of the thresholds. A crossed limit excuses differences, so few draws lower one. */
const LOWERED_SHARES = [0, 0.5, 0.5, 0.9, 0.9]
const LIMIT_WEIGHT = 0.15

/** The limits on reading excuse only narrow kinds of difference, so they are drawn like any other threshold. */
export const isDrawnRarely = (name: ThresholdName): boolean => LIMITS[name]?.includes(PASSES_UNREAD) === false

/**
 * Returns a value for every threshold.
 * @param random returns a number from 0 up to but excluding 1
 */
export function drawThresholds(random: () => number): Record<string, number> {
  const level = Math.floor(random() * LOWERED_SHARES.length)
  const share = LOWERED_SHARES[level]!
  const draw = (name: ThresholdName): number => {
    const values = SMALL_VALUES[name]
    // A program hardly ever fills a span of the default size, so every draw with a share lowers it.
    if (name === 'spanEntries') return share === 0 ? THRESHOLD_DEFAULTS[name] : values[level % values.length]!
    if (random() >= share * (isDrawnRarely(name) ? LIMIT_WEIGHT : 1)) return THRESHOLD_DEFAULTS[name]
    return values[Math.floor(random() * values.length)]!
  }
  return Object.fromEntries(NAMES.map((name) => [name, draw(name)]))
}

/**
 * Sets the thresholds of this process, and returns a function that restores the defaults. A threshold that `values`
 * omits gets its default. Call it before the nodes start, because they read some values only once.
 */
export function useThresholds(values: Readonly<Record<string, number>>): () => void {
  checkNames(values)
  Object.assign(THRESHOLD_TABLE.values, THRESHOLD_DEFAULTS, values)
  return () => void Object.assign(THRESHOLD_TABLE.values, THRESHOLD_DEFAULTS)
}

/** Returns how often this process has crossed each threshold since it started. The counters are never reset. */
export function crossings(): Record<string, number> {
  return { ...THRESHOLD_TABLE.crossings }
}

/**
 * Returns the environment variables that make a node and its workers use `values`, and write their counters to
 * `directory`.
 * @param isRelease whether the node runs a release, which writes no counters
 */
export function thresholdEnvironment(
  values: Readonly<Record<string, number>>,
  directory: string,
  isRelease = false,
): Record<string, string> {
  checkNames(values)
  mkdirSync(directory, { recursive: true })
  const preload = new URL('./thresholds-preload.js', import.meta.url)
  return {
    NODE_OPTIONS: `${process.env.NODE_OPTIONS ?? ''} --import=${preload.href}`.trim(),
    TEST_THRESHOLDS: JSON.stringify({ values, directory: resolve(directory), isRelease }),
  }
}

/** Returns the sum of the counters that processes have written to `directory`. Those of a running one lag by 100 ms. */
export function readCrossings(directory: string): Record<string, number> {
  const sums = Object.fromEntries(NAMES.map((name) => [name, 0]))
  for (const file of readdirSync(directory).filter((name) => name.endsWith('.crossings'))) {
    const counts: Record<string, number> = JSON.parse(readFileSync(join(directory, file), 'utf8'))
    for (const name of NAMES) sums[name]! += counts[name] ?? 0
  }
  return sums
}

function checkNames(values: Readonly<Record<string, number>>): void {
  const unknown = Object.keys(values).filter((name) => !Object.hasOwn(THRESHOLD_DEFAULTS, name))
  if (unknown.length > 0) throw new Error(`Unknown thresholds: ${unknown.join(', ')}`)
}
