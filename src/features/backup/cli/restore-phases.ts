import type { Problem } from '../../../api/problems.ts'
import { apiRequestTo } from '../../../command/api-client.ts'
import { EXIT, exitAfterOutput } from '../../../command/exit.ts'
import { type ShowFlags, show } from '../../../command/output.ts'
import { printFailure } from '../../../command/report-error.ts'
import { type Target, targetOf } from '../../../command/target.ts'
import type { RestorePhase, RestoreState } from '../restore/control.ts'
import { RESTORE_LEASE_MS } from '../restore/state.ts'
import { withRetries } from './batch-sender.ts'

export interface PhaseOptions {
  target: Target
  backup: string
  /** The tenants whose clients are refused during the restore, or null for all. */
  refused: readonly string[] | null
  /** The tenants that the backup is complete for, or null if it is a cluster's. */
  covered: readonly string[] | null
  retryMsMax: number
}

const SIGNALS = { SIGHUP: 129, SIGINT: 130, SIGTERM: 143 } as const
/** How long a failed or interrupted check tries to lift its barrier. */
const ABANDON_MS_MAX = 5_000
const UNPROTECTED =
  'Clients are not refused during this restore, because the cluster is not fully upgraded: keep them away until it ends'

/** Reports the phases of one run of `flockmq restore` to the cluster, which refuses clients until the last one. */
export class RestorePhases {
  readonly #options: PhaseOptions
  #phase: RestorePhase | null = null
  #isSupported = true
  #pending: Promise<unknown> = Promise.resolve()
  /** What the node still refuses after the restore has finished. */
  refusals: readonly string[] = []

  constructor(options: PhaseOptions) {
    this.#options = options
  }

  /** True if the cluster keeps refusing clients when the command ends now. */
  get leavesBarrier(): boolean {
    return this.#isSupported && this.#phase === 'writing'
  }

  /** Runs a restore, and lifts its barrier if it ends or is interrupted before it writes. */
  async around<Result>(restore: () => Promise<Result>): Promise<Result> {
    const interrupted = async (signal: keyof typeof SIGNALS) => {
      await this.#abandon()
      if (this.leavesBarrier) printFailure(`Interrupted. ${BARRIER_ADVICE}`)
      exitAfterOutput(SIGNALS[signal])
    }
    for (const signal of Object.keys(SIGNALS)) process.once(signal, interrupted)
    const renewals = setInterval(() => this.#renew(), RESTORE_LEASE_MS / 4)
    try {
      await this.enter('checking')
      return await restore()
    } finally {
      clearInterval(renewals)
      await this.#abandon()
      for (const signal of Object.keys(SIGNALS)) process.off(signal, interrupted)
    }
  }

  async enter(phase: RestorePhase, retryMsMax = this.#options.retryMsMax): Promise<void> {
    const { refused, covered } = this.#options
    if (!this.#isSupported || this.#phase === phase || (phase !== 'finished' && refused?.length === 0)) return
    // A run that was interrupted during its check must not raise the barrier again.
    if (this.#phase === 'abandoned') return await new Promise(() => {})
    const before = this.#phase
    if (phase !== 'finished') this.#phase = phase
    const sent = this.#pending.then(() => this.#send(phase, phase === 'finished' ? covered : refused, retryMsMax))
    this.#pending = sent.catch(() => {})
    const state = await sent
    this.#phase = phase
    this.#isSupported = state?.isEnabled === true
    if (!this.#isSupported && before === null && phase === 'checking') printFailure(UNPROTECTED)
    if (phase === 'writing' && state !== null && state.unreachable.length > 0)
      printFailure(`These nodes have not confirmed that they refuse clients: ${state.unreachable.join(', ')}`)
    if (phase === 'finished') this.refusals = state?.refusals ?? []
  }

  /** Keeps the lease while the check reads a part of the file that it does not send. Any batch renews it. */
  #renew(): void {
    if (this.#phase !== 'checking' || !this.#isSupported) return
    const { target, backup } = this.#options
    const request = { to: 'restore', params: { backup }, body: new Uint8Array(0), msMax: RESTORE_LEASE_MS }
    // The check's own requests report a node that has failed.
    apiRequestTo(target, 'POST /restore/{backup}', { ...request, query: { dryRun: 'true' } }).catch(() => {})
  }

  async #abandon(): Promise<void> {
    if (this.#phase !== 'checking') return
    await this.enter('abandoned', ABANDON_MS_MAX).catch(() => printFailure(BARRIER_ADVICE))
  }

  /** Returns null if the node is of a release that lacks the route. */
  async #send(
    phase: RestorePhase,
    tenants: readonly string[] | null,
    retryMsMax: number,
  ): Promise<RestoreState | null> {
    const { target, backup } = this.#options
    const request = { to: 'restore', params: { backup }, body: { phase, tenants: tenants && [...tenants] } }
    try {
      const retry = { retryMsMax, wasReached: () => true, onRetry: printFailure }
      return await withRetries(retry, () => apiRequestTo(target, 'PUT /restores/{backup}', request))
    } catch (error) {
      if (((error as Error).cause as Partial<Problem> | undefined)?.status === 404) return null
      throw error
    }
  }
}

export const BARRIER_ADVICE =
  'Clients are refused until you run the restore again, or give it up with `flockmq restore --cancel`. If nothing was written, an upgraded cluster admits them by itself'

/** Runs `flockmq restore --cancel`. */
export async function cancelRestores(flags: ShowFlags): Promise<number> {
  const state = await apiRequestTo(targetOf(flags), 'DELETE /restores', { to: 'cancel restores' })
  const lines = ['No restore refuses clients any more. What has been restored stays.', ...state.refusals]
  show(flags, state, () => lines.map((line) => `${line}\n`).join(''))
  return EXIT.ok
}
