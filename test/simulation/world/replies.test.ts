/** A fleet replies to one command at the same time, and a back end gets the replies as fast as the broker accepts them. */
import { expect, test } from 'vitest'
import type { InboxId, TenantId } from '../../../src/domain/ids.ts'
import type { TenantSettings } from '../../../src/plugin/index.ts'
import { fewerInCi } from '../../suite/long.ts'
import { slowedBy } from './budget.ts'
import type { Machine } from './node.ts'
import { connected, PERSISTENT_SESSION, ScriptedClient, TENANT } from './scripted-client.ts'
import { settle, votersFor } from './settled-cluster.ts'
import { until } from './spread-cluster.ts'
import { BrokerWorld } from './world.ts'

interface Trial {
  devices?: number
  /** The replies of each device to one command. */
  replies?: number
  settings?: Partial<TenantSettings>
  /** The back end's node, by its replica of the queue. */
  at?: 'leader' | 'follower' | 'no replica'
  version?: 4 | 5
  receiveMaximum?: number
  filter?: string
  /** When the back end acknowledges a message that arrives now, in ms from now. Null means never. */
  ackMs?: (nowMs: number) => number | null
  /** Whether a PINGREQ accompanies the acknowledgements, which then wait for their turn behind the devices' replies. */
  pings?: boolean
  /** Replaces {@link LATE_MS_MAX} for a back end that its own window holds back. */
  lateMsMax?: number
}

const LIMIT = 2_000
/** The broker takes over 5 s to accept the replies. A prompt back end has the last one at most this much later. */
const LATE_MS_MAX = 1_000
const SLOWDOWN = 4
/** The CPU time to parse and route one reply. A node's input then waits for seconds, as that of 12,000 real devices does. */
const ROUTE_MS = 2

/** Returns an `ackMs` for a back end that works on one message at a time. */
function serial(jobMs: number): (nowMs: number) => number {
  let freeAtMs = 0
  return (nowMs) => {
    freeAtMs = Math.max(freeAtMs, nowMs) + jobMs
    return freeAtMs - nowMs
  }
}

async function start(trial: Trial) {
  const { devices = 900, replies = 6 } = trial
  const { at = 'leader', version = 4, filter = 'reply/#', ackMs = () => 0, receiveMaximum } = trial
  const it = await settle(new BrokerWorld({ seed: 1, nodes: at === 'no replica' ? 4 : 3, costs: slowedBy(0) }))
  const { world } = it
  Object.assign(world.network.options, { delayMsMin: 0.1, delayMsMax: 0.1 })
  for (const { node } of it.up) node!.settings.set(TENANT as TenantId, trial.settings ?? {})
  const voters = votersFor(it, 'inbox')
  const roleOf = (machine: Machine) =>
    voters.includes(machine) ? (machine.node!.ranges.led('inbox').length > 0 ? 'leader' : 'follower') : 'no replica'

  const backEnd = new ScriptedClient(it, it.up.find((machine) => roleOf(machine) === at)!, version)
  backEnd.acknowledges = false
  backEnd.onPublish = ({ messageId }) => {
    const ms = ackMs(world.elapsedMs)
    if (ms === null) return
    world.clock.after(ms, () => {
      if (trial.pings && messageId! % 16 === 0) backEnd.send({ cmd: 'pingreq' })
      backEnd.send({ cmd: 'puback', messageId: messageId! })
    })
  }
  const properties = { ...PERSISTENT_SESSION.properties, ...(receiveMaximum && { receiveMaximum }) }
  await world.resolve(backEnd.connect('back-end', { clean: false, keepalive: 0, ...(version === 5 && { properties }) }))
  await world.resolve(backEnd.subscribe(filter))

  const counts = { acknowledged: 0, refused: 0, dropped: 0 }
  it.onEvent = (_, { type }) => void (type.endsWith('dropped') && counts.dropped++)
  const arrive = async (i: number) => {
    const device = new ScriptedClient(it, voters[i % 3]!)
    const reply = async (payload: string) => {
      const { code } = await device.publish(`reply/${i}`, payload.padEnd(50))
      counts[code === 0 ? 'acknowledged' : 'refused']++
    }
    device.onPublish = ({ payload }) => {
      for (let part = 0; part < replies; part++) void reply(`${payload}/${i}/${part}`)
    }
    await device.connect(`d${i}`, { keepalive: 0 })
    await device.subscribe('command', 0)
  }
  for (let i = 0; i < devices; i += 500)
    await world.resolve(Promise.all(Array.from({ length: Math.min(500, devices - i) }, (_, j) => arrive(i + j))))
  const operator = await connected(it, voters[0]!, { id: 'operator', keepalive: 0 })
  for (const { budget, node, process } of it.up) {
    Object.assign(budget!.costs, slowedBy(SLOWDOWN))
    const { inbox } = node!.dataPlane.parts
    const insert = inbox.insert.bind(inbox)
    inbox.insert = (...args) => {
      process.loop!.spend(ROUTE_MS)
      insert(...args)
    }
  }

  let commands = 0
  let hasHeld = false
  const queued = async () => {
    const key = { tenant: TENANT as TenantId, inbox: 'back-end' as InboxId }
    return (await world.resolve(voters[0]!.node!.dataPlane.parts.inbox.head(key)))!.queuedMessages
  }
  /** Sends a command at QoS 0, and runs until every reply is acknowledged to its device. */
  const command = async () => {
    operator.send({ cmd: 'publish', topic: 'command', payload: String(++commands), qos: 0, retain: false, dup: false })
    await until(it, () => {
      hasHeld ||= it.up.some(({ node }) => node!.dataPlane.parts.inbox.fullQueues.watches(TENANT as TenantId))
      return counts.acknowledged + counts.refused === commands * devices * replies
    })
    expect(counts.refused).toBe(0)
  }
  const expectAllReplies = async (others = 0) => {
    const acceptedMs = world.elapsedMs
    await until(it, () => backEnd.got.length + counts.dropped >= commands * devices * replies + others)
    expect([new Set(backEnd.got).size, counts.dropped]).toEqual([commands * devices * replies + others, 0])
    return world.elapsedMs - acceptedMs
  }
  return { it, command, queued, expectAllReplies, hasHeld: () => hasHeld }
}

const PROMPT: [string, Trial][] = [
  ['has had no message yet, and pings', { pings: true }],
  ['has had no message yet', {}],
  ['is on a follower', { at: 'follower' }],
  ['is on a node without a replica', { at: 'no replica' }],
  ['speaks MQTT 5', { version: 5 }],
  ['has a Receive Maximum of 20', { version: 5, receiveMaximum: 20 }],
  ['is 20 ms away', { ackMs: () => 20 }],
  ['takes 0.4 ms for a message, on an idle node', { at: 'no replica', ackMs: serial(0.4) }],
  ['is a shared group', { filter: '$share/all/reply/#' }],
  [
    'has a Receive Maximum of 2, and 6,000 devices',
    { devices: 6_000, replies: 1, receiveMaximum: 2, version: 5, lateMsMax: 2_000 },
  ],
]

test.each(fewerInCi(PROMPT))('a prompt back end that %s gets every reply in time', async (_name, trial) => {
  const { command, expectAllReplies } = await start(trial)
  await command()
  expect(await expectAllReplies()).toBeLessThanOrEqual(trial.lateMsMax ?? LATE_MS_MAX)
})

test('so does one that was slow once, and has been idle since', { tags: 'long' }, async () => {
  let ackMs = serial(5)
  const { it, command, queued, expectAllReplies } = await start({ ackMs: (nowMs) => ackMs(nowMs) })
  const publisher = await connected(it, it.up[0]!, { id: 'publisher', keepalive: 0 })
  for (let i = 0; i < 1_000; i++) void publisher.publish('reply/early', String(i))
  await it.world.run(120_000)
  expect(await queued()).toBe(0)
  ackMs = () => 0
  await command()
  expect(await expectAllReplies(1_000)).toBeLessThanOrEqual(LATE_MS_MAX)
})

test('a slow back end gets every reply later, and holds no device', { tags: 'long' }, async () => {
  const { command, expectAllReplies, hasHeld } = await start({ ackMs: serial(5) })
  await command()
  await expectAllReplies()
  expect(hasHeld()).toBe(false)
})

const LIMITED: [string, Trial][] = [
  ['stuck', { ackMs: () => null }],
  ['slow', { ackMs: serial(20) }],
  ['prompt', { pings: true }],
]

test.each(LIMITED)(
  'a limit is exact for a back end that is %s, and holds no device',
  { tags: 'long' },
  async (_, trial) => {
    const { command, queued, hasHeld } = await start({ ...trial, settings: { queueMessagesMax: LIMIT } })
    for (let i = 0; i < 2; i++) {
      await command()
      expect(await queued()).toBeLessThanOrEqual(LIMIT)
    }
    expect(hasHeld()).toBe(false)
  },
)
