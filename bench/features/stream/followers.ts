/** `streams followers`: many devices that each read their own topic. */
import { forEachBounded } from '../../../src/loadgen/context.ts'
import { count, formatNumber, table } from '../../harness/report.ts'
import { createStream, verifyRecorded } from './api.ts'
import {
  FILTER,
  type Load,
  log,
  openPublishers,
  publish,
  type Rate,
  Reader,
  rateOf,
  reach,
  STREAM,
  sum,
  topicOf,
  withCluster,
} from './load.ts'

export interface FollowersLoad extends Load {
  devices: number
  messages: number
}

/** Rows of the same table, from separate clusters: ordinary persistent subscriptions, and then subscriptions to a stream. */
export async function measureFollowers(load: FollowersLoad): Promise<string> {
  const queued = await follow(load, false)
  const streamed = await follow(load, true)
  const rows = [...queued, ...streamed].map(({ name, perSecond, cpuMicros, rssMib }) => [
    ...[name, count(perSecond), formatNumber(cpuMicros), count(rssMib)],
    (perSecond / queued[0]!.perSecond).toFixed(2),
  ])
  return table([`${count(load.devices)} devices`, 'messages/s', 'broker CPU, us/message', 'RSS MiB', 'ratio'], rows)
}

function follow(load: FollowersLoad, fromStream: boolean): Promise<(Rate & { name: string; rssMib: number })[]> {
  return withCluster(load, async (cluster) => {
    const { target } = cluster
    const { devices, messages, partitions } = load
    if (fromStream) await createStream(target, { name: STREAM, filters: [FILTER], partitions })
    const publishers = await openPublishers(target, load, devices)
    const readersOf = (name: string) =>
      Array.from({ length: devices }, (_, i) => new Reader(target, i, { name, persistent: true, partitions: 1 }))
    const subscribe = (readers: Reader[], prefix: string) =>
      forEachBounded(readers, (reader, i) => reader.follow(prefix + topicOf(i)))
    /** Measures until the readers have received all that has been published. */
    const measure = async (name: string, readers: Reader[], work: () => Promise<void>) => {
      const received = () => sum(readers.map((reader) => reader.received))
      const rate = await rateOf(cluster, received, async () => {
        await work()
        await reach(publishers.acknowledged, 'received', received)
      })
      log(`${name}: ${count(rate.perSecond)} messages/s`)
      return { name, ...rate, rssMib: Math.max(...cluster.rssMib()) }
    }

    const live = readersOf('live')
    await subscribe(live, fromStream ? `$stream/${STREAM}/` : '')
    await measure('warm-up', live, () => publish(publishers, Math.ceil(messages / 2)))
    const name = fromStream ? 'following a stream' : 'ordinary subscriptions'
    const results = [await measure(name, live, () => publish(publishers, messages))]
    await forEachBounded(live, (reader) => reader.disconnect())
    if (fromStream) {
      await verifyRecorded(target, STREAM, publishers.acknowledged)
      const late = readersOf('late')
      results.push(
        await measure('connecting and replaying', late, () => subscribe(late, `$stream/${STREAM}@earliest/`)),
      )
      await forEachBounded(late, (reader) => reader.disconnect())
    }
    await publishers.close()
    return results
  })
}
