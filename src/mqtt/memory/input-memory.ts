/** Estimates of what a client's input takes once it is decoded. `test/faults/memory` compares them with the heap. */

import { hasWildcard } from '../../model/topic.ts'
import type { Packet } from '../codec/index.ts'

/** A QoS 1 or 2 publish from its arrival to its outcome, without its content: its closures, and its write or its wait. */
export const PUBLISH_BYTES = 1_200
/** One unit of a client's pending requests: a command or a filter, or 1 KiB of what they carry. */
export const REQUEST_BYTES = 1_500
/** A decoded filter or user property, without its text. */
const ITEM_BYTES = 100
/** A level of a wildcard filter, in the two indexes that it is in until its SUBACK. */
const LEVEL_BYTES = 400

/** The memory of a decoded packet that had `size` bytes. */
export function decodedBytes(packet: Packet, size: number): number {
  const filters =
    packet.type === 'subscribe' ? packet.subscriptions : packet.type === 'unsubscribe' ? packet.filters : []
  const properties =
    'properties' in packet && 'userProperties' in packet.properties ? packet.properties.userProperties : []
  return size + ITEM_BYTES * (filters.length + (properties?.length ?? 0))
}

/** The units of pending requests that a subscription change counts for a filter. Its commands have copies of the filter. */
export function requestUnits(filter: string): number {
  const levels = hasWildcard(filter) ? filter.split('/').length : 0
  return 1 + Math.floor((4 * filter.length + levels * LEVEL_BYTES) / (2 * REQUEST_BYTES)) * 2
}
