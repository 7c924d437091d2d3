/** Decides from the devices' observations whether they were served. It does no I/O. */

/** The CONNACK codes that refuse a login for good: bad credentials, not authorized and banned. */
const DENIALS = [0x86, 0x87, 0x8a]

export interface Login {
  user: string
  host: string
  /** False for a revoked certificate, an old password or a deleted user. */
  isValid: boolean
  /** The reason code of the CONNACK, or null if none arrived. */
  code: number | null
  sessionPresent: boolean
}

export interface Reading {
  messages: string[]
  /** Whether a marker arrived that was published after all other messages. Only then is an absent one lost. */
  isComplete: boolean
}

/** What one run of `devices.js` has observed. A message is identified by its topic. */
export interface Visit {
  logins: Login[]
  acknowledged: string[]
  queue: Reading
  stream: Reading
  /** The messages that were acknowledged after the readings. They stay queued during the next step. */
  backlog: string[]
  errors: string[]
}

export interface Verdict {
  /** What no retry or remedy can undo. */
  violations: string[]
  /** Why some device was not served this time. */
  outages: string[]
}

export class Checker {
  readonly #acknowledged = new Set<string>()
  readonly #received = new Set<string>()
  readonly #sessions = new Set<string>()

  get acknowledged(): number {
    return this.#acknowledged.size
  }

  check({ logins, acknowledged, queue, stream, backlog, errors }: Visit): Verdict {
    const verdict: Verdict = { violations: [], outages: [...errors] }
    for (const login of logins) this.#checkLogin(login, verdict)
    for (const message of acknowledged) this.#acknowledged.add(message)
    for (const message of queue.messages) this.#received.add(message)
    this.#checkReading('queue', queue.isComplete, this.#received, verdict)
    this.#checkReading('stream', stream.isComplete, new Set(stream.messages), verdict)
    for (const message of backlog) this.#acknowledged.add(message)
    return verdict
  }

  #checkLogin({ user, host, isValid, code, sessionPresent }: Login, { violations, outages }: Verdict): void {
    if (code !== 0) {
      const response = code === null ? 'no CONNACK' : `0x${code.toString(16)}`
      if (isValid || code === null || !DENIALS.includes(code)) outages.push(`${user} got ${response} from ${host}`)
    } else if (!isValid) {
      violations.push(`${host} accepted the ended login of ${user}`)
    } else {
      if (this.#sessions.has(user) && !sessionPresent) violations.push(`${host} lacks the session of ${user}`)
      this.#sessions.add(user)
    }
  }

  #checkReading(name: string, isComplete: boolean, found: ReadonlySet<string>, { violations, outages }: Verdict): void {
    const lost = [...this.#acknowledged].filter((message) => !found.has(message))
    if (!isComplete) outages.push(`The ${name} was not read to its end`)
    else if (lost.length > 0)
      violations.push(`The ${name} lacks ${lost.length} of the acknowledged messages, first ${lost[0]}`)
  }
}
