import type { Random } from '../../../src/base/time/clock.ts'
import { mustConnect, type Stage } from './stage.ts'
import type { TestClient } from './test-client.ts'

const TOPICS = 8
/** The payload that deletes a retained message. */
const CLEARED = ''

/** The publishes to one topic. The retained message must be the last acknowledged one or a later one. */
interface Topic {
  name: string
  payloads: string[]
  /** The index of the last acknowledged publish, or -1. */
  acknowledged: number
}

/** Sets, replaces and deletes retained messages while the node crashes. Returns the violations. */
export async function retainScenario(stage: Stage, rounds: number): Promise<string[]> {
  const { random } = stage.surroundings
  const topics: Topic[] = Array.from({ length: TOPICS }, (_, i) => {
    return { name: `r/${i}`, payloads: [], acknowledged: -1 }
  })
  const wrong: string[] = []
  for (let round = 0; round < rounds; round++) {
    const { talker } = await mustConnect(stage, 'publisher')
    const working = change(talker, topics, random)
    await stage.pause(20 + random.float() * 100)
    await stage.crash()
    await working
    await stage.start()
    wrong.push(...(await read(stage, topics)))
  }
  return wrong
}

/** Publishes to all topics repeatedly until the connection breaks. */
function change(talker: TestClient, topics: readonly Topic[], random: Random): Promise<unknown> {
  return Promise.all(
    topics.map(async (topic) => {
      try {
        for (;;) await replace(talker, topic, random.below(4) === 0)
      } catch {
        // The broker crashed, so the outcome of unacknowledged publishes is unknown.
      }
    }),
  )
}

async function replace(talker: TestClient, topic: Topic, clear: boolean): Promise<void> {
  const index = topic.payloads.length
  const payload = clear ? CLEARED : `${topic.name} ${index}`
  topic.payloads.push(payload)
  await talker.publish(topic.name, payload, { retain: true })
  topic.acknowledged = index
}

async function read(stage: Stage, topics: readonly Topic[]): Promise<string[]> {
  const { talker } = await mustConnect(stage, 'reader', { clean: true, properties: { sessionExpiryInterval: 0 } })
  await talker.subscribe('r/#', 1)
  // A message published now arrives after all retained ones.
  await talker.publish('r/last', 'last')
  await stage.until(() => talker.payloads.includes('last'))
  const found = new Map<string, string>()
  for (const packet of talker.received) {
    if (packet.cmd === 'publish' && packet.retain) found.set(packet.topic, packet.payload.toString())
  }
  talker.drop()
  const wrong: string[] = []
  for (const topic of topics) {
    const { name, payloads, acknowledged } = topic
    const payload = found.get(name) ?? CLEARED
    const index = payloads.indexOf(payload, Math.max(0, acknowledged))
    // A message that a subscriber has seen was on disk, so no older one may reappear.
    if (index >= 0) topic.acknowledged = index
    else if (acknowledged >= 0 || payload !== CLEARED) {
      wrong.push(
        `${name}: got "${payload}", expected one of "${payloads.slice(Math.max(0, acknowledged)).join('", "')}"`,
      )
    }
  }
  return wrong
}
