/** With default settings, a session keeps every message and lasts as long as its client asks, also after an upgrade. */

import type { IConnectPacket } from 'mqtt-packet'
import { expect, onTestFinished, test, vi } from 'vitest'
import { BACKEND_RULES } from '../../../src/auth/builtin/first-user.ts'
import { decodeRole, encodeRole } from '../../../src/auth/builtin/records.ts'
import { ALL_GATES } from '../../../src/cluster/feature-gates.ts'
import type { InboxId, TenantId } from '../../../src/domain/ids.ts'
import { REASON } from '../../../src/mqtt/codec/index.ts'
import * as prefixGates from '../../../src/runtime/migrations/gate-checks.ts'
import { FORMER_BACKEND_LIMITS } from '../../../src/tenant/former-defaults.ts'
import { fewerInCi } from '../../suite/long.ts'
import { gatesOfRelease } from '../../support/released-gates.ts'
import type { Machine } from './node.ts'
import { connected, numbers, ScriptedClient, TENANT } from './scripted-client.ts'
import { configOf } from './setup.ts'
import { BrokerWorld } from './world.ts'

const DAY = 86_400
const NEVER = 0xffff_ffff
const MQTT_3 = { protocolVersion: 4, clean: false } as const
const lasting = (sessionExpiryInterval: number) => ({ clean: false, properties: { sessionExpiryInterval } })

async function started(nodes = 1, gates = ALL_GATES, settings: string[] = []): Promise<BrokerWorld> {
  const it = new BrokerWorld({ seed: 1, nodes, gates })
  for (const machine of it.machines) {
    machine.config = configOf(settings)
    it.start(machine)
  }
  await it.untilReady()
  return it
}

async function goOffline(it: BrokerWorld, id: string, fields: Partial<IConnectPacket>): Promise<void> {
  ;(await connected(it, it.machines[0]!, { id, filters: ['t'], ...fields })).leave('disconnect')
  await it.world.run(500)
}

async function publish(it: BrokerWorld, payloads: string[]): Promise<void> {
  const writer = await connected(it, it.machines[0]!, { id: 'writer' })
  for (let from = 0; from < payloads.length; from += 100) {
    const sent = payloads.slice(from, from + 100).map((payload) => writer.publish('t', payload))
    expect((await it.world.resolve(Promise.all(sent))).filter(({ code }) => code >= 0x80)).toEqual([])
  }
  writer.leave('disconnect')
}

/** Returns what the client gets when it returns, or null if its session has ended. */
async function backlogOf(it: BrokerWorld, id: string, fields: Partial<IConnectPacket>): Promise<string[] | null> {
  const client = new ScriptedClient(it, it.machines[0]!, fields.protocolVersion === 4 ? 4 : 5)
  if (!(await it.world.resolve(client.connect(id, fields))).present) return null
  for (let count = -1; count < client.got.length; await it.world.run(2_000)) count = client.got.length
  return client.got
}

async function restart(it: BrokerWorld, offSeconds = 0): Promise<void> {
  for (const machine of it.machines) await it.stop(machine)
  await it.world.run(offSeconds * 1_000)
  for (const machine of it.machines) it.start(machine)
  await it.untilReady()
  await it.world.run(5_000)
}

test('an offline session gets all of 30,000 messages', async () => {
  const count = 30_000
  const it = await started()
  await goOffline(it, 'billing', lasting(NEVER))
  await publish(it, numbers(count))
  expect(await backlogOf(it, 'billing', lasting(NEVER))).toEqual(numbers(count))
})

test('after a pause of 900 messages of 100 KB, a persistent subscriber has all, and a clean one has no gap', async () => {
  const it = await started()
  const subscribers = []
  for (const [id, sessionExpiryInterval] of [
    ['persistent', NEVER],
    ['clean', 0],
  ] as const) {
    const properties = { sessionExpiryInterval, receiveMaximum: 10 }
    const client = await connected(it, it.machines[0]!, { id, filters: ['t'], keepalive: 0, properties })
    const unacknowledged: number[] = []
    client.acknowledges = false
    client.onPublish = ({ messageId }) => void (client.acknowledges || unacknowledged.push(messageId!))
    subscribers.push({ client, unacknowledged })
  }
  await publish(
    it,
    numbers(900).map((number) => number.padEnd(100_000)),
  )
  for (const { client, unacknowledged } of subscribers.filter(({ client }) => !client.closed)) {
    client.acknowledges = true
    for (const messageId of unacknowledged) client.send({ cmd: 'puback', messageId })
  }
  const [persistent, clean] = subscribers.map(({ client }) => client) as [ScriptedClient, ScriptedClient]
  await it.world.runUntil(() => persistent.got.length >= 900)
  expect([persistent.got.map((each) => each.trim()), persistent.closed]).toEqual([numbers(900), false])
  expect([clean.got.map((each) => each.trim()), clean.closed]).toEqual([numbers(10), true])
})

test('a clean subscriber that exceeds its memory learns the reason', async () => {
  const it = await started(1, ALL_GATES, ['tenants.default.queueBytesMax=64KiB'])
  const client = await connected(it, it.machines[0]!, {
    id: 'clean',
    filters: ['t'],
    properties: { receiveMaximum: 1 },
  })
  const codes: unknown[] = []
  client.acknowledges = false
  client.onPacket = (packet) => void (packet.cmd === 'disconnect' && codes.push(packet.reasonCode))
  await publish(
    it,
    numbers(3).map((number) => number.padEnd(40_000)),
  )
  await it.world.run(1_000)
  expect(codes).toEqual([REASON.QUOTA_EXCEEDED])
})

test('a session lasts as long as its client asks, and one of MQTT 3 has no expiry', async () => {
  const it = await started()
  const sessions = { week: lasting(7 * DAY), month: lasting(30 * DAY), older: MQTT_3 }
  for (const [id, fields] of Object.entries(sessions)) await goOffline(it, id, fields)
  await publish(it, ['kept'])
  await restart(it, 29 * DAY)
  expect(await backlogOf(it, 'week', sessions.week)).toBeNull()
  expect(await backlogOf(it, 'month', sessions.month)).toEqual(['kept'])
  await restart(it, 400 * DAY)
  expect(await backlogOf(it, 'older', sessions.older)).toEqual(['kept'])
})

test.each(fewerInCi([1, 3]))(
  "expired messages leave the tenant's quota, also after a restart, on %i nodes",
  async (nodes) => {
    const it = await started(nodes, ALL_GATES, ['tenants.default.persistentSessionBytesMax=100000'])
    await goOffline(it, 'billing', MQTT_3)
    await publish(it, ['first'])
    for (const restarts of [false, true]) {
      const writer = await connected(it, it.machines[0]!, { id: 'writer' })
      const options = { properties: { messageExpiryInterval: 20 } }
      const send = async () => (await it.world.resolve(writer.publish('t', 'x'.repeat(5_000), options))).code
      let accepted = 0
      for (; accepted < 100 && (await send()) === 0; accepted++) await it.world.run(100)
      expect(accepted).toBeGreaterThan(15)
      expect(accepted).toBeLessThan(100)
      if (restarts) await restart(it)
      await it.world.run(25_000)
    }
    await publish(it, ['last'.padEnd(5_000)])
    expect(await backlogOf(it, 'billing', MQTT_3)).toEqual(['first', 'last'.padEnd(5_000)])
  },
)

/** Returns a cluster with the gates of 0.8.0, which has its defaults and records no check until it is upgraded. */
async function formerCluster(nodes: number, settings: string[] = []) {
  const recording = vi.spyOn(prefixGates, 'recordChecks').mockResolvedValue()
  onTestFinished(() => recording.mockRestore())
  const it = await started(nodes, gatesOfRelease('0.8.0'), settings)
  await it.world.run(nodes > 1 ? 20_000 : 1_000)
  for (const { node } of it.machines) {
    node!.settings.setDefault('sessionExpirySecondsMax', 7 * DAY)
    node!.settings.setDefault('queueMessagesMax', 100)
  }
  const upgrade = async (): Promise<void> => {
    it.declare(ALL_GATES)
    recording.mockRestore()
    await restart(it, DAY)
    await it.world.runUntil(() => !prefixGates.isOpening(it.machines[0]!.node!.ranges.meta.state, 'unlimited-queues'))
  }
  return { it, upgrade }
}

test.each(fewerInCi([1, 3]))('the sessions of an earlier release lose its defaults, on %i nodes', async (nodes) => {
  const { it, upgrade } = await formerCluster(nodes, [`tenants.capped.sessionExpirySecondsMax=${7 * DAY}`])
  await goOffline(it, 'month', lasting(30 * DAY))
  await goOffline(it, 'older', MQTT_3)
  await goOffline(it, 'days', lasting(3 * DAY))
  await goOffline(it, 'capped', { ...MQTT_3, username: 'capped/u' })
  await publish(it, numbers(100))
  await upgrade()
  await goOffline(it, 'week', lasting(7 * DAY))
  await publish(it, numbers(300).slice(100))
  await restart(it)

  const expiryOf = async (id: string, tenant: string = TENANT) => {
    const key = { tenant: tenant as TenantId, inbox: id as InboxId }
    return (await it.world.resolve(it.machines[0]!.node!.dataPlane.parts.inbox.head(key)))!.expirySeconds
  }
  expect([await expiryOf('days'), await expiryOf('week'), await expiryOf('capped', 'capped')]).toEqual([
    3 * DAY,
    7 * DAY,
    7 * DAY,
  ])
  await restart(it, 20 * DAY)
  expect(await backlogOf(it, 'month', lasting(30 * DAY))).toEqual(numbers(300))
  expect(await backlogOf(it, 'older', MQTT_3)).toEqual(numbers(300))
  expect(await backlogOf(it, 'week', lasting(7 * DAY))).toBeNull()
})

test("a session and a group lose the limit that an old node gave them after another node's upgrade", async () => {
  const { it } = await formerCluster(2)
  const [first, last] = it.machines as [Machine, Machine]
  last.node!.settings.setDefault('groupQueueMessagesMax', 100)
  const upgrade = async (machine: Machine): Promise<void> => {
    await it.stop(machine)
    machine.gates = ALL_GATES
    it.start(machine)
    await it.untilReady()
    await it.world.run(10_000)
  }
  const leave = async (id: string, filter: string): Promise<void> => {
    ;(await connected(it, last, { id, filters: [filter], ...MQTT_3 })).leave('disconnect')
    await it.world.run(3_000)
  }
  await upgrade(first)
  await leave('worker', '$share/g/t')
  await publish(it, numbers(1))
  await it.world.run(3_000)
  await leave('worker', '$share/g/t')
  await leave('billing', 't')
  await upgrade(last)
  await publish(it, numbers(300).slice(1))
  for (const id of ['billing', 'worker'])
    expect.soft(await backlogOf(it, id, MQTT_3), id).toEqual(numbers(300).slice(1))
})

test.each([
  ['loses its limits', [], {}, undefined],
  ["stays above its tenant's limit", ['tenants.default.queueMessagesMax=50'], {}, { queueMessagesMax: 0 }],
  ['keeps them if it was changed', [], { sendWindow: 9 }, { ...FORMER_BACKEND_LIMITS, sendWindow: 9 }],
])('the role backend of an earlier release %s', async (_, settings, changes, expected) => {
  const { it, upgrade } = await formerCluster(1, settings)
  const records = () => it.machines[0]!.node!.ranges.records
  const role = encodeRole({
    tenant: 'default',
    name: 'backend',
    rules: BACKEND_RULES,
    limits: { ...FORMER_BACKEND_LIMITS, ...changes },
  })
  await it.world.resolve(records().write([role]))
  await upgrade()
  expect(decodeRole(records().get(role)!).limits).toEqual(expected)

  // Whatever is set after the upgrade stays.
  await it.world.resolve(records().write([role]))
  await restart(it)
  expect(decodeRole(records().get(role)!).limits).toMatchObject(FORMER_BACKEND_LIMITS)
})
