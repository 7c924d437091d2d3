import { expect, test } from 'vitest'
import { DEFAULT_TENANT } from '../../../../src/domain/ids.ts'
import { encodePresence, presenceTopic } from '../../../../src/domain/presence.ts'
import { LiveMessages } from '../../../../src/features/messages/subscribe-sse.ts'
import { RepeatFilter } from '../../../../src/inbox/index.ts'
import type { InternalSubscriber } from '../../../../src/mqtt/index.ts'
import { fromMessageJson } from '../../../../src/mqtt/message-json.ts'
import { LiveBarrier } from '../../../../src/mqtt/outbound/live-barrier.ts'
import { LIVE_TOPICS_MAX } from '../../../../src/mqtt/outbound/live-topics.ts'
import { World } from '../../../simulation/simulator/world.ts'

const messageOf = (topic: string, timestamp: number) => ({
  ...fromMessageJson({ topic, payload: 'x' }),
  timestamp,
  properties: new Uint8Array(),
})

test('no retained message follows a newer live one, however many other topics came before that', async () => {
  const world = new World({ seed: 1 })
  const { clock } = world
  let subscriber: InternalSubscriber
  const page = { messages: [messageOf('updated', 1), messageOf('unchanged', 1)], next: null }
  const live = new LiveMessages({
    clock,
    mqttNodes: null,
    liveBarrier: new LiveBarrier(clock),
    meter: { sentMessage: () => {} },
    retain: { match: () => new Promise((resolve) => void clock.after(60_000, () => resolve(page))) },
    table: {
      repeats: new RepeatFilter(),
      subscribe: (_tenant, _filter, added, _options, done) => {
        subscriber = added
        done(null)
      },
    },
  } as never)
  const sent: string[] = []
  const sink = {
    send: (event, { topic, count }) => sent.push(`${event} ${topic ?? count}`) > 0,
    waitForDrain: () => {},
  }
  await live.open(DEFAULT_TENANT, { filters: ['#'], retained: true }, sink as never)
  const publish = (topic: string) => subscriber.deliver({ message: () => messageOf(topic, 2) } as never)

  for (let n = 1; n <= LIVE_TOPICS_MAX; n++) {
    publish(`other/${n}`)
    if (n % 1_000 === 0) await world.run(1_000)
  }
  publish('updated')
  await world.run(60_000)
  expect(sent.slice(LIVE_TOPICS_MAX)).toEqual(['message updated', 'retained unchanged', 'retained-end 1'])
})

test('no presence state follows a newer one', async () => {
  let subscriber: InternalSubscriber
  const live = new LiveMessages({
    clock: new World({ seed: 1 }).clock,
    mqttNodes: null,
    meter: { sentMessage: () => {} },
    table: {
      repeats: new RepeatFilter(),
      subscribe: (_tenant, _filter, added, _options, done) => {
        subscriber = added
        done(null)
      },
    },
  } as never)
  const sent: string[] = []
  const sink = { send: (event) => sent.push(event) > 0, waitForDrain: () => {} }
  await live.open(DEFAULT_TENANT, { filters: ['$presence/+'], retained: false }, sink as never)
  const counts = [2, 1, 3].map((version) => {
    const payload = encodePresence({ clientId: 'd', online: true, version, timeMs: 0, user: '' })
    subscriber.deliver({ message: () => ({ ...messageOf(presenceTopic('d'), version), payload }) } as never)
    return sent.filter((event) => event === 'message').length
  })
  expect(counts).toEqual([1, 1, 2])
})
