import type { QoS } from '../domain/message.ts'
import type { SubscriptionOptions } from './contract.ts'

/**
 * Packs a subscription's options into 32 bits. From high to low: identifier (28 bits), Retain As Published (1), No
 * Local (1), QoS (2).
 */
export function packOptions(options: SubscriptionOptions): number {
  const flags = options.qos | (options.noLocal ? 4 : 0) | (options.retainAsPublished ? 8 : 0)
  return ((options.subscriptionId << 4) | flags) >>> 0
}

export function unpackOptions(packed: number): SubscriptionOptions {
  return {
    qos: (packed & 3) as QoS,
    noLocal: (packed & 4) !== 0,
    retainAsPublished: (packed & 8) !== 0,
    subscriptionId: packed >>> 4,
  }
}

export function sameOptions(a: SubscriptionOptions, b: SubscriptionOptions): boolean {
  return packOptions(a) === packOptions(b)
}
