import { BrokerError } from '../../base/errors.ts'
import { shortLived } from '../../base/slab.ts'

const encoder = new TextEncoder()
const decoder = new TextDecoder('utf-8', { fatal: true })

/** Longest string that the ASCII fast path writes. Its length prefix must fit in one byte. */
const LOOP_LENGTH_MAX = 48

/** Encodes log entries and range metadata. The buffer doubles as needed and is allocated from {@link shortLived}. */
export class ByteWriter {
  #bytes: Uint8Array
  #length = 0

  constructor(capacity = 128) {
    this.#bytes = shortLived.allocate(capacity)
  }

  u8(value: number): void {
    this.#reserve(1)
    this.#bytes[this.#length++] = value
  }

  /** Writes an integer in [0, 2^53), seven bits per byte, least significant first. */
  varint(value: number): void {
    this.#reserve(8)
    let rest = value
    while (rest >= 128) {
      this.#bytes[this.#length++] = (rest % 128) | 128
      rest = Math.floor(rest / 128)
    }
    this.#bytes[this.#length++] = rest
  }

  /** Writes length-prefixed bytes. */
  bytes(value: Uint8Array): void {
    this.varint(value.length)
    this.#reserve(value.length)
    this.#bytes.set(value, this.#length)
    this.#length += value.length
  }

  text(value: string): void {
    if (value.length > LOOP_LENGTH_MAX || !this.#ascii(value)) this.bytes(encoder.encode(value))
  }

  finish(): Uint8Array {
    return this.#bytes.subarray(0, this.#length)
  }

  /** Fast path for short ASCII strings. Returns false and writes nothing if the string is not ASCII. */
  #ascii(value: string): boolean {
    const begin = this.#length
    this.#reserve(1 + value.length)
    this.#bytes[this.#length++] = value.length
    for (let i = 0; i < value.length; i++) {
      const code = value.charCodeAt(i)
      if (code > 127) {
        this.#length = begin
        return false
      }
      this.#bytes[this.#length++] = code
    }
    return true
  }

  #reserve(length: number): void {
    if (this.#length + length <= this.#bytes.length) return
    const grown = shortLived.allocate(Math.max(this.#bytes.length * 2, this.#length + length))
    grown.set(this.#bytes)
    this.#bytes = grown
  }
}

/**
 * Returns `prefix` followed by `number` (below 2^53) as u64 BE, so that keys sort numerically. Allocated from
 * {@link shortLived}.
 */
export function numberedKey(prefix: Uint8Array, number: number): Uint8Array {
  const key = shortLived.allocate(prefix.length + 8)
  key.set(prefix)
  for (let at = key.length - 1, rest = number; rest > 0; at--, rest = Math.floor(rest / 256)) key[at] = rest % 256
  return key
}

/**
 * Decodes the output of {@link ByteWriter}. Returns views rather than copies, and throws a BrokerError on corrupt
 * input.
 */
export class ByteReader {
  readonly #bytes: Uint8Array
  #at = 0

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes
  }

  get done(): boolean {
    return this.#at === this.#bytes.length
  }

  u8(): number {
    const value = this.#bytes[this.#at++]
    if (value === undefined) throw damaged()
    return value
  }

  varint(): number {
    let value = 0
    let scale = 1
    for (let i = 0; i < 8; i++) {
      const byte = this.u8()
      value += (byte & 127) * scale
      if (byte < 128) {
        if (!Number.isSafeInteger(value)) throw damaged()
        return value
      }
      scale *= 128
    }
    throw damaged()
  }

  bytes(): Uint8Array {
    const length = this.varint()
    const end = this.#at + length
    if (end > this.#bytes.length) throw damaged()
    const value = this.#bytes.subarray(this.#at, end)
    this.#at = end
    return value
  }

  text(): string {
    try {
      return decoder.decode(this.bytes())
    } catch (cause) {
      throw damaged(cause)
    }
  }

  /** Throws if unread bytes remain. */
  end(): void {
    if (this.#at !== this.#bytes.length) throw damaged()
  }
}

function damaged(cause?: unknown): BrokerError {
  return new BrokerError('STORAGE_FAILED', 'Cannot decode a range entry or record: the data is corrupt', {
    cause,
  })
}
