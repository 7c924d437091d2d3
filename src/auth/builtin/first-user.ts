/**
 * Creates the user that the configuration names, once in the life of a cluster. A marker record is written atomically
 * with the user and is never deleted, so the user does not come back after its deletion.
 */
import type { Clock } from '../../base/clock.ts'
import { errorMessage } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import type { RecordStore } from '../../kv/client/record-store.ts'
import type { RecordKey, RecordWrite } from '../../kv/records/index.ts'
import { splitUserName } from '../identity.ts'
import { encodeUser } from './records.ts'

export interface FirstUserOptions {
  /** `NAME` or `TENANT/NAME`, or null for no first user. */
  name: string | null
  passwordHash: string | null
}

const MARKER: RecordKey = { table: 'markers', tenant: '', name: 'first-user' }
const RETRY_MS = 100
/** The interval between warnings. The first one is delayed too, because a cluster needs time to form. */
const WARN_MS = 30_000

/** Returns the problems of the options, one line each. */
export function checkFirstUser({ name, passwordHash }: FirstUserOptions): string[] {
  if ((name === null) !== (passwordHash === null)) return ['set both name and passwordHash, or neither']
  try {
    if (name !== null) userWrite(name, passwordHash, 0)
    return []
  } catch (error) {
    return [errorMessage(error)]
  }
}

export class FirstUser {
  readonly #options: FirstUserOptions
  readonly #records: RecordStore
  readonly #clock: Clock
  readonly #log: Logger
  #warnMs: number
  #isBusy = false
  #stopped = false
  #cancelRetry = () => {}
  #unwatch = () => {}
  #onSettled = () => {}

  constructor(options: FirstUserOptions, records: RecordStore, clock: Clock, log: Logger) {
    this.#options = options
    this.#records = records
    this.#clock = clock
    this.#log = log
    this.#warnMs = clock.monotonic() + WARN_MS
  }

  /** Resolves when the cluster has the marker, or after `waitMsMax`. Attempts continue until {@link stop}. */
  async start(waitMsMax: number): Promise<void> {
    const { name } = this.#options
    if (name === null) return
    // The records are replaced when this node abandons a cluster that it founded, in order to join an older one.
    this.#unwatch = this.#records.watch((changed) => {
      if (changed === null) this.#retry(name)
    })
    let cancel = () => {}
    await new Promise<void>((resolve) => {
      this.#onSettled = resolve
      cancel = this.#clock.after(waitMsMax, resolve)
      void this.#attempt(name)
    })
    cancel()
  }

  stop(): void {
    this.#stopped = true
    this.#unwatch()
    this.#cancelRetry()
  }

  #retry(name: string): void {
    this.#cancelRetry()
    if (!this.#stopped) this.#cancelRetry = this.#clock.after(RETRY_MS, () => void this.#attempt(name))
  }

  async #attempt(name: string): Promise<void> {
    if (this.#isBusy) return this.#retry(name)
    this.#isBusy = true
    try {
      if (this.#records.get(MARKER) === null) await this.#create(name)
      this.#onSettled()
    } catch (error) {
      if (this.#clock.monotonic() >= this.#warnMs) {
        this.#warnMs = this.#clock.monotonic() + WARN_MS
        this.#log.warn({ user: name, reason: errorMessage(error) }, 'Cannot create the first user yet: retrying')
      }
      this.#retry(name)
    }
    this.#isBusy = false
  }

  async #create(name: string): Promise<void> {
    const marker: RecordWrite = { ...MARKER, value: Buffer.from('{}'), expected: 0 }
    const user = userWrite(name, this.#options.passwordHash, Math.floor(this.#clock.now()))
    const { conflicts } = await this.#records.write([marker, { ...user, expected: 0 }])
    if (conflicts.length === 0) this.#log.info({ user: user.name, tenant: user.tenant }, 'Created the first user')
    // A user of that name already exists. It is kept, and must not be created after its deletion either.
    else if (!conflicts.includes(0)) await this.#records.write([marker])
  }
}

function userWrite(login: string, passwordHash: string | null, createdMs: number): RecordWrite {
  const { tenant, user: name } = splitUserName(login)
  return encodeUser({ tenant, name, passwordHash, roles: [], disabled: false, clientId: null, createdMs })
}
