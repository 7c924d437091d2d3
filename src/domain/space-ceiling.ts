/** The ceiling on a tenant's queues and streams while disk space is short. `features/space` computes it. */
import { shellQuote } from '../base/text/shell-quote.ts'
import { parseDeadLetterQueueName } from './dead-letter-inbox.ts'
import { DEFAULT_TENANT, type TenantId } from './ids.ts'
import { QueueFull } from './refusals.ts'

export const BACKLOG_KINDS = ['session', 'group', 'connector', 'dead-letters', 'stream'] as const

/** A queue or a stream, named as the `flockmq` command takes it. */
export interface BacklogName {
  kind: (typeof BACKLOG_KINDS)[number]
  name: string
}

export interface SpaceCeiling {
  /** A queue that stores this much refuses publishers. At 0, so does every stream and dead-letter queue. */
  bytes: number
  /**
   * The ids of the streams, and the inboxes of the dead-letter queues, that have reached the ceiling. Other queues can be
   * too many to list, so each reports its own state.
   */
  stopped: ReadonlySet<string>
  /** The tenant's largest queue or stream. */
  largest: BacklogName
}

/** The ceilings that one process applies. Hot path: a lookup costs one comparison while no tenant has a ceiling. */
export class SpaceCeilings {
  #ceilings: ReadonlyMap<string, SpaceCeiling> = new Map()

  of(tenant: string): SpaceCeiling | undefined {
    return this.#ceilings.size === 0 ? undefined : this.#ceilings.get(tenant)
  }

  replace(ceilings: ReadonlyMap<string, SpaceCeiling>): void {
    this.#ceilings = ceilings
  }
}

/** @param id as in {@link SpaceCeiling.stopped} */
export function isStopped(ceiling: SpaceCeiling | undefined, id: string): ceiling is SpaceCeiling {
  return ceiling !== undefined && (ceiling.bytes === 0 || ceiling.stopped.has(id))
}

export function describeBacklog({ kind, name }: BacklogName): string {
  if (kind === 'dead-letters') return `the dead-letter queue ${JSON.stringify(name)}`
  return `${kind === 'stream' ? 'stream' : `the queue of ${kind}`} ${JSON.stringify(name)}`
}

/** Says how an operator frees the space of a queue or stream. */
export function spaceRemedy(tenant: string, { kind, name }: BacklogName): string {
  const command = (verb: string, argument = shellQuote(name)): string =>
    `\`flockmq ${verb} ${argument}${tenant === DEFAULT_TENANT ? '' : ` --tenant ${tenant}`}\``
  switch (kind) {
    case 'session':
      return `let its client catch up, or end it with ${command('sessions end')}`
    case 'group':
      return `let its workers catch up, delete its dead letters, or empty it with ${command('queues purge')}`
    case 'connector':
      return `let its target catch up, or end it with ${command('connectors delete')}`
    case 'dead-letters': {
      const owner = parseDeadLetterQueueName(name) ?? { kind: 'delayed', name: '' }
      const [feature, which] =
        owner.kind === 'delayed' ? ['delayed', ''] : [`${owner.kind}s`, `${shellQuote(owner.name)} `]
      return `retry its messages, or delete them with ${command(`${feature} dead-letters delete`, `${which}--all`)}`
    }
    case 'stream':
      return `shorten its retention, or empty it with ${command('streams purge')}`
  }
}

/**
 * Returns the error for a publish to a queue or stream that has reached the ceiling. No receiver has the message.
 * @param owner as in {@link QueueFull}
 * @param cause that queue or stream. At a ceiling of 0 it is the tenant's largest, because empty ones stop too.
 */
export function ceilingRefusal(tenant: TenantId, owner: string, cause: BacklogName): QueueFull {
  const error = new QueueFull(owner, true)
  error.message = `Cannot store a message: disk space is short, and ${describeBacklog(cause)} is among the largest; ${spaceRemedy(tenant, cause)}`
  return error
}
