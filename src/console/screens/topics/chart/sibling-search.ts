/**
 * Searches for a topic's siblings with bounded work, however many there are. The topic tree knows the live and retained
 * ones, and only the stream knows those that have nothing but history.
 */
import { call, readStream } from '../../../api/index.ts'
import type { Stream } from '../../streams/common.tsx'
import { isWanted, searchedLevels, withLevel } from './siblings.ts'

/** Per level, so that a level with many siblings does not hide those of the others. */
const FOUND_MAX = 20
const RECENT_MESSAGES = 500
const SCANNED_MESSAGES = 200_000

/** Reports siblings whose differing level contains `text`, as it finds them. */
export async function searchSiblings(
  { tenant, name }: Stream,
  topic: string,
  text: string,
  signal: AbortSignal,
  onFound: (topics: string[]) => void,
): Promise<void> {
  const params = { tenant, name }
  const found = new Set<string>()
  const add = (topics: readonly string[]) => {
    const wanted = [...new Set(topics)].filter((each) => !found.has(each) && isWanted(topic, each, text))
    for (const each of wanted.slice(0, FOUND_MAX)) found.add(each)
    if (wanted.length > 0) onFound([...found])
  }
  const stored = async (filter: string, limit: number) => {
    const query = { filter, order: 'newest', limit } as const
    const { messages } = await call('GET /tenants/{tenant}/streams/{name}/messages', { params, query }, signal)
    return messages.map((message) => message.topic)
  }
  const listed = async (prefix: string, limit: number) => {
    const { levels } = await call(
      'GET /tenants/{tenant}/topics',
      { params: { tenant }, query: { prefix, limit } },
      signal,
    )
    return levels
  }
  const levels = topic.split('/')
  for (const at of searchedLevels(topic)) {
    add(await stored(withLevel(topic, at, '+'), RECENT_MESSAGES))
    if (text.includes('/')) continue
    if (text !== '') add(await stored(withLevel(topic, at, text), 1))
    // The tree lists the names of one level. Whether the rest of the topic exists below a name takes another request.
    for (const level of await listed([...levels.slice(0, at), text].join('/'), FOUND_MAX)) {
      const candidate = withLevel(topic, at, level.name)
      if (candidate === topic || found.has(candidate)) continue
      const leaf = level.topic === candidate ? level : level.hasChildren ? (await listed(candidate, 1))[0] : undefined
      if (leaf?.topic === candidate && leaf.latest !== null) add([candidate])
    }
  }
  if (text === '' || found.size >= FOUND_MAX) return
  const filter = levels.map((level, at) => (at === 0 && level.startsWith('$') ? level : '+')).join('/')
  const query = { filter, fields: 'qos', order: 'newest', limit: SCANNED_MESSAGES } as const
  const enough = new AbortController()
  await readStream(
    'GET /tenants/{tenant}/streams/{name}/fields',
    { params, query },
    AbortSignal.any([signal, enough.signal]),
    ({ event, data }) => {
      if (event === 'rows') add(data.rows.map((row) => row.topic))
      if (found.size >= FOUND_MAX) enough.abort()
    },
  ).catch((error) => {
    if (!enough.signal.aborted) throw error
  })
}
