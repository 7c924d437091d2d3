/** Response schemas of the routes for topics, samples and shared subscriptions. */
import { Type } from '@sinclair/typebox'
import { MESSAGE_OUTPUT } from '../../api/message-schemas.ts'
import { field, list, nullable, object, orNull, SILENT, TEXT } from '../../api/schema.ts'
import { PREVIEW_BYTES } from '../../mqtt/sampling/live-tree.ts'
import { SAMPLE_MESSAGES_MAX, SAMPLE_PAYLOAD_BYTES } from '../../mqtt/sampling/reservoir.ts'
import { MEMBERS_LISTED_MAX } from './service.ts'

export const LEVEL = object({
  name: field('string', 'The last level of the topic. It may be empty.'),
  topic: TEXT,
  hasChildren: field('boolean', 'Whether there are topics below this one.'),
  retained: field('boolean', 'Whether this topic has a retained message.'),
  retainedCount: nullable(
    object({
      topics: field('integer'),
      complete: field('boolean', 'False if the count stopped at its limit, so that there may be more.'),
    }),
    'The retained messages on this topic and below it. null without `counts`, or if there is none below it.',
  ),
  live: Type.Union(
    [
      object({
        topics: field(
          'integer',
          'Topics with recent traffic. One that is published to on several nodes counts once for each.',
        ),
        messages: field('integer'),
        messagesPerSecond: field('number'),
      }),
      Type.Null(),
    ],
    {
      description: 'The traffic on this topic and below it since counting began, or null if there was none.',
    },
  ),
  latest: Type.Union([MESSAGE_OUTPUT, Type.Null()], {
    description: `The newest known message on this topic, with at most ${PREVIEW_BYTES} bytes of its payload. On a busy topic it may be a few seconds old.`,
  }),
})

export const LEVELS = object({
  levels: list(LEVEL),
  next: orNull('string', 'Pass as `from` to get the next page. null on the last page.'),
  complete: field(
    'boolean',
    'False if some live topics are missing, because there are too many topics or their names are too long.',
  ),
  retainedError: orNull('string', 'Why the retained topics are missing, or null if they are included.'),
  silent: SILENT,
})

export const FOUND = object({
  topics: list(Type.Pick(LEVEL, ['topic', 'retained', 'live', 'latest'])),
  complete: field('boolean', 'False if more topics may match, because the result or the scan reached its limit.'),
  retainedError: LEVELS.properties.retainedError,
  silent: SILENT,
})

export const SAMPLE = object({
  // Oldest first.
  messages: list(
    MESSAGE_OUTPUT,
    `All matching messages, or a random sample of about ${SAMPLE_MESSAGES_MAX}. Payloads end after ${SAMPLE_PAYLOAD_BYTES} bytes.`,
  ),
  matched: field('integer', 'Number of matching messages since the previous event, sampled or not.'),
  seconds: field('number', 'Time since the previous event.'),
  silent: SILENT,
})

export const MEMBER = object({
  client: TEXT,
  persistent: field('boolean', 'Whether the member has a persistent session.'),
  node: orNull('string', 'The node that the member is connected to, or null if it is offline.'),
  inFlight: orNull('integer', 'Unacknowledged messages of a persistent member. null for a clean session.'),
})

export const GROUP = object({
  subscription: field('string', 'The topic filter with its $share/... or $oshare/... prefix.'),
  group: TEXT,
  filter: TEXT,
  ordered: field('boolean'),
  total: orNull('integer', 'Number of members, or null if currently unknown.'),
  online: orNull('integer', 'Number of connected members, or null if currently unknown.'),
  members: list(MEMBER, `At most ${MEMBERS_LISTED_MAX} of the members.`),
  hasQueue: field('boolean', 'Whether messages are queued, which requires a member with a persistent session.'),
  queuedMessages: orNull('integer', 'The backlog, or null if there is no queue or its size is currently unknown.'),
  queuedBytes: orNull('integer', 'Bytes of the queued messages.'),
})
