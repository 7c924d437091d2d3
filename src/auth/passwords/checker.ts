import { setBounded } from '../../base/collections/bounded-map.ts'
import { heapCapacity } from '../../base/collections/capacity.ts'
import { BrokerError } from '../../base/errors.ts'
import type { MetricSink } from '../../base/metrics.ts'
import { TokenBucket } from '../../base/scheduling/token-bucket.ts'
import { type Clock, sleep, within } from '../../base/time/clock.ts'
import { DEFAULT_TENANT } from '../../domain/ids.ts'
import type { AuthRequest, AuthResult } from '../../plugin/contract.ts'
import type { LoginWait } from '../../plugin/login-wait.ts'
import { isGeneratedSecret } from '../generated-secret.ts'
import { badCredentials, refused } from '../identity.ts'
import { costMs, parseStoredPassword, type StoredPassword, verifyIfFast, verifyPassword } from '../password.ts'
import { WorkPool } from '../work-pool.ts'
import { type Credential, credentialOf, type PasswordUser, significantBytes } from './credential.ts'
import { GUESS_INTERVAL_MS, type Guess, GuessLimit, nameDigest } from './guess-limit.ts'
import { OutdatedPasswords, passwordIdOf, type TriedPassword } from './outdated-passwords.ts'
import type { StoredVerifiers } from './stored-verifiers.ts'

export interface PasswordCheckerOptions {
  clock: Clock
  /** Maximum number of concurrent slow hashes. Each occupies a thread. */
  hashesMax?: number | undefined
  /** Maximum number of queued hashes. Further logins that need one are refused with 0x89 (Server busy). */
  hashesWaitingMax?: number | undefined
  /** Computes a slow hash. By default it runs on a thread. */
  verify?: typeof verifyPassword
}

/** The options of a provider that checks passwords. */
export interface PasswordProviderOptions extends PasswordCheckerOptions {
  /** A checker that is shared with other providers. Its owner reports its metrics. By default the provider has its own. */
  passwords?: PasswordChecker | undefined
  /** False if a user name cannot name a tenant. Default true. */
  tenantFromUser?: boolean | undefined
}

export interface PasswordCheck extends PasswordUser {
  /** Finds a tenant other than `default` that has this user. Absent if a user name cannot select a tenant. */
  otherTenant?: (() => string | null) | undefined
  /** Null if the user is unknown or has no password. */
  stored: StoredPassword | null
  /** The cost of the provider's slowest hash, which the time of a refusal must hide. */
  slowestMs: number
  /** Identifies the user to the guess limit, if several names may select it. */
  account?: string | undefined
  /** A login that has a password. */
  request: Pick<AuthRequest, 'password' | 'address' | 'clientId'> & Partial<Pick<AuthRequest, 'username'>>
  wait: LoginWait | undefined
}

interface Attempt extends Guess, TriedPassword, Pick<PasswordCheck, 'stored' | 'slowestMs'> {
  readonly credential: Credential
  readonly password: Uint8Array
}

/** Each kind has its own queue, so that the others do not wait behind a fleet's first logins. */
type HashKind = 'first' | 'returning' | 'guess' | 'recheck'

/** Maximum refused logins per second for which the other tenants are searched. */
const SEARCHES_PER_SECOND = 5
/** A login is refused as busy after waiting this long, so that a client with the usual timeout of 30 s learns why. */
const LOGIN_WAIT_MS_MAX = 20_000
const HASHES_MAX = 2
const HASHES_WAITING_MAX = 4_096
/** Maximum number of logins that wait for the hash of another login of their user. */
const FOLLOWERS_MAX = 50_000
/** Maximum number of verifiers in memory, and of remembered wrong passwords. */
const REMEMBERED_MAX = 100_000
/** A refusal takes a multiple of the slowest hash's estimated cost, so that it also hides a hash on a slower machine. */
const REFUSAL = { factor: 3, msMin: 10, msMax: 4_000 }
/** A queued recheck waits until other logins have needed no hash for `quietMs`, or have had this many on each thread. */
const RECHECK_PAUSE = { quietMs: 250, hashes: 19 }

const BUSY = refused(0x89, 'Cannot check the password: too many logins are queued; try again later')

/** Checks the passwords of logins, with at most one slow hash for each user and password. See ../README.md. */
export class PasswordChecker {
  readonly #pool: WorkPool
  /** Set once the node's storage is open. */
  storedVerifiers: StoredVerifiers | null = null
  readonly #clock: Clock
  readonly #verify: typeof verifyPassword
  readonly #guesses: GuessLimit
  /** The verifiers that this process has computed: the right password's digest, by `hashId`. */
  readonly #verifiers = new Map<string, string>()
  /** The digests of the credentials that were refused. */
  readonly #wrong = new Map<string, true>()
  readonly #outdated = new OutdatedPasswords()
  /** The outdated passwords that wait to be hashed again, because their user has a new hash. */
  readonly #rechecks: WorkPool
  /** The rechecks in flight, by the credential's digest. A device's retries share one. */
  readonly #rechecking = new Map<string, Promise<boolean>>()
  /** Counts the hashes other than rechecks. `endedMs` is the monotonic time at which the last one ended. */
  readonly #urgent = { pending: 0, ended: 0, endedMs: Number.NEGATIVE_INFINITY }
  /** The hash in flight for each account that the guess limit does not apply to. */
  readonly #hashing = new Map<string, Promise<boolean>>()
  #followers = 0
  #hashesTotal = 0
  #guessesTotal = 0
  #isStopped = false
  #searches: TokenBucket | null = null

  constructor({ clock, hashesMax, hashesWaitingMax, verify = verifyPassword }: PasswordCheckerOptions) {
    this.#clock = clock
    this.#verify = verify
    this.#guesses = new GuessLimit(clock, LOGIN_WAIT_MS_MAX)
    const limits = {
      clock,
      runningMax: hashesMax ?? HASHES_MAX,
      waitingMax: hashesWaitingMax ?? HASHES_WAITING_MAX,
      // A hash outlasts its client, whose next attempt then finds the verifier.
      waitMsMax: Number.POSITIVE_INFINITY,
    }
    this.#pool = new WorkPool(limits)
    this.#rechecks = new WorkPool(limits)
  }

  /**
   * Returns the result of `accept` if the password is right, and otherwise a refusal. Only a success can be synchronous.
   * `accept` may run later, so it must check that the user's stored hash has not changed.
   */
  check<Decision>(check: PasswordCheck, accept: () => Decision): Decision | Promise<Decision | AuthResult> {
    const { provider, tenant, user, stored, slowestMs, request } = check
    const isGenerated = stored !== null && isGeneratedSecret(stored)
    if (isGenerated && verifyIfFast(stored, request.password!)) return accept()
    const startedMs = this.#clock.monotonic()
    const account = nameDigest(check.account ?? `${provider}\0${tenant}\0${user}`)
    const outcome = this.#attempt({
      account,
      passwordId: passwordIdOf(account, request.password!),
      isGuessable: stored !== null && !isGenerated,
      address: request.address,
      clientDigest: nameDigest(request.clientId),
      stored,
      slowestMs,
      credential: credentialOf(check, stored, request.password!),
      // A copy, so that a queued hash does not retain the CONNECT packet.
      password: new Uint8Array(significantBytes(stored, request.password!)),
    })
    if (outcome === true) return accept()
    check.wait?.begin()
    return this.#refusalOf(outcome, startedMs, check).then((refusal) => refusal ?? accept())
  }

  /** Creates the verifier of a password that has just been set, so that its first login needs no hash. */
  passwordSet(user: PasswordUser, storedHash: string, password: string): void {
    this.#learn(credentialOf(user, parseStoredPassword(storedHash), Buffer.from(password)))
  }

  /** Drops the queued hashes, which would keep the process alive. */
  stop(): void {
    this.#isStopped = true
  }

  collect(sink: MetricSink): void {
    const pool = this.#pool
    const { queue } = this.#guesses
    sink.gauge('flockmq_auth_hashes_running', 'Password hashes being computed.', pool.running)
    sink.gauge('flockmq_auth_hashes_waiting', 'Password hashes queued.', pool.waiting + this.#rechecks.waiting)
    sink.counter('flockmq_auth_hashes_total', 'Slow password hashes computed.', this.#hashesTotal)
    sink.counter(
      'flockmq_auth_hashes_refused_total',
      'Logins refused because the queue of hashes or of guesses was full.',
      pool.refusedTotal + queue.refusedTotal + this.#rechecks.refusedTotal,
    )
    sink.counter('flockmq_auth_guesses_total', 'Wrong passwords, without repeats.', this.#guessesTotal)
    sink.gauge('flockmq_auth_guesses_waiting', 'Logins that wait for the guess limit.', queue.waiting)
    this.storedVerifiers?.collect(sink)
  }

  /** Returns whether the password is right. Rejects with OVERLOADED if it was not checked. */
  #attempt(attempt: Attempt): boolean | Promise<boolean> {
    if (this.#wrong.has(attempt.credential.digest)) return false
    if (this.#outdated.has(attempt)) return this.#recheck(attempt)
    const guesses = this.#guesses
    if (guesses.appliesTo(attempt)) {
      // While the queue is idle it is this login's turn, and a right password does not use it up.
      if (guesses.queue.running === 0 && this.#withoutHash(attempt)) return this.#record(attempt, true)
      return guesses.inTurn(attempt, () => this.#takeTurn(attempt))
    }
    const isRight = this.#withoutHash(attempt)
    if (isRight !== null) return this.#record(attempt, isRight)
    const inFlight = this.#hashing.get(attempt.account)
    if (inFlight !== undefined) return this.#follow(attempt, inFlight)
    const hash = this.#hashUrgently(attempt, guesses.isReturning(attempt) ? 'returning' : 'first').finally(() =>
      this.#hashing.delete(attempt.account),
    )
    this.#hashing.set(attempt.account, hash)
    return hash
  }

  /** Checks a password that an earlier hash of its user refused. It is no new guess, and is probably still wrong. */
  #recheck(attempt: Attempt): boolean | Promise<boolean> {
    const known = this.#withoutHash(attempt)
    if (known !== null) return this.#record(attempt, known)
    return this.#rechecks.run(attempt.credential.tenant, async () => {
      if (this.#withoutHash(attempt) === null) await this.#yieldToUrgent()
      const { digest } = attempt.credential
      const hash = this.#rechecking.getOrInsertComputed(digest, () => this.#hash(attempt, 'recheck'))
      return await hash.finally(() => this.#rechecking.delete(digest))
    })
  }

  async #yieldToUrgent(): Promise<void> {
    const urgent = this.#urgent
    const endedMax = urgent.ended + RECHECK_PAUSE.hashes * this.#rechecks.running
    while (this.#rechecks.waiting > 0 && urgent.ended < endedMax && !this.#isStopped) {
      const nowMs = this.#clock.monotonic()
      if (urgent.pending === 0 && nowMs - urgent.endedMs >= RECHECK_PAUSE.quietMs) return
      await this.#sleepUntil(nowMs + RECHECK_PAUSE.quietMs)
    }
  }

  /** Waits for another hash of the same user, which leaves either a verifier or a mark of the guess limit. */
  async #follow(attempt: Attempt, hash: Promise<boolean>): Promise<boolean> {
    if (this.#followers === FOLLOWERS_MAX) throw new BrokerError('OVERLOADED', BUSY.reason)
    this.#followers++
    await hash.finally(() => this.#followers--)
    return this.#attempt(attempt)
  }

  async #takeTurn(attempt: Attempt): Promise<boolean> {
    if (this.#wrong.has(attempt.credential.digest)) return false
    const { stored, slowestMs } = attempt
    // A verifier must not allow more guesses than two threads could hash.
    const intervalMs = Math.max(GUESS_INTERVAL_MS, slowestMs / 2, stored === null ? 0 : costMs(stored) / 2)
    const nextTurnMs = this.#clock.monotonic() + intervalMs
    const known = this.#withoutHash(attempt)
    const isRight = known === null ? await this.#hashUrgently(attempt, 'guess') : this.#record(attempt, known)
    if (!isRight) await this.#sleepUntil(nextTurnMs)
    return isRight
  }

  /** Returns whether the password is right, or null if that takes a slow hash. */
  #withoutHash({ stored, password, credential }: Attempt): boolean | null {
    if (stored === null || this.#wrong.has(credential.digest)) return false
    const known = verifyIfFast(stored, password) ?? this.storedVerifiers?.verify(credential) ?? null
    if (known !== null) return known
    const digest = this.#verifiers.get(credential.hashId)
    if (digest === undefined) return null
    // The digests depend on the secret salt, so the time of this comparison reveals nothing.
    if (digest !== credential.digest) return false
    this.#learn(credential)
    return true
  }

  #hashUrgently(attempt: Attempt, kind: HashKind): Promise<boolean> {
    this.#urgent.pending++
    return this.#hash(attempt, kind).finally(() => {
      this.#urgent.pending--
      this.#urgent.ended++
      this.#urgent.endedMs = this.#clock.monotonic()
    })
  }

  #hash(attempt: Attempt, kind: HashKind): Promise<boolean> {
    const compute = async (): Promise<boolean> => {
      if (this.#isStopped) throw new BrokerError('OVERLOADED', BUSY.reason)
      // The client may have logged in on another node meanwhile.
      let isRight = this.#withoutHash(attempt)
      if (isRight === null) {
        isRight = await this.#verify(attempt.stored!, attempt.password)
        this.#hashesTotal++
        if (isRight) this.#learn(attempt.credential)
      }
      return this.#record(attempt, isRight)
    }
    return this.#pool.run(attempt.credential.tenant, compute, kind)
  }

  #learn(credential: Credential): void {
    setBounded(this.#verifiers, credential.hashId, credential.digest, REMEMBERED_MAX)
    this.storedVerifiers?.add(credential)
  }

  #record(attempt: Attempt, isRight: boolean): boolean {
    const isRepeat = !isRight && this.#outdated.has(attempt)
    if (!isRepeat) this.#guesses.record(attempt, isRight)
    // The refusal of an unknown user says nothing about the password that it will be created with.
    if (attempt.stored !== null) this.#outdated.record(attempt, isRight)
    if (isRight) return true
    if (!isRepeat) this.#guessesTotal++
    setBounded(this.#wrong, attempt.credential.digest, true, heapCapacity(REMEMBERED_MAX))
    return false
  }

  /** Resolves with null if the password is right, and otherwise with the refusal, once that is due. */
  async #refusalOf(
    outcome: false | Promise<boolean>,
    startedMs: number,
    check: PasswordCheck,
  ): Promise<AuthResult | null> {
    const isRight = outcome && (await within(this.#clock, LOGIN_WAIT_MS_MAX, outcome).catch(nullIfOverloaded))
    if (isRight) return null
    const refusalMs = Math.min(REFUSAL.msMax, Math.max(REFUSAL.msMin, REFUSAL.factor * check.slowestMs))
    // The diagnosis precedes the wait, so that the time of the refusal does not reveal it.
    const refusal = isRight === null ? BUSY : this.#diagnose(check)
    // A busy node also makes its clients wait, because their retries would take the CPU from the hashes.
    await this.#sleepUntil(startedMs + (isRight === null ? LOGIN_WAIT_MS_MAX : refusalMs))
    return refusal
  }

  #diagnose({ tenant, user, stored, request, otherTenant }: PasswordCheck): AuthResult {
    if (stored !== null) return badCredentials({ cause: 'the password is wrong' })
    const cause = `tenant ${tenant} has no such user, or none with a password`
    if (otherTenant === undefined || request.username !== user || tenant !== DEFAULT_TENANT)
      return badCredentials({ cause })
    const nowMs = this.#clock.monotonic()
    const other = (this.#searches ??= new TokenBucket(SEARCHES_PER_SECOND, nowMs)).tryTake(nowMs) ? otherTenant() : null
    const hint = `${cause}; another tenant's user must log in as TENANT/USER`
    return badCredentials(other === null ? { cause: hint } : { cause: hint, login: `${other}/${user}` })
  }

  async #sleepUntil(dueMs: number): Promise<void> {
    const leftMs = Math.ceil(dueMs - this.#clock.monotonic())
    if (leftMs > 0) await sleep(this.#clock, leftMs)
  }
}

function nullIfOverloaded(error: unknown): null {
  if (error instanceof BrokerError && error.code === 'OVERLOADED') return null
  throw error
}

export function collectUserCount(sink: MetricSink, users: number): void {
  sink.gauge('flockmq_auth_users', 'Users in the users file, or in the cluster with auth builtin.', users)
}
