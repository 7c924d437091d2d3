import { createCipheriv, createDecipheriv, type KeyObject, randomFillSync } from 'node:crypto'
import { deriveSecretKey } from '../../secret-keys.ts'
import { WIRE_VERSION } from '../core/wire.ts'

/**
 * The first byte of an encrypted gossip packet, which has this layout:
 * ```
 * 0x81 | nonce, 12 random bytes | AES-256-GCM ciphertext | tag, 16 bytes
 * ```
 * An unencrypted packet starts with its version, which is never 0x81. This byte and the packet's transport kind are
 * authenticated too, so that a response cannot be replayed as a request. Under one key, a random nonce repeats with
 * probability 2^-25 after 2^36 packets, which is a year at 2,000 packets per second in the whole cluster.
 */
const SEALED = 0x81
const NONCE_BYTES = 12
const TAG_BYTES = 16
export const SEAL_BYTES = 1 + NONCE_BYTES + TAG_BYTES
export const SECRETS_MAX = 8

/**
 * How a gossip packet is transported. The kind is authenticated as AES-GCM associated data, so that a response cannot
 * be replayed as a request.
 */
export type PacketKind = 'datagram' | 'request' | 'answer'
const AAD: Readonly<Record<PacketKind, Buffer>> = {
  datagram: Buffer.from([SEALED, 1]),
  request: Buffer.from([SEALED, 2]),
  answer: Buffer.from([SEALED, 3]),
}

/**
 * Why a packet was rejected: it is unencrypted but we have a key (`plain`), it is encrypted but we have none
 * (`encrypted`), no key authenticates it (`undecryptable`), or its nonce was seen before (`replayed`).
 */
export type DecryptFault = 'plain' | 'encrypted' | 'undecryptable' | 'replayed'

/**
 * Encrypts gossip packets with the first key, and decrypts with any key. Without keys, packets pass through unchanged.
 */
export class Keyring {
  readonly #bySecret: ReadonlyMap<string, KeyObject>
  readonly #keys: readonly KeyObject[]
  readonly #seen: SeenNonces

  private constructor(bySecret: ReadonlyMap<string, KeyObject>, seen: SeenNonces) {
    this.#bySecret = bySecret
    this.#keys = [...bySecret.values()]
    this.#seen = seen
  }

  /**
   * Derives the gossip encryption keys from the cluster secrets with scrypt, which deliberately takes about 50 ms per
   * secret to slow down guessing. Keys already derived in `before` are reused.
   */
  static async derive(secrets: readonly string[], before?: Keyring): Promise<Keyring> {
    const known = before === undefined ? new Map<string, KeyObject>() : before.#bySecret
    const seen = before === undefined ? new SeenNonces() : before.#seen
    const keys = secrets.map(
      async (secret) => [secret, known.get(secret) ?? (await deriveSecretKey(secret, 'underlay aes-256-gcm'))] as const,
    )
    return new Keyring(new Map(await Promise.all(keys)), seen)
  }

  get encrypts(): boolean {
    return this.#keys.length > 0
  }

  /**
   * The response to a request that cannot be opened: only the first byte of this node's packets. Opening it fails with
   * the fault that describes the mismatch, and it holds no ciphertext against which to guess the secret.
   */
  get refusal(): Uint8Array {
    return Uint8Array.of(this.encrypts ? SEALED : WIRE_VERSION)
  }

  seal(bytes: Uint8Array, kind: PacketKind): Uint8Array {
    const key = this.#keys[0]
    if (key === undefined) return bytes
    const sealed = Buffer.allocUnsafe(bytes.length + SEAL_BYTES)
    sealed[0] = SEALED
    const nonce = nextNonce()
    nonce.copy(sealed, 1)
    const cipher = createCipheriv('aes-256-gcm', key, nonce)
    cipher.setAAD(AAD[kind])
    cipher.update(bytes).copy(sealed, 1 + NONCE_BYTES)
    cipher.final()
    cipher.getAuthTag().copy(sealed, sealed.length - TAG_BYTES)
    return sealed
  }

  open(bytes: Uint8Array, kind: PacketKind): Uint8Array | DecryptFault {
    if (this.#keys.length === 0) return bytes[0] === SEALED ? 'encrypted' : bytes
    if (bytes[0] !== SEALED) return 'plain'
    if (bytes.length < SEAL_BYTES) return 'undecryptable'
    const nonce = bytes.subarray(1, 1 + NONCE_BYTES)
    for (const key of this.#keys) {
      const opened = openWith(key, nonce, bytes, kind)
      if (opened !== null) return this.#seen.add(nonce) ? opened : 'replayed'
    }
    return 'undecryptable'
  }
}

/** True for another node's {@link Keyring.refusal}. */
export function isRefusal(bytes: Uint8Array): boolean {
  return bytes.length === 1 && (bytes[0] === SEALED || bytes[0] === WIRE_VERSION)
}

function openWith(key: KeyObject, nonce: Uint8Array, bytes: Uint8Array, kind: PacketKind): Uint8Array | null {
  const decipher = createDecipheriv('aes-256-gcm', key, nonce, { authTagLength: TAG_BYTES })
  decipher.setAAD(AAD[kind])
  decipher.setAuthTag(bytes.subarray(bytes.length - TAG_BYTES))
  const opened = decipher.update(bytes.subarray(1 + NONCE_BYTES, bytes.length - TAG_BYTES))
  try {
    decipher.final()
  } catch {
    return null
  }
  return opened
}

const NONCE_BATCH = 256
const nonces = Buffer.allocUnsafe(NONCE_BYTES * NONCE_BATCH)
let nonceAt = nonces.length

function nextNonce(): Buffer {
  if (nonceAt === nonces.length) {
    randomFillSync(nonces)
    nonceAt = 0
  }
  nonceAt += NONCE_BYTES
  return nonces.subarray(nonceAt - NONCE_BYTES, nonceAt)
}

/**
 * Size of each of the two alternating sets of seen nonces, so that replay detection remembers at least the last 16,384
 * packets.
 */
const SEEN_MAX = 16_384

/**
 * Detects replayed or duplicated gossip packets by remembering recent nonces. A replay of an older packet goes
 * undetected. It is harmless, because SWIM ignores updates with an outdated incarnation number.
 */
class SeenNonces {
  #current = new Set<number>()
  #previous = new Set<number>()

  /** Records a nonce. Returns false if it was seen before. */
  add(nonce: Uint8Array): boolean {
    // To save memory, only 48 of a nonce's 96 bits are stored. With 32,768 stored nonces, a new packet is mistaken for
    // a replay with probability 2^-33.
    const prefix = Buffer.from(nonce.buffer, nonce.byteOffset, 6).readUIntBE(0, 6)
    if (this.#current.has(prefix) || this.#previous.has(prefix)) return false
    this.#current.add(prefix)
    if (this.#current.size >= SEEN_MAX) {
      this.#previous = this.#current
      this.#current = new Set()
    }
    return true
  }
}
