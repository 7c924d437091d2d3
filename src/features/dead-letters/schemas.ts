import { Type } from '@sinclair/typebox'
import { MESSAGE_OUTPUT } from '../../api/message-schemas.ts'
import { NEXT } from '../../api/paging.ts'
import { choice, field, list, object, optional } from '../../api/schema.ts'
import { FAILURE_REASONS } from '../../inbox/index.ts'
import { PURGE_MARK } from '../queues/schemas.ts'

export const DEAD_LETTERS = object({
  deadLetters: list(
    object({
      sequence: field('integer', 'The number of the dead letter. In a group, the position that it had in the queue.'),
      attempts: field('integer'),
      reason: choice(FAILURE_REASONS, { type: 'string', description: 'Why the last attempt failed.' }),
      client: field('string', "In a group, the worker of the last attempt. Otherwise the message's publisher."),
      time: Type.String({ format: 'date-time', description: 'When the last attempt failed.' }),
      ...optional({
        error: field(
          'string',
          'The cause in words, except in a group. Any part that may quote the payload is included only with payloads.',
        ),
      }),
      message: MESSAGE_OUTPUT,
    }),
  ),
  total: field('integer', 'The number of dead letters on all pages.'),
  purgeMark: PURGE_MARK,
  next: NEXT,
})

export const RETRIED = object({
  retried: field('integer', 'The number of messages that are queued or published again.'),
  warnings: list(
    field('string'),
    'Says that later messages have overtaken the retried ones, and why some dead letters were kept.',
  ),
})

export const DELETED = object({ deleted: field('integer', 'The number of deleted messages.') })
