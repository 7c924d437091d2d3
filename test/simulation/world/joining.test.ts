import { expect, test } from 'vitest'
import { encodeBan } from '../../../src/auth/bans/records.ts'
import { silentLogger } from '../../../src/base/logging.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { SettingsAdmin } from '../../../src/features/tenant/settings-admin.ts'
import { MetaSettings } from '../../../src/kv/controller/meta-settings.ts'
import { REASON } from '../../../src/mqtt/codec/index.ts'
import { connected, ScriptedClient, TENANT } from './scripted-client.ts'
import { BrokerWorld } from './world.ts'

/** One running node that has presence turned on in the stored settings, and one that has never been started. */
async function beforeJoin(seed: number) {
  const it = new BrokerWorld({ seed, nodes: 2 })
  const [founder, joiner] = it.machines
  it.start(founder!)
  await it.untilReady()
  const { ranges, settings, clock } = founder!.node!
  const admin = new SettingsAdmin({
    meta: ranges.metaRanges,
    state: () => ranges.meta.state,
    gates: new MetaSettings({ meta: ranges.metaRanges, local: ranges.meta }, clock),
    settings,
    limits: { packetBytesMax: 2 ** 20 },
    log: silentLogger,
  })
  await it.world.resolve(
    admin.change(TENANT as TenantId, {
      settings: { presence: true, presenceClientIds: ['watche*', 'device-*'] },
      version: null,
      by: 'test',
    }),
  )
  return { it, world: it.world, founder: founder!, joiner: joiner! }
}

test.each([1, 2, 3])('clients that connect while a node joins all have presence, seed %i', async (seed) => {
  const { it, world, founder, joiner } = await beforeJoin(seed)
  const watcher = await connected(it, founder, { id: 'watcher', filters: ['$presence/+'] })
  it.start(joiner)
  await it.untilListening(joiner)
  const ids = Array.from({ length: 20 }, (_, i) => `device-${i}`)
  const answers = []
  for (const id of ids) {
    answers.push(new ScriptedClient(it, joiner).connect(id))
    await world.run(100)
  }
  const codes = (await world.resolve(Promise.all(answers))).map(({ code }) => code)
  expect(codes).toEqual(ids.map(() => 0))
  await world.run(2_000)
  const online = watcher.got.map((text) => JSON.parse(text)).filter((state) => state.online)
  expect(new Set(online.map(({ clientId }) => clientId))).toEqual(new Set(['watcher', ...ids]))
})

test('a new node that reaches no seed admits no client, because any may be banned', async () => {
  const { it, world, founder, joiner } = await beforeJoin(1)
  const terms = { reason: '', createdMs: 0, expiresMs: null }
  const ban = encodeBan({ tenant: TENANT, kind: 'client', value: 'banned', ...terms })
  await world.resolve(founder.node!.ranges.records.write([ban]))
  it.isolate(joiner)
  it.start(joiner)
  await it.untilListening(joiner)
  const codeOf = async (id: string) => (await world.resolve(new ScriptedClient(it, joiner).connect(id))).code
  expect([await codeOf('banned'), await codeOf('other')]).toEqual(Array(2).fill(REASON.SERVER_UNAVAILABLE))

  it.heal()
  await it.untilReady()
  expect([await codeOf('banned'), await codeOf('other')]).toEqual([REASON.BANNED, 0])
})

test('a restarted node has the metadata without any other node', async () => {
  const { it, joiner } = await beforeJoin(1)
  it.start(joiner)
  await it.untilReady()
  await it.stop(joiner)
  it.isolate(joiner)
  it.start(joiner)
  await it.world.run(0)
  expect(joiner.node!.ranges.metadata.missing).toBe(false)
})
