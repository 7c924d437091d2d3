import { Type } from '@sinclair/typebox'
import { NEXT } from '../../api/paging.ts'
import { choice, field, list, nullable, object, optional, TEXT, warned } from '../../api/schema.ts'
import { GROUP_OPTIONS } from '../../groups/definition.ts'
import { QUEUE, QUEUE_DETAILS } from '../queues/schemas.ts'

export const NAME = field('string', 'The NAME in `$share/NAME/FILTER`: up to 128 letters, digits and _ . : @ -')
export const FILTER = field('string', GROUP_OPTIONS.filter.sentence)

function describe(option: { sentence: string; default: unknown; absent?: string; allowed?: string }): string {
  const allowed = option.allowed === undefined ? '' : ` Values: ${option.allowed}.`
  return `${option.sentence}${allowed} Default: ${option.absent ?? option.default}.`
}

function settingsWith<Name extends 'integer' | 'string'>(numeric: Name | readonly Name[]) {
  const { messagesMax, bytesMax, dropPolicy, orderKey, window, ackTimeoutSeconds, attemptsMax, requireAcks } =
    GROUP_OPTIONS
  return {
    messagesMax: field(numeric, describe(messagesMax)),
    bytesMax: field(numeric, describe(bytesMax)),
    dropPolicy: choice(dropPolicy.choices, { type: 'string', description: describe(dropPolicy) }),
    orderKey: field('string', describe(orderKey)),
    window: field(numeric, describe(window)),
    ackTimeoutSeconds: field(numeric, describe(ackTimeoutSeconds)),
    attemptsMax: field(numeric, describe(attemptsMax)),
    requireAcks: field('boolean', describe(requireAcks)),
    deadLetterPause: field('boolean', describe(GROUP_OPTIONS.deadLetterPause)),
  }
}

/** As in the configuration file, a number may be text with a unit, such as `1GiB` or `2m`. */
export const CHANGES = optional(settingsWith(['integer', 'string']))

const DEFINITION = {
  tenant: TEXT,
  name: NAME,
  filter: FILTER,
  subscription: field('string', 'What workers subscribe to. It is also the name of the queue.'),
  ...settingsWith('integer'),
  state: choice(['starting', 'collecting'], { type: 'string' }),
  createdAt: Type.String({ format: 'date-time' }),
  declaredBy: list(
    TEXT,
    'The nodes whose configuration file defines the group. If any do, the API can only apply a waiting limit.',
  ),
  ...optional({ error: field('string', 'Why `queue` is null.') }),
}

export const GROUP = warned({ ...DEFINITION, queue: nullable(QUEUE_DETAILS) })
export const GROUPS = object({ groups: list(warned({ ...DEFINITION, queue: nullable(QUEUE) })), next: NEXT })
