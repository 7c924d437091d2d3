import { createSecretKey, type KeyObject, randomBytes } from 'node:crypto'
import type { Logger } from '../../base/logging.ts'
import { deriveSecretKey } from '../../cluster/secret-keys.ts'
import type { RecordStore } from '../../kv/client/record-store.ts'
import { decryptKey, encryptKey, KEY_BYTES, KEY_RECORD } from './verifier-records.ts'

interface KeyState {
  /** The version of the key's record, or 0 if there is none. */
  version: number
  key: KeyObject | null
  isUnderFirstSecret: boolean
}

/** The random HMAC key of the stored verifiers, which the cluster stores encrypted under the cluster secret. */
export class VerifierKey {
  readonly #records: RecordStore
  readonly #secretKeys: readonly KeyObject[]
  readonly #log: Logger
  #state: KeyState | null = null
  /**
   * True once the key has been stored under this process's first secret. The process then never overwrites it, so nodes
   * with different secrets do not undo each other's writes, and the one that started last prevails.
   */
  #isSettled = false

  private constructor(records: RecordStore, secretKeys: readonly KeyObject[], log: Logger) {
    this.#records = records
    this.#secretKeys = secretKeys
    this.#log = log
  }

  static async open(records: RecordStore, secrets: readonly string[], log: Logger): Promise<VerifierKey> {
    const secretKeys = secrets.map((secret) => deriveSecretKey(secret, 'password verifiers aes-256-gcm'))
    return new VerifierKey(records, await Promise.all(secretKeys), log)
  }

  /** Null if the local replica has no key that a secret of this node decrypts. It needs no quorum. */
  get current(): KeyObject | null {
    return this.#records.loaded ? this.#read().key : null
  }

  /** Must be called when the key's record may have changed. */
  invalidate(): void {
    this.#state = null
  }

  /**
   * Encrypts the key under the first secret, which lets it survive a rotation.
   * @param isNeeded whether to create a key if none is usable
   */
  async maintain(isNeeded: boolean): Promise<void> {
    const { version, key, isUnderFirstSecret } = this.#read()
    this.#isSettled ||= isUnderFirstSecret
    if ((version > 0 && this.#isSettled) || (key === null && !isNeeded)) return
    const value = encryptKey(key?.export() ?? randomBytes(KEY_BYTES), this.#secretKeys[0]!)
    const { conflicts } = await this.#records.write([{ ...KEY_RECORD, value, expected: version }])
    if (conflicts.length > 0) return
    this.#isSettled = true
    if (version > 0 && key === null) {
      this.#log.warn({}, 'Password verifiers were stored under another cluster.secret: each password is hashed again')
    }
  }

  #read(): KeyState {
    if (this.#state !== null) return this.#state
    const record = this.#records.get(KEY_RECORD)
    const decrypted = this.#secretKeys.map((secretKey) => record && decryptKey(record.value, secretKey))
    const bytes = decrypted.find((each) => each !== null) ?? null
    const key = bytes && createSecretKey(bytes)
    return (this.#state = { version: record?.version ?? 0, key, isUnderFirstSecret: Boolean(decrypted[0]) })
  }
}
