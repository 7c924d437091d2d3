import type { Output } from '../../api/schema.ts'
import { BrokerError } from '../../base/errors.ts'
import { formatEventTime } from '../../base/time/civil-time.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { DeadLetterClient, GroupKey } from '../../inbox/index.ts'
import { quote, showMessage } from '../messages/dto.ts'
import type { DEAD_LETTERS } from './schemas.ts'

export type DeadLetterView = Output<typeof DEAD_LETTERS>['deadLetters'][number]

const OVERTAKEN =
  'Later jobs have overtaken the retried ones, which now run out of order. Where order matters most, give the group `--attempts 0` (`attemptsMax: 0`), so that a failing job keeps its place.'
const QUEUE_FULL = 'The queue is full, so some dead letters were kept. Retry them once it has space.'

/** Lists, retries and deletes the dead letters of declared groups. A `sequence` of null means all of them. */
export class DeadLetterAdmin {
  readonly #deadLetters: DeadLetterClient
  readonly #clock: Clock

  constructor(deadLetters: DeadLetterClient, clock: Clock) {
    this.#deadLetters = deadLetters
    this.#clock = clock
  }

  async list(
    group: GroupKey,
    page: { after: number; limit: number },
    payload: boolean,
  ): Promise<Output<typeof DEAD_LETTERS>> {
    const { entries, more } = await this.#deadLetters.list(group, page)
    const deadLetters = entries.map(({ sequence, failure, message, qos, retain }): DeadLetterView => {
      const { attempts, reason, client, failedAtMs } = failure!
      const shown = showMessage({ ...message!, qos, retain }, this.#clock, payload)
      return { sequence, attempts, reason, client, time: formatEventTime(this.#clock, failedAtMs), message: shown }
    })
    return { deadLetters, next: more ? String(entries.at(-1)!.sequence) : null }
  }

  async retry(group: GroupKey, sequence: number | null): Promise<{ retried: number; warnings: string[] }> {
    const { messages, isFull } = await this.#edit(group, 'retry', sequence)
    return { retried: messages, warnings: [...(messages > 0 ? [OVERTAKEN] : []), ...(isFull ? [QUEUE_FULL] : [])] }
  }

  async delete(group: GroupKey, sequence: number | null): Promise<{ deleted: number }> {
    return { deleted: (await this.#edit(group, 'delete', sequence)).messages }
  }

  async #edit(
    group: GroupKey,
    edit: 'retry' | 'delete',
    sequence: number | null,
  ): Promise<{ messages: number; isFull: boolean }> {
    const edited = await this.#deadLetters.edit(group, edit, sequence)
    if (edited.isFull && edited.messages === 0) {
      throw new BrokerError(
        'CONFLICT',
        `The queue of group ${quote(group.group)} is full, so its dead letters were kept: retry once it has space, or raise its limits`,
      )
    }
    if (edited.messages > 0 || sequence === null) return edited
    throw new BrokerError(
      'NOT_FOUND',
      `Group ${quote(group.group)} has no dead letter ${sequence}: it may have been retried or deleted`,
    )
  }
}
