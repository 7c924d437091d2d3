import { Type } from '@sinclair/typebox'
import type { SinkOf } from '../../api/define-route.ts'
import { route, streamRoute } from '../../api/define-route.ts'
import { withPayload } from '../../api/message-schemas.ts'
import { NEXT } from '../../api/paging.ts'
import { field, list, object, SILENT } from '../../api/schema.ts'
import { invalidParameter } from '../../api/validation.ts'
import { BrokerError } from '../../base/errors.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import type { Clock } from '../../base/time/clock.ts'
import { hasWildcard, isShared, isValidTopicFilter } from '../../domain/topic.ts'
import { SAMPLE_MESSAGES_MAX, SAMPLE_PAYLOAD_BYTES } from '../../mqtt/sampling/reservoir.ts'
import { quote } from '../messages/dto.ts'
import type { SharedGroups } from './groups.ts'
import type { MessageSample, MessageSamples } from './samples.ts'
import { FOUND, GROUP, LEVELS, SAMPLE } from './schemas.ts'
import { GROUP_PAGE_MAX, LEVEL_PAGE_MAX } from './service.ts'
import type { TopicTree } from './tree.ts'

/** Interval at which the API sends a new sample of published messages on a streaming response. */
const SAMPLE_MS = 500
const LEVELS_DEFAULT = 100
const GROUPS_DEFAULT = 50

const LIMIT = Type.Integer({ minimum: 1, maximum: LEVEL_PAGE_MAX, default: LEVELS_DEFAULT })
const PAYLOAD = Type.Boolean({ default: false, description: 'Include payloads. Requires the API role `publish`.' })

export interface TopicRouteParts {
  tree: TopicTree
  samples: MessageSamples
  groups: SharedGroups
  clock: Clock
}

/** Routes for browsing topics, sampling their messages and listing shared subscriptions. */
export function topicRoutes({ tree, samples, groups, clock }: TopicRouteParts) {
  return [
    route('GET /tenants/{tenant}/topics', {
      role: 'read',
      tag: 'messages',
      summary:
        'List one level of the topic tree: topics with retained messages or live traffic. Traffic is counted from the first request to this route until a minute after the last.',
      query: {
        prefix: field(
          'string',
          '`a/b/` lists the level below a/b, and `a/b/c` its names that start with c. Default: the top level.',
        ),
        from: field('string', 'The first name to list, such as `next` of the previous page.'),
        limit: LIMIT,
        payload: PAYLOAD,
        counts: Type.Boolean({
          default: false,
          description: 'Count the retained messages of each subtree, which scans them.',
        }),
      },
      result: LEVELS,
      handle: (request) => {
        const { prefix = '', from = '', limit = LEVELS_DEFAULT, counts = false } = request.query
        if (hasWildcard(prefix) || prefix.includes('\0'))
          throw invalidParameter('prefix', 'free of wildcards and U+0000')
        if (/[/\0]/.test(from)) throw invalidParameter('from', 'the name of one topic level')
        const query = { prefix, from, limit, counts, payloads: withPayload(request) }
        return tree.level(request.params.tenant, query, request.checkpoint)
      },
    }),
    route('GET /tenants/{tenant}/topics/search', {
      role: 'read',
      tag: 'messages',
      summary: 'Find the topics with retained messages or live traffic whose name contains a text.',
      query: {
        text: Type.String({ minLength: 1, maxLength: 256, description: 'Any part of the topic, in any case.' }),
        limit: LIMIT,
        payload: PAYLOAD,
      },
      requiredQuery: ['text'],
      result: FOUND,
      handle: (request) => {
        const { text, limit = LEVELS_DEFAULT } = request.query
        if (text === undefined) throw invalidParameter('text', 'given')
        return tree.search(request.params.tenant, { text, limit, payloads: withPayload(request) }, request.checkpoint)
      },
    }),
    streamRoute('GET /tenants/{tenant}/messages/sample', {
      role: 'publish',
      tag: 'messages',
      summary:
        'Stream a sample of the matching messages twice per second. Unlike a subscription, it is cheap at any message rate.',
      query: { filter: field('string', 'Topic filter.') },
      requiredQuery: ['filter'],
      result: { sample: SAMPLE },
      stream: ({ params, query, holder, charge }, sink) => {
        charge.add(SAMPLE_MESSAGES_MAX * SAMPLE_PAYLOAD_BYTES)
        return streamSamples(samples.open(params.tenant, filterOf(query.filter), !holder.isOperator), sink, clock)
      },
    }),
    route('GET /tenants/{tenant}/groups', {
      role: 'read',
      tag: 'sessions',
      summary: 'List the shared subscriptions with their members and backlogs.',
      query: {
        after: field('string', 'To get the next page, pass the `next` cursor from the previous page.'),
        limit: Type.Integer({ minimum: 1, maximum: GROUP_PAGE_MAX, default: GROUPS_DEFAULT }),
      },
      result: object({
        groups: list(GROUP),
        next: NEXT,
        silent: SILENT,
      }),
      handle: (request) => {
        const { after = '', limit = GROUPS_DEFAULT } = request.query
        return groups.list(request.params.tenant, { after, limit })
      },
    }),
  ]
}

function filterOf(filter = ''): string {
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
async function streamSamples(
  read: () => Promise<MessageSample>,
  sink: SinkOf<{ sample: typeof SAMPLE }>,
  clock: Clock,
): Promise<() => void> {
  const polls = new BackgroundTask(clock, async () => {
    sink.send('sample', await read())
    await sink.waitForDrain()
    return SAMPLE_MS
  })
  polls.run()
  await polls.running
  return () => polls.stop()
}
