import { setTimeout as delay } from 'node:timers/promises'
import type { Problem } from '../../../api/problems.ts'
import type { Query } from '../../../api-client/client.ts'
import { errorMessage } from '../../../base/errors.ts'
import { apiRequestTo } from '../../../command/api-client.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import type { Target } from '../../../command/target.ts'
import type { RecordFormat } from '../format/index.ts'
import type { RestoreBatch } from '../restore/batches.ts'
import { type RestoreOptions, RestoreReport } from '../restore/report.ts'

export interface BatchSenderOptions extends Omit<RestoreOptions, 'continued' | 'unfinished'> {
  format: RecordFormat
  target: Target
  /** Maximum time in ms for which a restore keeps retrying one batch of records. */
  retryMsMax: number
  /**
   * Whether the node that receives the restore has responded before. If it has not, a connection error most likely
   * means that its address is wrong.
   */
  wasReached: boolean
  onRetry(message: string): void
  onSent(records: number): void
}

const IN_FLIGHT_MAX = 3
/**
 * The timeout of one restore request. It is long because a batch needs up to four consecutive Raft commits, and the
 * node may wait for each until its own timeout.
 */
const REQUEST_MS_MAX = 60_000
const RETRY_DELAY_MS = 500
/**
 * Number of retries of a restore request that are not shown to the user. Brief failures are normal on a node that has
 * just started.
 */
const SILENT_RETRIES = 3
const RETRIED_CODES = ['OVERLOADED', 'NOT_LEADER', 'EPOCH_MISMATCH']

/** Sends the batches of a restore to one node, a few at a time, and adds up their reports. */
export class BatchSender {
  readonly report: RestoreReport
  readonly #options: BatchSenderOptions
  readonly #inFlight: Promise<void>[] = []
  readonly #stopped = new AbortController()
  #stage: RestoreBatch['stage'] | null = null
  #wasReached: boolean

  constructor(options: BatchSenderOptions) {
    this.report = new RestoreReport(options.format)
    this.#options = options
    this.#wasReached = options.wasReached
  }

  /**
   * Starts sending one batch of a restore, and resolves without waiting for its response. Rejects if an earlier batch
   * has failed.
   */
  async send(batch: RestoreBatch): Promise<void> {
    if (batch.continued || batch.stage !== this.#stage) await this.flush()
    else if (this.#inFlight.length >= IN_FLIGHT_MAX) await this.#inFlight.shift()
    this.#stage = batch.stage
    const sent = this.#sendWithRetries(batch)
    // This empty handler only prevents an unhandled rejection. A failure is still thrown later, when the promise is
    // awaited.
    sent.catch(() => {})
    this.#inFlight.push(sent)
  }

  async flush(): Promise<void> {
    await Promise.all(this.#inFlight.splice(0))
  }

  /** Stops the restore from resending batches whose request has failed. */
  stop(): void {
    this.#stopped.abort()
  }

  async #sendWithRetries({ stage, block, records, continued, unfinished }: RestoreBatch): Promise<void> {
    const { target, backup, replace, dryRun, startConnectors, retryMsMax, onRetry, onSent } = this.#options
    const { format, tenant, redirectBacklog = [], replaceFirstUser, publishOverdue } = this.#options
    const option = format.types.find(({ name }) => name === stage)?.option
    const flag = (isSet?: boolean) => (isSet ? 'true' : null)
    const query: Query<'POST /restore/{backup}'> = {
      replace: flag(replace),
      dryRun: flag(dryRun),
      startConnectors: flag(startConnectors),
      continued: flag(continued),
      unfinished: flag(unfinished),
      replaceFirstUser: flag(replaceFirstUser),
      publishOverdue: flag(publishOverdue && option === 'publishOverdue'),
      tenant,
      redirectBacklog: option === 'redirectBacklog' && redirectBacklog.length > 0 ? redirectBacklog.join(',') : null,
    }
    const request = { to: 'restore', params: { backup }, query, body: block, msMax: REQUEST_MS_MAX }
    const retry = { retryMsMax, onRetry, wasReached: () => this.#wasReached, signal: this.#stopped.signal }
    this.report.merge(await withRetries(retry, () => apiRequestTo(target, 'POST /restore/{backup}', request)))
    this.#wasReached = true
    onSent(records)
  }
}

interface RetryOptions extends Pick<BatchSenderOptions, 'retryMsMax' | 'onRetry'> {
  wasReached(): boolean
  signal?: AbortSignal
}

/** Repeats a request of a restore while it fails temporarily. */
export async function withRetries<Result>(
  { retryMsMax, onRetry, wasReached, signal }: RetryOptions,
  request: () => Promise<Result>,
): Promise<Result> {
  let untilMs = performance.now() + retryMsMax
  for (let attempt = 0; ; attempt++) {
    try {
      return await request()
    } catch (error) {
      if (signal?.aborted || !mayRetry(error, wasReached())) throw error
      const isProgress = ((error as Error).cause as Partial<Problem> | undefined)?.unfinished === true
      if (isProgress) untilMs = performance.now() + retryMsMax
      else if (performance.now() >= untilMs) {
        throw new CommandError(
          EXIT.failed,
          `No progress for ${retryMsMax / 1000} s (--timeout): ${errorMessage(error)}`,
        )
      }
      if (attempt === SILENT_RETRIES) onRetry(`${errorMessage(error)}; retrying`)
      if (isProgress) continue
    }
    await delay(RETRY_DELAY_MS, undefined, { signal })
  }
}

function mayRetry(error: unknown, wasReached: boolean): boolean {
  const { status, code } = ((error as Error).cause ?? {}) as Partial<Problem>
  // The request failed without an HTTP status. Retry it only if the cause is a network error (one that has a `code`)
  // and the node has responded to an earlier request.
  if (status === undefined) return code !== undefined && wasReached
  return status >= 503 || RETRIED_CODES.includes(code ?? '')
}
