/** `streams lookup`: the time to read one topic's last messages must not grow with the stream. */
import type { Target } from '../../../src/loadgen/spec.ts'
import { count, formatNumber, medianOf, table } from '../../harness/report.ts'
import { createStream, lastTopics, verifyRecorded } from './api.ts'
import { devicesOf, type Load, log, openPublishersOf, publish, verdict, withCluster } from './load.ts'

export interface LookupLoad extends Load {
  topics: number
  messages: number
}

const LAST = 100
/** The topics that are queried. Each is queried once, so that no query finds its predecessor's blocks in a cache. */
const PROBES = 60
/** The first queries only warm up the code. */
const WARM_UP_PROBES = 20
const FACTOR = 10
const GOAL = 2

export function measureLookup(load: LookupLoad): Promise<string> {
  if (load.connections < PROBES || load.messages < Math.max(1.1 * load.topics, 2 * LAST * load.connections))
    throw new Error(`This needs at least ${PROBES} publishers, and enough messages to use every topic`)
  return withCluster(load, async ({ target }) => {
    const streams = [
      { name: 'small', messages: load.messages, times: [] as number[], bytes: 0 },
      { name: 'large', messages: load.messages * FACTOR, times: [] as number[], bytes: 0 },
    ]
    for (const stream of streams) stream.bytes = await fill(target, load, stream.name, stream.messages)
    for (let probe = 0; probe < PROBES; probe++) {
      for (const { name, times } of streams) {
        const topic = probeTopic(name, probe)
        const beganMs = performance.now()
        const found = await lastTopics(target, name, topic, LAST)
        if (probe >= WARM_UP_PROBES) times.push(performance.now() - beganMs)
        if (found.length !== LAST || found.some((each) => each !== topic))
          throw new Error(`The query for ${topic} returned ${found.length} messages, on ${[...new Set(found)]}`)
      }
    }
    const ratio = medianOf(streams[1]!.times) / medianOf(streams[0]!.times)
    const rows = streams.map(({ name, messages, bytes, times }, i) => [
      name,
      ...[count(messages), count(bytes / 1e6), formatNumber(medianOf(times)), formatNumber(Math.max(...times))],
      ...(i === 0 ? [] : verdict(ratio, '<=', GOAL)),
    ])
    return table(['stream', 'messages', 'MB', 'median ms', 'max ms', 'ratio', 'goal'], rows)
  })
}

/**
 * Fills a new stream, and returns its size. The messages of each queried topic are spread over the whole stream, which
 * is the worst case: no two share a block, and every segment has some.
 */
async function fill(target: Target, load: LookupLoad, name: string, messages: number): Promise<number> {
  log(`recording ${count(messages)} messages in the stream ${name}`)
  await createStream(target, { name, filters: [`${name}/#`], partitions: load.partitions })
  const perRound = Math.ceil(messages / LAST / load.connections)
  // A publisher's turn of topics has one probe for every `perRound` messages, and covers all of its devices.
  const publishers = await openPublishersOf(target, load, (publisher) => {
    const devices = devicesOf(publisher, load, load.topics)
    const length = Math.ceil(devices.length / (perRound - 1)) * perRound
    let next = 0
    return Array.from({ length }, (_, i) =>
      i % perRound === publisher % perRound
        ? probeTopic(name, publisher)
        : `${name}/${devices[next++ % devices.length]}/state`,
    )
  })
  await publish(publishers, perRound * LAST * load.connections)
  await publishers.close()
  return (await verifyRecorded(target, name, publishers.acknowledged)).bytes
}

/** The queried topics sort among the others. */
function probeTopic(stream: string, probe: number): string {
  return `${stream}/${probe * 1_601}/probe`
}
