/** Creates and reads streams of the default tenant through the HTTP API. */
import type { Target } from '../../../src/loadgen/spec.ts'
import { request } from '../../harness/api.ts'
import { until } from '../../harness/until.ts'

const PATH = '/api/v1/tenants/default/streams'

interface Definition {
  name: string
  filters: string[]
  retentionBytes?: number
  partitions?: number
}

interface Status {
  messages: number
  bytes: number
  partitionStatus: { nextOffset: number }[]
}

/** Creates a stream. Retries while the cluster is unavailable, as it is until the feature gate has opened. */
export async function createStream(target: Target, definition: Definition): Promise<void> {
  await until(`the cluster accepts the stream ${definition.name}`, async () => {
    const response = await request(apiOf(target), PATH, definition)
    const text = await response.text()
    if (response.ok || response.status === 503) return response.ok
    throw new Error(`Cannot create the stream ${definition.name}: ${response.status} ${text}`)
  })
}

/** Returns a stream's status. Throws unless it has recorded exactly `messages`, including those that have expired. */
export async function verifyRecorded(target: Target, name: string, messages: number): Promise<Status> {
  const status = await get<Status>(target, name)
  const recorded = status.partitionStatus.reduce((sum, { nextOffset }) => sum + nextOffset, 0)
  if (recorded !== messages) throw new Error(`The stream ${name} has recorded ${recorded} messages, not ${messages}`)
  return status
}

/** Returns the topics of the newest messages that match a filter, following the pages until it has `limit` of them. */
export async function lastTopics(target: Target, name: string, filter: string, limit: number): Promise<string[]> {
  const topics: string[] = []
  const query = new URLSearchParams({ filter, order: 'newest' })
  while (topics.length < limit) {
    query.set('limit', String(limit - topics.length))
    const page = await get<{ messages: { topic: string }[]; next: string | null }>(target, `${name}/messages?${query}`)
    topics.push(...page.messages.map(({ topic }) => topic))
    if (page.next === null) break
    query.set('after', page.next)
  }
  return topics
}

async function get<Body>(target: Target, path: string): Promise<Body> {
  const response = await request(apiOf(target), `${PATH}/${path}`)
  if (!response.ok) throw new Error(`Cannot read the stream ${path}: ${response.status} ${await response.text()}`)
  return (await response.json()) as Body
}

function apiOf({ host, apiPort }: Target): { url: string } {
  return { url: `http://${host}:${apiPort}` }
}
