/** Creates and queries streams of the default tenant through the HTTP API. */

import type { Api } from '../../../../bench/harness/api.ts'
import { until } from '../../../../bench/harness/until.ts'
import type { Listed } from './checker.ts'
import type { Identify } from './workload.ts'

const PATH = 'tenants/default/streams'

interface Page {
  messages: (Omit<Listed, 'id' | 'timeMs'> & { payload: string; time: string })[]
  next: string | null
}

/** Returns the stream's id. Retries while the cluster is unavailable, as it is until the feature gate has opened. */
export async function createStream(api: Api, definition: object): Promise<string> {
  let text = ''
  await until('the cluster accepts a stream', async () => {
    const response = await request(api, PATH, definition)
    text = await response.text()
    if (response.ok || response.status === 503) return response.ok
    throw new Error(`Cannot create a stream: ${response.status} ${text}`)
  })
  return (JSON.parse(text) as { id: string }).id
}

export async function listRecords(api: Api, name: string, identify: Identify): Promise<Listed[]> {
  const listed: Listed[] = []
  for (let after = ''; ;) {
    const response = await request(api, `${PATH}/${name}/messages?limit=1000${after}`)
    if (!response.ok) throw new Error(`Cannot query ${name}: ${response.status} ${await response.text()}`)
    const { messages, next } = (await response.json()) as Page
    for (const { topic, partition, offset, payload, time } of messages) {
      listed.push({ id: identify({ topic, payload }), topic, partition, offset, timeMs: Date.parse(time) })
    }
    if (next === null) return listed
    after = `&after=${encodeURIComponent(next)}`
  }
}

export function request({ url, token, fetch = globalThis.fetch }: Api, path: string, body?: object): Promise<Response> {
  const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' }
  return fetch(`${url}/api/v1/${path}`, { headers, ...(body && { method: 'POST', body: JSON.stringify(body) }) })
}
