/** `streams record`: recording against offline sessions and NATS, and replaying against recording. */
import { setTimeout as delay } from 'node:timers/promises'
import { forEachBounded } from '../../../src/loadgen/context.ts'
import type { Target } from '../../../src/loadgen/spec.ts'
import { NatsCluster } from '../../harness/brokers/nats.ts'
import { count, formatNumber, table } from '../../harness/report.ts'
import { until } from '../../harness/until.ts'
import { createStream, verifyRecorded } from './api.ts'
import {
  devicesOf,
  FILTER,
  GROUPS,
  type Load,
  log,
  openPublishers,
  type Rate,
  Reader,
  rateOf,
  reach,
  STREAM,
  sum,
  verdict,
  withCluster,
} from './load.ts'

export interface RecordLoad extends Load {
  topics: number[]
  seconds: number
  warmup: number
  nats?: boolean
}

const GOALS = { offline: 1, nats: 2, replay: 5 }

export async function measureRecording(load: RecordLoad): Promise<string> {
  if (load.nats && load.nodes !== 3) throw new Error('--nats needs --nodes 3')
  const rows: string[][] = []
  for (const topics of load.topics) {
    const add = (name: string, { perSecond, cpuMicros }: Rate, ...more: string[]) => {
      rows.push([name, count(topics), count(perSecond), formatNumber(cpuMicros), ...more])
      log(rows.at(-1)!.join('  '))
    }
    const { recording, clean, persistent } = await recordAndReplay(load, topics)
    const recordingOver = (other: Rate, goal: number) => [
      'recording / this',
      ...verdict(recording.perSecond / other.perSecond, '>=', goal),
    ]
    add('recording', recording)
    for (const [name, rate] of Object.entries({ clean, persistent })) {
      const cells = verdict(rate.perSecond / recording.perSecond, '>=', GOALS.replay)
      add(`replay, ${name} session`, rate, 'this / recording', ...cells)
    }
    const offline = await queueOffline(load, topics)
    add(`${GROUPS} offline sessions`, offline, ...recordingOver(offline, GOALS.offline))
    if (!load.nats) continue
    const nats = await queueInNats(load, topics)
    add('NATS, three replicas', nats, ...recordingOver(nats, GOALS.nats))
  }
  return table(['QoS 1', 'topics', 'messages/s', 'broker CPU, us/message', 'compared', 'ratio', 'goal'], rows)
}

function recordAndReplay(
  load: RecordLoad,
  topics: number,
): Promise<Record<'recording' | 'clean' | 'persistent', Rate>> {
  return withCluster(load, async (cluster) => {
    const { target } = cluster
    const { partitions } = load
    await createStream(target, { name: STREAM, filters: [FILTER], partitions })
    const { rate, sent } = await saturate(cluster, load, topics)
    await verifyRecorded(target, STREAM, sum(sent))
    const replay = async (name: string, persistent: boolean) => {
      const reader = new Reader(target, 0, { name, persistent, partitions })
      const received = () => reader.received
      const replayed = await rateOf(cluster, received, async () => {
        await reader.follow(`$stream/${STREAM}@earliest`)
        await reach(sum(sent), 'replayed', received)
      })
      await reader.disconnect()
      return replayed
    }
    await replay('warm-up', false)
    return { recording: rate, clean: await replay('clean', false), persistent: await replay('persistent', true) }
  })
}

/** Queues each message for one offline session. Afterwards, the first session must receive its share. */
function queueOffline(load: RecordLoad, topics: number): Promise<Rate> {
  return withCluster(load, async (cluster) => {
    const sessions = Array.from({ length: GROUPS }, (_, i) => offlineSession(cluster.target, i))
    await forEachBounded(sessions, async (session, i) => {
      await session.follow(`devices/${i}/#`)
      await session.disconnect()
    })
    const { rate, sent } = await saturate(cluster, load, topics)
    const queued = sent.flatMap((messages, publisher) =>
      devicesOf(publisher, load, topics).map((device, i, all) =>
        device % GROUPS === 0 ? Math.ceil((messages - i) / all.length) : 0,
      ),
    )
    const first = sessions[0]!
    await first.open()
    await reach(sum(queued), 'queued for the first session', () => first.received)
    await first.disconnect()
    return rate
  })
}

/** NATS keeps a message only if a session subscribes to it. One session is its cheapest way to keep all of them. */
async function queueInNats(load: RecordLoad, topics: number): Promise<Rate> {
  const nats = await NatsCluster.start()
  try {
    const session = offlineSession(nats.target, 0)
    // The first CONNECT creates the JetStream streams, and is refused if their elections take too long.
    await until('NATS accepts a session', () =>
      session.open().then(
        () => true,
        () => false,
      ),
    )
    await session.subscribe([FILTER], 1)
    await session.disconnect()
    const { rate, sent } = await saturate(nats, load, topics)
    await nats.untilStored(sum(sent))
    return rate
  } finally {
    await nats.stop()
  }
}

function offlineSession(target: Target, index: number): Reader {
  return new Reader(target, index, { name: 'offline', persistent: true, partitions: 1 })
}

/** Publishes as fast as the broker acknowledges. Returns the rate, and how many messages each publisher has sent. */
async function saturate(
  broker: { target: Target; cpuMicros(): number },
  load: RecordLoad,
  topics: number,
): Promise<{ rate: Rate; sent: number[] }> {
  const publishers = await openPublishers(broker.target, load, topics)
  const acknowledged = () => publishers.acknowledged
  publishers.publish(Number.POSITIVE_INFINITY)
  await delay(load.warmup * 1_000)
  const rate = await rateOf(broker, acknowledged, () => delay(load.seconds * 1_000))
  publishers.stop()
  await reach(sum(publishers.sent), 'acknowledged', acknowledged)
  await publishers.close()
  return { rate, sent: publishers.sent }
}
