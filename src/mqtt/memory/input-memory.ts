/** Estimates of what a client's input takes once it is decoded. Tests compare them with the heap. */

import { THRESHOLD_DEFAULTS, thresholds } from '../../domain/thresholds.ts'
import { hasWildcard } from '../../domain/topic.ts'
import type { Packet } from '../codec/index.ts'

/** A QoS 1 or 2 publish from its arrival to its outcome, without its content: its closures, and its write or its wait. */
export const PUBLISH_BYTES = 1_500
/** A large content exists once while it waits, and three times while it is written. */
const LARGE_COPIES = 2
/** A QoS 0 publish or a request in its client's queue, without its content. */
export const QUEUED_BYTES = 900
/** One unit of a client's pending requests: a command, or 1 KiB of what it carries. */
export const REQUEST_BYTES = 1_500
/** A decoded filter or user property, without its text. */
const ITEM_BYTES = 100
/** A subscription change: the packet, each of its filters, and the commands of each filter in the current slice. */
const CHANGE_BYTES = 2_500
const FILTER_BYTES = 500
const COMMAND_BYTES = 2_000
/** A level of a wildcard filter, in the one or two indexes that it is in until its SUBACK. */
const LEVEL_BYTES = 280

/** The memory of a pending publish's content. {@link PUBLISH_BYTES} covers the copies of a small one. */
export function pendingContentBytes(bytes: number): number {
  return bytes < THRESHOLD_DEFAULTS.largePacketBytes ? bytes : LARGE_COPIES * bytes
}

/** The memory of a decoded packet that had `size` bytes. */
export function decodedBytes(packet: Packet, size: number): number {
  const filters =
    packet.type === 'subscribe' ? packet.subscriptions : packet.type === 'unsubscribe' ? packet.filters : []
  const properties =
    'properties' in packet && 'userProperties' in packet.properties ? packet.properties.userProperties : []
  return size + ITEM_BYTES * (filters.length + (properties?.length ?? 0))
}

/** The memory of a SUBSCRIBE or UNSUBSCRIBE before it begins. The `SubscribeBarrier` indexes the filters of the latter. */
export function waitingChangeBytes(packet: Packet, size: number): number {
  return decodedBytes(packet, size) + (packet.type === 'unsubscribe' ? ITEM_BYTES * packet.filters.length : 0)
}

/** The memory of a SUBSCRIBE or UNSUBSCRIBE until its response. Its commands have copies of the filters. */
export function changeBytes(filters: readonly (string | { readonly filter: string })[]): number {
  let bytes = CHANGE_BYTES + COMMAND_BYTES * Math.min(filters.length, thresholds.filtersPerTurn)
  for (const each of filters) {
    const filter = typeof each === 'string' ? each : each.filter
    bytes += FILTER_BYTES + 4 * filter.length + (hasWildcard(filter) ? LEVEL_BYTES * filter.split('/').length : 0)
  }
  return bytes
}
