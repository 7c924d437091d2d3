import { Buffer } from 'node:buffer'
import { unpooled, unpooledCopy } from '../../base/bytes/unpooled.ts'
import { type Message, NO_BYTES } from '../../domain/message.ts'
import { thresholds } from '../../domain/thresholds.ts'

/** A message with its strings and its buffer objects, and its record here. */
const MESSAGE_BYTES = 500

/** The memory of a message that waits. */
export function keptBytes({ payload, topic, properties }: Message): number {
  return MESSAGE_BYTES + topic.length + payload.length + properties.length
}

/** Whether a payload, or the properties of a message, exist once in the process instead of once for each subscriber. */
export function isShared(bytes: number): boolean {
  return bytes >= thresholds.sharedPayloadBytes
}

interface Tenant {
  bytes: number
}

interface Ledger {
  charge(tenant: Tenant, heapBytes: number, bufferBytes: number): void
}

interface Kept {
  readonly tenant: Tenant
  holders: number
}

interface KeptMessage extends Kept {
  readonly heapBytes: number
  bufferBytes: number
  shared: Uint8Array[] | null
}

interface KeptBytes extends Kept {
  readonly bytes: Uint8Array
  readonly key: string
}

/**
 * The messages and large payloads that wait for subscribers. Each is charged once, until its last holder drops it.
 *
 * Each subscriber reads its own copy of a stored message. Such copies have the same timestamp and length, so the first one
 * replaces the others if their bytes are equal too.
 */
export class KeptMessages {
  readonly #ledger: Ledger
  readonly #messages = new Map<Message, KeptMessage>()
  readonly #byIdentity = new Map<Uint8Array, KeptBytes>()
  readonly #byKey = new Map<string, KeptBytes>()

  constructor(ledger: Ledger) {
    this.#ledger = ledger
  }

  keep(tenant: Tenant, message: Message): void {
    const known = this.#messages.get(message)
    if (known !== undefined) return void known.holders++
    const heapBytes = MESSAGE_BYTES + message.topic.length
    const kept: KeptMessage = { tenant, holders: 1, heapBytes, bufferBytes: 0, shared: null }
    this.#messages.set(message, kept)
    message.payload = this.#keepPart(kept, message.payload, message.timestamp)
    message.properties = this.#keepPart(kept, message.properties, message.timestamp)
    this.#ledger.charge(tenant, heapBytes, kept.bufferBytes)
  }

  drop(message: Message): void {
    const kept = this.#messages.get(message)!
    if (--kept.holders > 0) return
    this.#messages.delete(message)
    for (const bytes of kept.shared ?? []) this.dropBytes(bytes)
    this.#ledger.charge(kept.tenant, -kept.heapBytes, -kept.bufferBytes)
  }

  keepBytes(tenant: Tenant, bytes: Uint8Array, timestamp: number): Uint8Array {
    const kept = this.#byIdentity.get(bytes) ?? this.#findOrAdd(tenant, bytes, `${timestamp} ${bytes.length}`, unpooled)
    kept.holders++
    return kept.bytes
  }

  /** Whether these bytes are a large payload that only one holder keeps, so that dropping it frees them. */
  hasOneHolder(bytes: Uint8Array): boolean {
    return this.#byIdentity.get(bytes)?.holders === 1
  }

  keepCopy(tenant: Tenant, bytes: Uint8Array): Uint8Array {
    const kept = this.#findOrAdd(tenant, bytes, `${bytes.length}`, unpooledCopy)
    kept.holders++
    return kept.bytes
  }

  /** @param bytes a result of {@link keepBytes} or {@link keepCopy} */
  dropBytes(bytes: Uint8Array): void {
    const kept = this.#byIdentity.get(bytes)!
    if (--kept.holders > 0) return
    this.#byIdentity.delete(bytes)
    if (this.#byKey.get(kept.key) === kept) this.#byKey.delete(kept.key)
    this.#ledger.charge(kept.tenant, 0, -bytes.length)
  }

  #findOrAdd(tenant: Tenant, bytes: Uint8Array, key: string, own: (bytes: Uint8Array) => Uint8Array): KeptBytes {
    const known = this.#byKey.get(key)
    if (known?.tenant === tenant && Buffer.compare(known.bytes, bytes) === 0) return known
    const kept = { tenant, holders: 0, bytes: own(bytes), key }
    this.#byIdentity.set(kept.bytes, kept)
    this.#byKey.set(key, kept)
    this.#ledger.charge(tenant, 0, bytes.length)
    return kept
  }

  #keepPart(kept: KeptMessage, bytes: Uint8Array, timestamp: number): Uint8Array {
    if (!isShared(bytes.length)) {
      kept.bufferBytes += bytes.length
      return bytes.length === 0 ? NO_BYTES : unpooled(bytes)
    }
    const shared = this.keepBytes(kept.tenant, bytes, timestamp)
    kept.shared = (kept.shared ?? []).concat([shared])
    return shared
  }
}
