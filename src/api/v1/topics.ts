import { MESSAGE_OUTPUT, quote } from '../../admin/messages/dto.ts'
import type { SharedGroups } from '../../admin/topics/groups.ts'
import type { MessageSample, MessageSamples } from '../../admin/topics/samples.ts'
import { GROUP_PAGE_MAX, LEVEL_PAGE_MAX, MEMBERS_LISTED_MAX } from '../../admin/topics/service.ts'
import type { TopicTree } from '../../admin/topics/tree.ts'
import type { Clock } from '../../base/clock.ts'
import { BrokerError } from '../../base/errors.ts'
import { hasWildcard, isShared, isValidTopicFilter } from '../../base/topic.ts'
import { PREVIEW_BYTES } from '../../mqtt/sampling/live-tree.ts'
import { SAMPLE_MESSAGES_MAX, SAMPLE_PAYLOAD_BYTES } from '../../mqtt/sampling/reservoir.ts'
import type { ApiRequest, ApiRoute, EventSink } from '../index.ts'
import { tenantOf } from './messages.ts'
import { withPayload } from './retained.ts'
import { field, list, object, orNull, SILENT, TEXT } from './session-schemas.ts'
import { invalid } from './sessions.ts'

/** Interval at which the API sends a new sample of published messages on a streaming response. */
const SAMPLE_MS = 500
const LEVELS_DEFAULT = 100
const GROUPS_DEFAULT = 50

const LEVEL = object({
  name: field('string', 'The last level of the topic. It may be empty.'),
  topic: TEXT,
  hasChildren: field('boolean', 'Whether there are topics below this one.'),
  retained: field('boolean', 'Whether this topic has a retained message.'),
  live: {
    anyOf: [object({ messages: field('integer'), messagesPerSecond: { type: 'number' } }), { type: 'null' }],
    description: 'The traffic on this topic and below it since counting began, or null if there was none.',
  },
  latest: {
    anyOf: [MESSAGE_OUTPUT, { type: 'null' }],
    description: `The newest known message on this topic, with at most ${PREVIEW_BYTES} bytes of its payload. On a busy topic it may be a few seconds old.`,
  },
})
const LEVELS = object({
  levels: list(LEVEL),
  next: orNull('string', 'Pass as `from` to get the next page. null on the last page.'),
  complete: field(
    'boolean',
    'False if some live topics are missing, because there are too many topics or their names are too long.',
  ),
  retainedError: orNull('string', 'Why the retained topics are missing, or null if they are included.'),
  silent: SILENT,
})
const SAMPLE = object({
  messages: {
    ...list(MESSAGE_OUTPUT),
    description: `All matching messages, or a random sample of about ${SAMPLE_MESSAGES_MAX}. Payloads end after ${SAMPLE_PAYLOAD_BYTES} bytes.`,
  },
  matched: field('integer', 'Number of matching messages since the previous event, sampled or not.'),
  seconds: { type: 'number', description: 'Time since the previous event.' },
  silent: SILENT,
})
const MEMBER = object({
  client: TEXT,
  persistent: field('boolean', 'Whether the member has a persistent session.'),
  node: orNull('string', 'The node that the member is connected to, or null if it is offline.'),
  inFlight: orNull('integer', 'Unacknowledged messages of a persistent member. null for a clean session.'),
})
const GROUP = object({
  subscription: field('string', 'The topic filter with its $share/... or $oshare/... prefix.'),
  group: TEXT,
  filter: TEXT,
  ordered: field('boolean'),
  total: orNull('integer', 'Number of members, or null if currently unknown.'),
  online: orNull('integer', 'Number of connected members, or null if currently unknown.'),
  members: { ...list(MEMBER), description: `At most ${MEMBERS_LISTED_MAX} of the members.` },
  hasQueue: field('boolean', 'Whether messages are queued, which requires a member with a persistent session.'),
  queuedMessages: orNull('integer', 'The backlog, or null if there is no queue or its size is currently unknown.'),
  queuedBytes: orNull('integer', 'Bytes of the queued messages.'),
})

export interface TopicRouteParts {
  tree: TopicTree
  samples: MessageSamples
  groups: SharedGroups
  clock: Clock
}

/** Routes for browsing topics, sampling their messages and listing shared subscriptions. */
export function topicRoutes({ tree, samples, groups, clock }: TopicRouteParts): ApiRoute[] {
  return [
    {
      method: 'GET',
      path: '/tenants/:tenant/topics',
      role: 'read',
      tag: 'messages',
      summary:
        'List one level of the topic tree: topics with retained messages or live traffic. Traffic is counted from the first request to this route until a minute after the last.',
      query: {
        prefix: {
          type: 'string',
          description:
            '`a/b/` lists the level below a/b, and `a/b/c` its names that start with c. Default: the top level.',
        },
        from: { type: 'string', description: 'The first name to list, such as `next` of the previous page.' },
        limit: { type: 'integer', minimum: 1, maximum: LEVEL_PAGE_MAX, default: LEVELS_DEFAULT },
        payload: { type: 'boolean', default: false, description: 'Include payloads. Requires the role `publish`.' },
      },
      result: LEVELS,
      handle: (request) => {
        const { prefix = '', from = '', limit = LEVELS_DEFAULT } = request.query
        if (hasWildcard(prefix) || prefix.includes('\0')) throw invalid('prefix', 'free of wildcards and U+0000')
        if (/[/\0]/.test(from)) throw invalid('from', 'the name of one topic level')
        return tree.level(tenantOf(request), { prefix, from, limit: Number(limit), payloads: withPayload(request) })
      },
    },
    {
      method: 'GET',
      path: '/tenants/:tenant/messages/sample',
      role: 'publish',
      tag: 'messages',
      summary:
        'Stream a sample of the matching messages twice per second. Unlike a subscription, it is cheap at any message rate.',
      query: { filter: { type: 'string', description: 'Topic filter.' } },
      needs: ['filter'],
      result: { sample: SAMPLE },
      stream: (request, sink) =>
        streamSamples(samples.open(tenantOf(request), filterOf(request), !request.holder.isOperator), sink, clock),
    },
    {
      method: 'GET',
      path: '/tenants/:tenant/groups',
      role: 'read',
      tag: 'sessions',
      summary: 'List the shared subscriptions with their members and backlogs.',
      query: {
        after: { type: 'string', description: 'To get the next page, pass the `next` cursor from the previous page.' },
        limit: { type: 'integer', minimum: 1, maximum: GROUP_PAGE_MAX, default: GROUPS_DEFAULT },
      },
      result: object({
        groups: list(GROUP),
        next: orNull('string', 'Pass as `after` to get the next page. null on the last page.'),
        silent: SILENT,
      }),
      handle: (request) => {
        const { after = '', limit = GROUPS_DEFAULT } = request.query
        return groups.list(tenantOf(request), { after, limit: Number(limit) })
      },
    },
  ]
}

function filterOf({ query: { filter = '' } }: ApiRequest): string {
  if (isValidTopicFilter(filter) && !isShared(filter)) return filter
  throw new BrokerError(
    'INVALID_ARGUMENT',
    `Cannot sample messages: ${quote(filter)} is not a valid, non-shared topic filter`,
  )
}

/**
 * Streams samples of published messages to an API client, as one `sample` event per interval. The first event is empty,
 * and confirms that the nodes have started sampling.
 */
async function streamSamples(read: () => Promise<MessageSample>, sink: EventSink, clock: Clock): Promise<() => void> {
  let stopped = false
  let cancel = () => {}
  const poll = async (): Promise<void> => {
    sink.send('sample', await read())
    await sink.waitForDrain()
    if (!stopped) cancel = clock.after(SAMPLE_MS, () => void poll())
  }
  await poll()
  return () => {
    stopped = true
    cancel()
  }
}
