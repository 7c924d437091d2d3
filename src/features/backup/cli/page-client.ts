import { setTimeout as delay } from 'node:timers/promises'
import type { Problem } from '../../../api/problems.ts'
import { errorMessage } from '../../../base/errors.ts'
import { readBounded } from '../../../base/io/bounded-read.ts'
import { isLoopback } from '../../../base/net/loopback.ts'
import { apiRequestTo, openApiStream } from '../../../command/api-client.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import type { Target } from '../../../command/target.ts'
import { type BackupOrigin, type BackupPage, decodePage, ORIGIN_HEADERS } from '../pages.ts'

export interface PageClientOptions {
  /**
   * The nodes from which the backup can be fetched: first the one that the user selected, then the fallbacks in case it
   * fails.
   */
  targets: readonly Target[]
  /** The tenant to back up, or null for the cluster. */
  tenant: string | null
  /** If false, the messages of streams are left out. */
  withHistory?: boolean
  /** How long to keep retrying the request for one page of the backup, in ms. */
  retryMsMax: number
  signal: AbortSignal
  onRetry(message: string): void
}

/** Far above the size of a page, which the node limits. It only stops a server that is not FlockMQ. */
const PAGE_BYTES_MAX = 256 * 1024 * 1024
/**
 * The timeout for fetching one page of a backup. It is longer than the node's own timeout for reading from storage, so
 * that the user sees the node's error instead of a bare timeout.
 */
const REQUEST_MS_MAX = 20_000
const DISCOVERY_MS_MAX = 3_000
const RETRY_DELAY_MS = 500

/** Fetches the pages of a backup from the cluster. If a request fails, it is retried on the next node. */
export class PageClient {
  readonly #options: PageClientOptions
  #current = 0

  constructor(options: PageClientOptions) {
    this.#options = options
  }

  /** The node that served the last page. */
  get target(): Target {
    return this.#options.targets[this.#current]!
  }

  async read(cursor: string | null): Promise<BackupPage & { origin: BackupOrigin }> {
    const { targets, retryMsMax, signal, onRetry } = this.#options
    const untilMs = performance.now() + retryMsMax
    const reported = new Set<number>()
    for (;;) {
      try {
        return await this.#fetch(targets[this.#current]!, cursor)
      } catch (error) {
        signal.throwIfAborted()
        if (!this.#mayRetry(error, cursor)) throw error
        if (performance.now() >= untilMs) {
          throw new CommandError(
            EXIT.failed,
            `No progress for ${retryMsMax / 1000} s (--timeout): ${errorMessage(error)}`,
          )
        }
        if (!reported.has(this.#current)) onRetry(`${errorMessage(error)}; retrying`)
        reported.add(this.#current)
      }
      // Retry on the next node only after the backup's first page has been fetched. Later requests carry a cursor that
      // names the cluster, so a node of a different cluster is detected.
      if (cursor !== null) this.#current = (this.#current + 1) % targets.length
      await delay(RETRY_DELAY_MS, undefined, { signal })
    }
  }

  #mayRetry(error: unknown, cursor: string | null): boolean {
    if (this.#current > 0) return true
    const { status, code } = ((error as Error).cause ?? {}) as Partial<Problem>
    // An error without an HTTP status means that the node is unreachable. If that happens on the backup's first
    // request, the address is probably wrong, so fail instead of retrying.
    if (status === undefined) return cursor !== null
    return status >= 503 || code === 'NOT_LEADER' || code === 'EPOCH_MISMATCH'
  }

  async #fetch(target: Target, cursor: string | null): Promise<BackupPage & { origin: BackupOrigin }> {
    const { tenant, withHistory = true, signal } = this.#options
    const attempt = new AbortController()
    const abort = () => attempt.abort()
    const timer = setTimeout(abort, REQUEST_MS_MAX)
    signal.addEventListener('abort', abort)
    try {
      signal.throwIfAborted()
      const response = await openApiStream(
        target,
        'GET /backup/pages',
        {
          to: 'read the backup',
          scope: tenant,
          query: { after: cursor, history: withHistory ? null : 'false', usage: 'true' },
        },
        attempt.signal,
      )
      const bytes = await readBounded(response, PAGE_BYTES_MAX).catch((error) => {
        throw new CommandError(EXIT.failed, `The response of ${target.api} was cut off: ${errorMessage(error)}`)
      })
      const {
        [ORIGIN_HEADERS.id]: id,
        [ORIGIN_HEADERS.foundedMs]: founded,
        [ORIGIN_HEADERS.timeMs]: time,
      } = response.headers
      const timeMs = Number(time) || undefined
      if (typeof id !== 'string')
        throw new CommandError(
          EXIT.failed,
          `The response of ${target.api} lacks the header ${ORIGIN_HEADERS.id}: check that no proxy removes it`,
        )
      return { ...decodePage(bytes), origin: { id, foundedMs: Number(founded) || 0, timeMs } }
    } finally {
      clearTimeout(timer)
      signal.removeEventListener('abort', abort)
    }
  }
}

/** Returns the API URLs of the cluster's other nodes. It returns none if the token may not list the members. */
export async function discoverApis(target: Target): Promise<string[]> {
  const options = { to: 'list the members', msMax: DISCOVERY_MS_MAX }
  const members = (await apiRequestTo(target, 'GET /members', options).catch(() => null))?.members ?? []
  const others = members.filter(({ self, state, roles }) => !self && state === 'alive' && roles.includes('api'))
  const details = await Promise.all(
    others.map(({ id }) => apiRequestTo(target, 'GET /members/{id}', { ...options, params: { id } }).catch(() => null)),
  )
  return details.flatMap((member) => {
    const listener = member?.status?.listeners?.find(({ name }) => name === 'api')
    return (member && listener && reachableUrl(listener.address, member.address, target.api)) ?? []
  })
}

/**
 * Returns the URL at which this command can reach a member's API, or null if the token should not be sent there.
 * @param listener the URL that the member listens on, possibly with a wildcard address
 * @param gossip the member's gossip address, as `host:port`
 * @param selected the URL of the node that the user selected
 */
export function reachableUrl(listener: string, gossip: string, selected: string): string | null {
  if (!URL.canParse(listener)) return null
  const url = new URL(listener)
  const { protocol, hostname } = new URL(selected)
  const host = gossip.slice(0, gossip.lastIndexOf(':'))
  if (url.hostname === '0.0.0.0' || url.hostname === '[::]') url.hostname = host
  // A loopback address that another node advertises is usable only if the whole cluster runs on this machine.
  if (isLoopback(url.hostname) && !(isLoopback(host) && isLoopback(hostname))) return null
  return url.protocol === protocol ? url.origin : null
}
