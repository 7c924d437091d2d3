import { Type } from '@sinclair/typebox'
import { MESSAGE_OUTPUT } from '../../api/message-schemas.ts'
import { NEXT as NEXT_PAGE } from '../../api/paging.ts'
import { choice, field, list, object, optional, orNull, SILENT, TEXT, VERSION, warned } from '../../api/schema.ts'
import { NO_SIZE_LIMIT } from '../../domain/stream-size-limit.ts'
import { FIELDS_MAX } from '../../stream/fields/names.ts'

export const NAME = field('string', 'Up to 64 letters, digits and _ - .')

export const FILTERS = list(TEXT, 'The topic filters to record. A message that matches several is recorded once.')

export const SETTINGS = {
  retentionMs: field('integer', 'The age at which messages are deleted. The default is 7 days.'),
  retentionBytes: field(
    'integer',
    `The size above which the oldest messages are deleted. The default, ${NO_SIZE_LIMIT}, means no limit.`,
  ),
  partitions: field('integer', 'The number of partitions, which cannot be changed later. The default is 1.'),
}

const TIMES = {
  oldestAt: orNull('string', 'When the oldest message was recorded, or null if there is none.'),
  newestAt: orNull('string', 'When the newest message was recorded, or null if there is none.'),
}

export const STREAM = warned({
  tenant: TEXT,
  name: TEXT,
  id: field('string', 'Changes when a stream is deleted and created again.'),
  version: VERSION,
  filters: FILTERS,
  ...SETTINGS,
  state: choice(['starting', 'recording', 'restoring'], { type: 'string' }),
  createdAt: Type.String({ format: 'date-time' }),
  declaredBy: list(
    TEXT,
    'The nodes whose configuration file defines the stream. If any do, the API can only apply a waiting limit.',
  ),
  messages: orNull('integer', 'Null if the partitions could not be read.'),
  bytes: orNull('integer', 'The stored size before replication. Null if the partitions could not be read.'),
  ...TIMES,
  ...optional({ error: field('string', 'Why the partitions could not be read.') }),
})

export const STREAMS = object({ streams: list(STREAM), next: NEXT_PAGE })

export const STREAM_DETAIL = object({
  ...STREAM.properties,
  partitionStatus: list(
    object({
      partition: field('integer'),
      firstOffset: field('integer'),
      nextOffset: field('integer'),
      messages: field('integer'),
      bytes: field('integer'),
      ...TIMES,
      leader: orNull('string', 'The node that leads the partition, or null if it is unknown.'),
    }),
  ),
})

export const UPDATED = object({
  ...STREAM.properties,
  expiring: object(
    { messages: field('integer'), bytes: field('integer') },
    { description: 'An estimate of what is deleted because the retention was lowered.' },
  ),
})

const NEXT = orNull(
  'string',
  'Cursor for the next page, or null after the last. A page may be short or empty and still have a next one.',
)

export const RECORDS = object({
  messages: list(
    object({
      ...MESSAGE_OUTPUT.properties,
      time: Type.String({ format: 'date-time', description: 'When the stream recorded the message.' }),
      partition: field('integer'),
      offset: field('integer', 'The position in the partition.'),
    }),
  ),
  next: NEXT,
  ...optional({
    gap: field('boolean', 'True if messages after the cursor have expired or are lost. Only with the oldest first.'),
  }),
})

const ROW = {
  time: Type.String({ format: 'date-time', description: 'When the message was recorded, or the interval begins.' }),
  topic: TEXT,
}

const VALUE_ROW = object({
  ...ROW,
  values: list(
    field(['number', 'string', 'boolean', 'null']),
    'One per field, and null if it is missing. Objects, arrays, ids and numbers that a double would round are given as their text.',
  ),
})

const INTERVAL_ROW = object({
  ...ROW,
  messages: field('integer'),
  fields: list(
    object({
      count: field(
        'integer',
        'Messages in which the field is a number. If it is 0, the next four are null, unless `steps` holds an earlier value.',
      ),
      min: orNull('number'),
      mean: orNull('number'),
      max: orNull('number'),
      last: orNull('number'),
      missing: field('integer', 'Messages in which the field is absent or null.'),
      invalid: field('integer', 'Messages in which the field is not a number.'),
      ...optional({
        heldMs: field('number', 'With `steps`, for how long the field had a value. `mean` covers this time.'),
      }),
    }),
  ),
})

export const FIELD_EVENTS = {
  start: object({
    from: orNull('string', 'Null if the query has no `from`.'),
    to: field('string', 'The current time if the query has no `to`.'),
    fields: list(TEXT),
    everyMs: orNull('integer'),
    ...optional({ everyMonths: field('integer', 'Set instead of `everyMs` for calendar months and years.') }),
    timeZone: TEXT,
  }),
  rows: object({
    rows: list(Type.Union([VALUE_ROW, INTERVAL_ROW]), 'One per message or, with `every`, per interval and topic.'),
  }),
  gap: object({
    cause: choice(['expired', 'lost'], {
      description: 'Messages are left out: the oldest were deleted during the query, or a recovery had lost some.',
    }),
  }),
  progress: object({
    fraction: field('number', 'The part of the work that is done, from 0 to 1. It never falls.'),
    messages: field('integer', 'Matching messages so far.'),
  }),
  end: object(
    {
      messages: field('integer'),
      rows: field('integer'),
      passes: field('integer', 'Above 1 if an interval had more topics than fit in memory, and was read repeatedly.'),
      fields: list(
        object({
          name: TEXT,
          missing: field('integer'),
          invalid: field('integer', 'Without `every`, only payloads that were too large to parse.'),
          truncated: field('integer', 'Values that were cut because of their length.'),
        }),
      ),
    },
    { description: 'A response without this event is incomplete.' },
  ),
  error: object({ code: TEXT, message: TEXT }),
}

const REPEAT = orNull('string', 'Unless it is null, repeat the request with this value as `after`.')

export const COUNTED = object({
  messages: field('integer', 'Number of messages that this request counted.'),
  next: REPEAT,
})

export const PURGED = object({
  purged: field('integer', 'Number of messages that this request deleted.'),
  next: REPEAT,
})

export const READERS = object({
  readers: list(
    object({
      client: TEXT,
      subscription: field('string', 'The topic filter as the client sent it.'),
      node: orNull('string', 'The node to which the client is connected, or null if it is offline.'),
      lagMessages: field('integer', "Messages after the reader's position, whether or not they match its filter."),
      lagMs: field('integer', 'The age of the oldest of those messages, or 0 if there is none.'),
      missed: orNull('integer', 'Messages that expired unread since the client connected. Null if it is offline.'),
    }),
  ),
  next: NEXT,
  silent: SILENT,
})

export const TOPICS_MAX = 32

const TIME = 'an ISO 8601 date or time (in `timeZone` unless it has an offset), or a duration before now such as -15m'
export const SELECTION = {
  filter: field('string', 'Topic or topic filter. # also matches topics that start with $.'),
  from: field('string', `Selects messages recorded at or after this time: ${TIME}.`),
  to: field('string', `Selects messages recorded before this time: ${TIME}.`),
  timeZone: field('string', 'An IANA name or an offset, for the times in the query and the response. Default: UTC.'),
}
export const ORDER = choice(['oldest', 'newest'], {
  type: 'string',
  default: 'oldest',
  description: 'Which come first.',
})
export const FIELD_SELECTION = {
  ...SELECTION,
  topic: Type.Union([field('string'), list(field('string'))], {
    description: `Narrows the filter to this topic. May be given up to ${TOPICS_MAX} times.`,
  }),
  fields: field(
    'string',
    `Up to ${FIELDS_MAX} names, as in temp,payload.a[0],topic[1]. With \`every\`, the default is payload.`,
  ),
  every: field(
    'string',
    'The length of an interval, from 10ms to 366d, or calendar months or years such as 1mo. Without it, each message is a row.',
  ),
  steps: field('boolean', "With `every`, a value holds until the topic's next one, and the mean is weighted by time."),
  convert: field(
    'boolean',
    'With `every`, booleans, ON, OFF and quoted numbers count as numbers. Default: as `steps`.',
  ),
  order: ORDER,
  limit: Type.Integer({ minimum: 1, description: 'Maximum rows. Not with `every`.' }),
}
