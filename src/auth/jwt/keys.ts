import { createPublicKey, type webcrypto } from 'node:crypto'
import { type CryptoKey, createLocalJWKSet, errors, type JSONWebKeySet, type JWK, type JWTHeaderParameters } from 'jose'
import { BrokerError, errorMessage } from '../../base/errors.ts'
import { readBoundedFile } from '../../base/io/bounded-read.ts'
import { explainedMessage } from '../../base/io/permissions.ts'
import { decodeText } from '../../base/io/text-file.ts'
import type { Logger } from '../../base/logging.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { LoginWait } from '../../plugin/login-wait.ts'
import { warnAboutFileMounts } from '../file-mount.ts'
import { FileWatch, fingerprint } from '../file-watch.ts'
import type { SigningKeys } from './key-revocation.ts'
import { AUDIENCE_REQUIRED } from './options.ts'

/** Maximum size of a key file, and of the reply of a JWKS endpoint. */
export const KEY_SET_BYTES_MAX = 1024 * 1024

export type Key = CryptoKey | Uint8Array

/** A source of keys for verifying token signatures. */
export interface KeySource {
  start(): Promise<void>
  stop(): void
  /** Returns the keys that may have signed a token, usually one. Throws UNAVAILABLE if the keys cannot be loaded. */
  keysFor(header: JWTHeaderParameters, wait?: LoginWait): Promise<readonly Key[]>
  /** Like {@link keysFor}, from a key set that is loaded after this call. An issuer may give a new key an old id. */
  newKeysFor?(header: JWTHeaderParameters, wait?: LoginWait): Promise<readonly Key[]>
}

/** Two names of one algorithm. RFC 9864 replaces the first with the second. */
export const ED25519_NAMES: readonly string[] = ['EdDSA', 'Ed25519']

const POLL_MS = 5_000

/** A key source with a single secret that is shared with the issuer. */
export function secretKey(secret: string): KeySource {
  const keys = [Buffer.from(secret)]
  return { start: async () => {}, stop: () => {}, keysFor: async () => keys }
}

/** A set of public keys in which the key for a JWT is looked up by the token's header. */
export class KeySet {
  readonly keys: readonly webcrypto.JsonWebKey[]
  readonly #find: ReturnType<typeof createLocalJWKSet>
  readonly isNamed: boolean

  /** @param named whether the public keys have key ids. If they do not, the `kid` in a JWT's header is ignored. */
  constructor(keys: JSONWebKeySet, named: boolean) {
    // The first call validates the shape of the set.
    const listed = createLocalJWKSet(keys).jwks().keys
    this.#find = createLocalJWKSet({ keys: listed.map(forBothNames) })
    this.keys = keys.keys as webcrypto.JsonWebKey[]
    this.isNamed = named
  }

  /** Returns the public keys that match a token's header, if any. */
  async keysFor(header: JWTHeaderParameters): Promise<readonly Key[]> {
    const { kid: _, ...unnamed } = header
    try {
      return [await this.#find(this.isNamed ? header : unnamed)]
    } catch (error) {
      if (error instanceof errors.JWKSNoMatchingKey) return []
      if (!(error instanceof errors.JWKSMultipleMatchingKeys)) throw error
      const keys: Key[] = []
      for await (const key of error) keys.push(key)
      return keys
    }
  }
}

/** Lets an Ed25519 key match a token with either name of its algorithm. */
function forBothNames(key: JWK): JWK {
  const { alg = '', ...unrestricted } = key
  return ED25519_NAMES.includes(alg) && key.crv === 'Ed25519' ? unrestricted : key
}

/** Parses a key set (JSON), or one or more public keys and certificates (PEM). */
export function parseKeys(text: string): KeySet {
  if (text.trimStart().startsWith('{')) return new KeySet(parseJson(text) as JSONWebKeySet, true)
  const blocks = text.match(/-----BEGIN ([A-Z ]+)-----[^-]+-----END \1-----/g) ?? []
  if (blocks.length === 0) throw new Error('it contains neither PEM blocks nor a JSON key set')
  const keys = blocks.map((block) => {
    // createPublicKey() would accept a private key, but the broker should not have one.
    if (block.includes('PRIVATE')) throw new Error('it contains a private key; use the public key instead')
    return createPublicKey(block).export({ format: 'jwk' }) as webcrypto.JsonWebKey
  })
  return new KeySet({ keys } as JSONWebKeySet, false)
}

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch {
    // The JSON parser's error message is not passed on: it quotes the file, which may be a private key given by
    // mistake.
    throw new Error('it is not valid JSON')
  }
}

interface FileKeysOptions {
  clock: Clock
  logger: Logger
  signers: SigningKeys
  /** False if tokens are accepted for any audience. The file must then not be a key set. */
  checksAudience: boolean
}

/** Keys from a file that is reloaded when it changes. If a reload fails, the previous keys stay in use. */
export class FileKeys implements KeySource {
  readonly #path: string
  readonly #clock: Clock
  readonly #logger: Logger
  readonly #signers: SigningKeys
  readonly #checksAudience: boolean
  #keys: KeySet | null = null
  #watch: FileWatch | null = null
  #lastRead = ''

  constructor(path: string, { clock, logger, signers, checksAudience }: FileKeysOptions) {
    this.#checksAudience = checksAudience
    this.#path = path
    this.#signers = signers
    this.#clock = clock
    this.#logger = logger
  }

  get loaded(): readonly webcrypto.JsonWebKey[] {
    return this.#keys!.keys
  }

  /** Loads the JWT keys from the file. Throws CONFIG_INVALID if it is missing or invalid. */
  async start(): Promise<void> {
    await this.#read()
    await warnAboutFileMounts([this.#path], this.#logger)
    this.#watch = new FileWatch([this.#path], this.#clock, POLL_MS, () => void this.#readAgain())
  }

  stop(): void {
    this.#watch?.close()
  }

  keysFor(header: JWTHeaderParameters): Promise<readonly Key[]> {
    return this.#keys!.keysFor(header)
  }

  async #read(): Promise<void> {
    this.#lastRead = await fingerprint(this.#path)
    try {
      const keys = parseKeys(decodeText(await readBoundedFile(this.#path, KEY_SET_BYTES_MAX)))
      if (keys.isNamed && !this.#checksAudience) throw new Error(AUDIENCE_REQUIRED)
      this.#keys = keys
    } catch (cause) {
      const why = explainedMessage(cause)
      throw new BrokerError('CONFIG_INVALID', `Cannot read keys from "${this.#path}": ${why}`, { cause })
    }
  }

  async #readAgain(): Promise<void> {
    if ((await fingerprint(this.#path)) !== this.#lastRead) await this.#readChanged()
    this.#signers.update(this.#keys!.keys)
  }

  async #readChanged(): Promise<void> {
    try {
      await this.#read()
      this.#logger.info({ path: this.#path }, 'JWT keys reloaded')
    } catch (error) {
      const problem = errorMessage(error)
      this.#logger.error({ problem }, 'Cannot reload JWT keys: keeping the previous keys')
    }
  }
}
