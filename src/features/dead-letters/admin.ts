import type { Output } from '../../api/schema.ts'
import { BrokerError, errorMessage } from '../../base/errors.ts'
import { formatEventTime } from '../../base/time/civil-time.ts'
import type { Clock } from '../../base/time/clock.ts'
import {
  type DeadLetterClient,
  type Edited,
  type GroupKey,
  groupInbox,
  type InboxKey,
  type Redeliver,
} from '../../inbox/index.ts'
import { quote, showMessage } from '../messages/dto.ts'
import type { DEAD_LETTERS } from './schemas.ts'

export type DeadLetterView = Output<typeof DEAD_LETTERS>['deadLetters'][number]

/** An inbox with dead letters. */
export interface DeadLetterSource {
  key: InboxKey
  /** Names the owner in an error, such as `connector "hook"`. */
  label: string
  /** Required for a dead-letter queue. A group returns its dead letters to its own queue. */
  redeliver?: Redeliver
  /** The warning of a retry that has returned any message. */
  retryWarning?: string
}

const OVERTAKEN =
  'Later jobs have overtaken the retried ones, which now run out of order. Where order matters most, give the group `--attempts 0` (`attemptsMax: 0`), so that a failing job keeps its place.'
const QUEUE_FULL = 'The queue is full, so some dead letters were kept. Retry them once it has space.'

export function groupSource(group: GroupKey): DeadLetterSource {
  const key = { tenant: group.tenant, inbox: groupInbox(group) }
  return { key, label: `group ${quote(group.group)}`, retryWarning: OVERTAKEN }
}

/** Lists, retries and deletes dead letters of every kind. A `sequence` of null means all of them. */
export class DeadLetterAdmin {
  readonly #deadLetters: DeadLetterClient
  readonly #clock: Clock

  constructor(deadLetters: DeadLetterClient, clock: Clock) {
    this.#deadLetters = deadLetters
    this.#clock = clock
  }

  async list(
    { key }: DeadLetterSource,
    page: { after: number; limit: number },
    payload: boolean,
  ): Promise<Output<typeof DEAD_LETTERS>> {
    const { entries, more, total, purgeMark } = await this.#deadLetters.list(key, page)
    const deadLetters = entries.map(({ sequence, failure, message, qos, retain }): DeadLetterView => {
      const { attempts, reason, client, failedAtMs, extension: { cause, detail } = {} } = failure
      const error = payload && detail ? `${cause}: ${detail}` : cause
      const time = formatEventTime(this.#clock, failedAtMs)
      const shown = showMessage({ ...message, qos, retain }, this.#clock, payload)
      return { sequence, attempts, reason, client, time, ...(error && { error }), message: shown }
    })
    return { deadLetters, total, purgeMark, next: more ? String(entries.at(-1)!.sequence) : null }
  }

  async retry(source: DeadLetterSource, sequence: number | null): Promise<{ retried: number; warnings: string[] }> {
    const { key, label, redeliver, retryWarning } = source
    const edited = await (redeliver === undefined
      ? this.#deadLetters.edit(key, 'retry', sequence)
      : this.#deadLetters.redeliver(key, sequence, redeliver))
    const { messages, isFull, error } = edited
    if (messages === 0 && isFull) {
      const remedy = 'retry once it has space, or raise its limits'
      throw new BrokerError('CONFLICT', `The queue of ${label} is full, so its dead letters were kept: ${remedy}`)
    }
    if (messages === 0 && error !== undefined) {
      const problem = `The retry failed, so the dead letters of ${label} were kept: ${errorMessage(error)}`
      throw new BrokerError('CONFLICT', problem, { cause: error })
    }
    checkFound(source, sequence, edited)
    const warnings = [
      messages > 0 && retryWarning,
      isFull && QUEUE_FULL,
      error !== undefined && `Some dead letters were kept, because their retry failed: ${errorMessage(error)}`,
    ]
    return { retried: messages, warnings: warnings.filter((each) => typeof each === 'string') }
  }

  /** @param mark keeps the dead letters that have arrived since this purge mark */
  async purge(source: DeadLetterSource, mark: string | undefined): Promise<{ deleted: number }> {
    if (mark === undefined) return await this.delete(source, null)
    return { deleted: (await this.#deadLetters.purge(source.key, mark)).messages }
  }

  async delete(source: DeadLetterSource, sequence: number | null): Promise<{ deleted: number }> {
    const edited = await this.#deadLetters.edit(source.key, 'delete', sequence)
    checkFound(source, sequence, edited)
    return { deleted: edited.messages }
  }
}

function checkFound({ label }: DeadLetterSource, sequence: number | null, { messages }: Edited): void {
  if (messages > 0 || sequence === null) return
  const owner = label[0]!.toUpperCase() + label.slice(1)
  throw new BrokerError('NOT_FOUND', `${owner} has no dead letter ${sequence}: it may have been retried or deleted`)
}
