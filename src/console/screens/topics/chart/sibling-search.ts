/**
 * Searches for a topic's siblings with bounded work, however many there are. The topic tree knows the live and retained
 * ones, and only the stream knows those that have nothing but history.
 */
import { call, readStream } from '../../../api/index.ts'
import type { Stream } from '../../stream/common.tsx'
import { isWanted, searchedLevels, withLevel } from './siblings.ts'

/** Limits what one source adds, so that a level with many siblings does not hide those of the others. */
const FOUND_MAX = 20
/** How many of the stream's newest messages are read without a search text, and with one. */
const RECENT_MESSAGES = 2000
const SEARCHED_MESSAGES = 200_000
/** A filter that matches few messages can read the whole stream, so its scan is stopped after this time. */
const LEVEL_SCAN_MS = 1500

/** Reports siblings whose differing level contains `text`, as it finds them. The cheap sources come first. */
export async function searchSiblings(
  { tenant, name }: Stream,
  topic: string,
  text: string,
  signal: AbortSignal,
  onFound: (topics: string[]) => void,
): Promise<void> {
  const params = { tenant, name }
  const found = new Set<string>()
  const levels = topic.split('/')
  const add = (topics: readonly string[], max = FOUND_MAX) => {
    const wanted = [...new Set(topics)].filter((each) => !found.has(each) && isWanted(topic, each, text)).slice(0, max)
    for (const each of wanted) found.add(each)
    if (wanted.length > 0) onFound([...found])
  }
  const listed = async (prefix: string, limit: number) => {
    const input = { params: { tenant }, query: { prefix, limit } }
    return (await call('GET /tenants/{tenant}/topics', input, signal)).levels
  }
  const searchTree = async (at: number) => {
    // The tree lists the names of one level. Whether the rest of the topic exists below a name takes another request.
    for (const level of await listed([...levels.slice(0, at), text].join('/'), FOUND_MAX)) {
      const candidate = withLevel(topic, at, level.name)
      if (candidate === topic || found.has(candidate)) continue
      const leaf = level.topic === candidate ? level : level.hasChildren ? (await listed(candidate, 1))[0] : undefined
      if (leaf?.topic === candidate && leaf.latest !== null) add([candidate])
    }
  }
  const scan = async (filter: string, limit: number, ...deadline: AbortSignal[]) => {
    const enough = new AbortController()
    const stop = AbortSignal.any([enough.signal, ...deadline])
    const target = found.size + FOUND_MAX
    const input = { params, query: { filter, fields: 'qos', order: 'newest', limit } } as const
    try {
      await readStream(
        'GET /tenants/{tenant}/streams/{name}/fields',
        input,
        AbortSignal.any([signal, stop]),
        ({ event, data }) => {
          if (event === 'rows')
            add(
              data.rows.map((row) => row.topic),
              target - found.size,
            )
          if (found.size === target) enough.abort()
        },
      )
    } catch (error) {
      if (!stop.aborted) throw error
    }
  }

  const searched = text.includes('/') ? [] : searchedLevels(topic)
  // A filter that begins with `$` can be a shared or stream subscription, which the node rejects.
  if (text !== '' && !text.startsWith('$')) for (const at of searched) await scan(withLevel(topic, at, text), 1)
  for (const at of searched) await searchTree(at)
  const sameDepth = levels.map((level, at) => (at === 0 && level.startsWith('$') ? level : '+')).join('/')
  if (text !== '') return await scan(sameDepth, SEARCHED_MESSAGES)
  await scan(sameDepth, RECENT_MESSAGES, AbortSignal.timeout(4 * LEVEL_SCAN_MS))
  for (const at of searched) await scan(withLevel(topic, at, '+'), RECENT_MESSAGES, AbortSignal.timeout(LEVEL_SCAN_MS))
}
