import { type KeyObject, timingSafeEqual } from 'node:crypto'
import type { Logger } from '../../base/logging.ts'
import type { MetricSink } from '../../base/metrics.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import { type Clock, within } from '../../base/time/clock.ts'
import type { RecordStore } from '../../kv/client/record-store.ts'
import {
  RECORD_LIMITS,
  type RecordKey,
  type RecordPosition,
  type RecordWrite,
  type StoredRecord,
} from '../../kv/records/index.ts'
import { decodeUser } from '../builtin/records.ts'
import { type Credential, hashIdOf, type PasswordUser } from './credential.ts'
import { VerifierKey } from './verifier-key.ts'
import {
  decodeVerifiers,
  encodeVerifiers,
  hashTagOf,
  KEY_RECORD,
  passwordTagOf,
  recordKeyOf,
  storedUserOf,
} from './verifier-records.ts'

export interface StoredVerifiersOptions {
  records: RecordStore
  /** `cluster.secret`. Without one, nothing is stored. */
  secrets: readonly string[]
  /** `plugins.storeVerifiers`. If false, nothing is stored, and what was stored is erased. */
  isEnabled: boolean
  /** False in a worker, which leaves deletions to its main process. */
  deletes: boolean
  clock: Clock
  log: Logger
}

const DAY_MS = 24 * 3_600_000
/** The pause between two steps. A step handles at most `BATCH_MAX` new verifiers, changed users and swept records. */
const STEP_MS = 100
const BATCH_MAX = 100
const RETRY_MS = 1_000
/** Maximum number of queued writes, and of queued deletions. A later login or sweep makes up for a dropped one. */
const PENDING_MAX = 100_000
/** Nodes and listeners may have different users files or databases, and so different hashes for one name. */
const HASHES_PER_USER_MAX = 4
/** No node knows that a user has left all files and databases, so such a verifier expires unless a login renews it. */
const UNUSED_DAYS_MAX = 400
const RENEW_DAYS = 30
/** The first sweep waits until the clients have returned. */
const FIRST_SWEEP_MS = 3_600_000
/** A node without a secret warns once it has this many verifiers, whose loss would delay logins by about 10 s. */
const WARN_FROM = 100

/**
 * The password verifiers in the record store. They are only a cache: reads use the local replica, and writes happen in
 * the background, so no login waits for a quorum.
 */
export class StoredVerifiers {
  readonly #options: StoredVerifiersOptions
  readonly #records: RecordStore
  /** Null if this node stores no verifiers. */
  readonly #key: VerifierKey | null
  /** The verifiers to write, by record. */
  readonly #pending = new Map<string, Credential>()
  /** The records whose stored user has changed. */
  readonly #changed: RecordKey[] = []
  /** The `hashId`s of the first verifiers that were not stored for lack of a secret. */
  readonly #unstored = new Set<string>()
  /** The sweep in progress, which finds the outdated records that no change has announced. */
  #sweep: { after: RecordPosition | null } | null = null
  readonly #steps: BackgroundTask
  readonly #sweeps: BackgroundTask
  readonly #unwatch: () => void
  #storedTotal = 0

  private constructor(options: StoredVerifiersOptions, key: VerifierKey | null) {
    this.#options = options
    this.#records = options.records
    this.#key = key
    this.#steps = new BackgroundTask(options.clock, () => this.#round())
    this.#sweeps = new BackgroundTask(options.clock, () => this.#beginSweep())
    this.#unwatch = options.records.watch((changed) => this.#onChange(changed))
    if (options.deletes) this.#sweeps.wake(options.isEnabled ? FIRST_SWEEP_MS : 0)
    if (key !== null) this.#steps.wake(0)
  }

  static async start(options: StoredVerifiersOptions): Promise<StoredVerifiers> {
    const { records, secrets, isEnabled, log } = options
    const key = isEnabled && secrets.length > 0 ? await VerifierKey.open(records, secrets, log) : null
    return new StoredVerifiers(options, key)
  }

  /** Returns whether the password is right, or null if there is no verifier for the user's hash. */
  verify(credential: Credential): boolean | null {
    const key = this.#key?.current
    if (!key || !fitsRecord(credential)) return null
    const tag = hashTagOf(key, credential.hashId)
    const record = this.#records.get(recordKeyOf(credential))
    const verifier = decodeVerifiers(record?.value).find(({ hashTag }) => hashTag.equals(tag))
    if (verifier === undefined) return null
    if (!timingSafeEqual(verifier.passwordTag, passwordTagOf(key, credential.digest))) return false
    if (credential.provider !== 'builtin' && this.#today - verifier.day >= RENEW_DAYS) this.add(credential)
    return true
  }

  /** Queues the verifier of a right password. */
  add(credential: Credential): void {
    if (this.#key === null) return this.#reportUnstored(credential)
    if (this.#pending.size >= PENDING_MAX || !fitsRecord(credential)) return
    this.#pending.set(`${credential.tenant}\0${recordKeyOf(credential).name}`, credential)
    this.#steps.wake(STEP_MS)
  }

  /** Tries for at most `msMax` to write one last batch. */
  async stop(msMax: number): Promise<void> {
    this.#steps.stop()
    this.#sweeps.stop()
    const last = Promise.resolve(this.#steps.running).then(() => this.#step())
    await within(this.#options.clock, msMax, last)
    this.#unwatch()
  }

  collect(sink: MetricSink): void {
    const records = this.#records
    const stored = records.loaded ? records.count('verifiers') - records.count('verifiers', KEY_RECORD.tenant) : 0
    sink.gauge('flockmq_auth_verifiers', 'Users with a password verifier in the cluster.', stored)
    sink.gauge('flockmq_auth_verifiers_pending', 'Password verifiers that wait to be stored.', this.#pending.size)
    sink.counter(
      'flockmq_auth_verifiers_stored_total',
      'Password verifiers that this node has stored.',
      this.#storedTotal,
    )
  }

  get #today(): number {
    return Math.max(0, Math.floor(this.#options.clock.now() / DAY_MS))
  }

  #reportUnstored({ hashId }: Credential): void {
    const { isEnabled, log } = this.#options
    if (!isEnabled || this.#unstored.size === WARN_FROM || this.#unstored.has(hashId)) return
    const { size } = this.#unstored.add(hashId)
    const message = 'Password verifiers are not stored, so logins are slow after a restart: set cluster.secret'
    if (size === 1) log.info({}, message)
    else if (size === WARN_FROM) log.warn({ users: size }, message)
  }

  #onChange(changed: readonly RecordKey[] | null): void {
    if (this.#key === null) return
    if (
      changed === null ||
      changed.some(({ table, tenant }) => table === 'verifiers' && tenant === KEY_RECORD.tenant)
    ) {
      this.#key.invalidate()
      this.#steps.wake(0)
    }
    for (const { table, tenant, name } of changed ?? []) {
      if (table !== 'users' || !this.#options.deletes || this.#changed.length >= PENDING_MAX) continue
      this.#changed.push(recordKeyOf({ provider: 'builtin', tenant, user: name }))
      this.#steps.wake(STEP_MS)
    }
  }

  /** A node erases only once, so that it does not keep undoing the writes of nodes with the other setting. */
  #beginSweep(): number | null {
    this.#sweep ??= { after: null }
    this.#steps.wake(0)
    return this.#options.isEnabled ? DAY_MS : null
  }

  async #round(): Promise<number | null> {
    if (!(await this.#step())) return RETRY_MS
    return this.#pending.size + this.#changed.length > 0 || this.#sweep !== null ? STEP_MS : null
  }

  /** Resolves with false if the step must be repeated later. Never rejects. */
  async #step(): Promise<boolean> {
    if (!this.#records.loaded || !this.#records.writable) return false
    try {
      await this.#key?.maintain(this.#pending.size > 0)
      const key = this.#key?.current ?? null
      if (key !== null) await this.#writePending(key)
      await this.#deleteOutdated(this.#changed.splice(-BATCH_MAX).flatMap((each) => this.#records.get(each) ?? []))
      await this.#sweepPage()
      return key !== null || this.#pending.size === 0
    } catch (err) {
      this.#options.log.debug({ err }, 'Cannot update the stored password verifiers: retrying')
      return false
    }
  }

  async #writePending(key: KeyObject): Promise<void> {
    const batch: [id: string, credential: Credential][] = []
    for (const entry of this.#pending) if (batch.push(entry) === BATCH_MAX) break
    const current = batch.filter(([, each]) => each.provider !== 'builtin' || this.#hashIdOf(each) === each.hashId)
    const conflicts = await this.#write(current.map(([, credential]) => this.#writeOf(key, credential)))
    const retried = new Set(conflicts.map((index) => current[index]![0]))
    this.#storedTotal += current.length - conflicts.length
    for (const [id, credential] of batch) {
      if (!retried.has(id) && this.#pending.get(id)?.hashId === credential.hashId) this.#pending.delete(id)
    }
  }

  #writeOf(key: KeyObject, credential: Credential): RecordWrite {
    const recordKey = recordKeyOf(credential)
    const record = this.#records.get(recordKey)
    const hashTag = hashTagOf(key, credential.hashId)
    const verifiers = [
      { day: this.#today, hashTag, passwordTag: passwordTagOf(key, credential.digest) },
      ...decodeVerifiers(record?.value).filter((other) => !other.hashTag.equals(hashTag)),
    ]
    const value = encodeVerifiers(verifiers.slice(0, credential.provider === 'builtin' ? 1 : HASHES_PER_USER_MAX))
    return { ...recordKey, value, expected: record?.version ?? 0 }
  }

  /** The key sorts first, so erasing makes all verifiers useless with its first page. */
  async #sweepPage(): Promise<void> {
    if (this.#sweep === null || this.#steps.isStopped) return
    const { after } = this.#sweep
    if (after === null && !this.#options.isEnabled) await this.#records.sync()
    const { records, next } = this.#records.scan({ table: 'verifiers', after, limit: BATCH_MAX })
    await this.#deleteOutdated(records)
    this.#sweep = next && { after: next }
  }

  async #deleteOutdated(records: readonly StoredRecord[]): Promise<void> {
    const writes = new Map<string, RecordWrite>()
    for (const { table, tenant, name, version } of records.filter((record) => this.#isOutdated(record))) {
      writes.set(`${tenant}\0${name}`, { table, tenant, name, value: null, expected: version })
    }
    await this.#write([...writes.values()])
  }

  #isOutdated(record: StoredRecord): boolean {
    if (!this.#options.isEnabled) return true
    const key = this.#key?.current
    if (!key || record.tenant === KEY_RECORD.tenant) return false
    const [newest] = decodeVerifiers(record.value)
    if (newest === undefined) return true
    const user = storedUserOf(record)
    if (user === null) return this.#today - newest.day > UNUSED_DAYS_MAX
    return !newest.hashTag.equals(hashTagOf(key, this.#hashIdOf(user)))
  }

  /** Returns the `hashId` that a stored user has now. */
  #hashIdOf(user: PasswordUser): string {
    const record = this.#records.get({ table: 'users', tenant: user.tenant, name: user.user })
    return hashIdOf(user, (record && decodeUser(record).passwordHash) ?? '')
  }

  /** Returns the indexes of the writes that were skipped, because another process had changed their record. */
  async #write(writes: readonly RecordWrite[]): Promise<number[]> {
    return writes.length === 0 ? [] : (await this.#records.write(writes, { onConflict: 'skip' })).conflicts
  }
}

/** A users file or a database may have names that the record store refuses. */
function fitsRecord(user: PasswordUser): boolean {
  const { name } = recordKeyOf(user)
  return Buffer.byteLength(name) <= RECORD_LIMITS.nameBytesMax && !/\p{Cs}/u.test(name)
}
