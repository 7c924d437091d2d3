/** Recognizes, authorizes and validates a request for `$stream/NAME[@START][;OPTION][/FILTER]`. */

import { BrokerError } from '../../base/errors.ts'
import {
  type CivilMs,
  civilNow,
  formatCivil,
  requireCivilSettled,
  type TimeSource,
} from '../../base/time/civil-time.ts'
import type { SubscriptionOptions } from '../../dist/index.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { QoS } from '../../domain/message.ts'
import { isShared, isValidTopicFilter, parseSharedFilter } from '../../domain/topic.ts'
import type { Permissions, SubscribeDecision } from '../../plugin/index.ts'
import {
  fixedTimeOf,
  isStreamName,
  PREFIX_OPTION,
  parseStreamFilter,
  parseStreamOffset,
  parseStreamStart,
  STREAM_NAME_RULE,
  STREAM_PREFIX,
  type Stream,
  type StreamPosition,
  type StreamStart,
} from '../../stream/index.ts'
import { REASON } from '../codec/index.ts'
import type { Dependencies } from '../dependencies.ts'
import type { FilterRequest } from '../session/effects.ts'
import { failureReason } from '../session/refusals.ts'

/** Maximum stream subscriptions of one session. Each has a reader with its own buffer. */
export const STREAM_SUBSCRIPTIONS_MAX = 16

/** Maximum characters of the input that a refusal repeats. */
const QUOTED_MAX = 64
/** How far ahead a persistent session's `stream-offset` may be, because the client's clock may be fast. */
const OFFSET_AHEAD_MS_MAX = 5_000

export type StreamRequestDependencies = Dependencies<'clock' | 'streams'>

export interface StreamRefusal {
  refusal: number
  reason: string
}

/** True for `$stream/...`, also as the filter of a shared subscription. */
export function namesStream(filter: string): boolean {
  return filter.includes(STREAM_PREFIX) && (parseSharedFilter(filter)?.filter ?? filter).startsWith(STREAM_PREFIX)
}

/** A record is sent at QoS 0 or 1. */
export function streamOptions(options: SubscriptionOptions): SubscriptionOptions {
  return options.qos === 2 ? { ...options, qos: 1 } : options
}

/** Authorizes a stream subscription. A malformed one is allowed here, so that its refusal names the real cause. */
export function mayReplay(
  permissions: Permissions,
  subscription: string,
  qos: QoS,
): SubscribeDecision | Promise<SubscribeDecision> {
  if (permissions.all || checkSyntax(subscription) !== null) return true
  const { name, filter } = parseStreamFilter(subscription)!
  const granted = qos === 2 ? 1 : qos
  return permissions.replay === undefined
    ? permissions.subscribe(filter ?? '#', granted)
    : permissions.replay(name, filter, granted)
}

/**
 * Returns the position at which a subscription starts, or why it is refused. Never rejects.
 * @param known the position of an existing subscription, which is kept
 */
export async function locateStream(
  deps: StreamRequestDependencies,
  tenant: TenantId,
  request: FilterRequest,
  known: StreamPosition | null,
  isPersistent: boolean,
): Promise<StreamPosition | StreamRefusal> {
  const malformed = checkSyntax(request.filter)
  if (malformed !== null) return malformed
  const { name } = parseStreamFilter(request.filter)!
  try {
    await requireCivilSettled(deps.clock)
  } catch (error) {
    return { refusal: failureReason(error), reason: (error as Error).message }
  }
  const from = known === null ? startOf(request, isPersistent, deps.clock) : 'latest'
  if (typeof from === 'object' && 'refusal' in from) return from
  try {
    const stream = await findStream(deps, tenant, name)
    if ('refusal' in stream) return stream
    if (known !== null) return known
    return await deps.streams!.readers.locate(stream, from)
  } catch (error) {
    // The partitions of a stream that is being created or deleted may be missing. A retry finds out which it was.
    const isChanging = error instanceof BrokerError && error.code === 'NOT_FOUND'
    const refusal = isChanging ? REASON.SERVER_UNAVAILABLE : failureReason(error)
    return { refusal, reason: `Stream "${name}" cannot be read now` }
  }
}

/**
 * Returns the civil time before which a subscription skips records, or null. A position cannot express a start in the
 * future, so a resumed session takes it from the filter again.
 */
export function notBeforeOf(
  { filter, streamOffset }: { filter: string; streamOffset?: string | undefined },
  clock: TimeSource,
): CivilMs | null {
  const start = parseStreamFilter(filter)!.start ?? streamOffset
  return start === undefined ? null : fixedTimeOf(start, clock)
}

/** Validates the start and the options of a new subscription. */
function startOf(request: FilterRequest, isPersistent: boolean, clock: TimeSource): StreamStart | StreamRefusal {
  const { name, start, options } = parseStreamFilter(request.filter)!
  const unknown = options.find((option) => option !== PREFIX_OPTION)
  if (unknown !== undefined) {
    return invalid(`Unknown option "${unknown.slice(0, QUOTED_MAX)}": write $stream/NAME[@START];prefix/FILTER`)
  }
  const notBefore = start === null && isPersistent ? notBeforeOf(request, clock) : null
  if (notBefore !== null && notBefore > civilNow(clock) + OFFSET_AHEAD_MS_MAX) {
    const advice = `write $stream/${name}@${formatCivil(notBefore)} instead`
    return invalid(`The stream-offset is in the future, which a persistent session cannot keep: ${advice}`)
  }
  try {
    if (start !== null) return parseStreamStart(start, clock)
    return request.streamOffset === undefined ? 'latest' : parseStreamOffset(request.streamOffset, clock)
  } catch (error) {
    return invalid((error as Error).message)
  }
}

async function findStream(
  { streams }: StreamRequestDependencies,
  tenant: TenantId,
  name: string,
): Promise<Stream | StreamRefusal> {
  return (await streams?.catalog.find(tenant, name)) ?? invalid(`Stream "${name}" does not exist`)
}

function checkSyntax(subscription: string): StreamRefusal | null {
  if (isShared(subscription)) {
    const reason = 'A stream cannot be read through a shared subscription'
    return { refusal: REASON.SHARED_SUBSCRIPTIONS_NOT_SUPPORTED, reason }
  }
  const { name, filter } = parseStreamFilter(subscription)!
  if (!isStreamName(name))
    return invalid(`Write $stream/NAME[@START][;prefix][/FILTER], where NAME is ${STREAM_NAME_RULE}`)
  if (filter === null || (isValidTopicFilter(filter) && !isShared(filter))) return null
  return invalid(`The filter after stream "${name}" must be a topic filter that is neither empty nor shared`)
}

function invalid(reason: string): StreamRefusal {
  return { refusal: REASON.TOPIC_FILTER_INVALID, reason }
}
