/** The streams and groups of an upgraded cluster lose the limits that nobody had set, and keep all others. */

import { expect, test, vi } from 'vitest'
import { readOptions } from '../../../src/base/options/option-mapping.ts'
import { ALL_GATES } from '../../../src/cluster/feature-gates.ts'
import type { Config } from '../../../src/config/index.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { NO_LIMIT } from '../../../src/domain/queue-limits.ts'
import { NO_SIZE_LIMIT } from '../../../src/domain/stream-size-limit.ts'
import { groupKeyOf } from '../../../src/groups/contract.ts'
import { GROUP_OPTIONS } from '../../../src/groups/definition.ts'
import { groupInbox } from '../../../src/inbox/index.ts'
import { parseStreamDefinition, STREAM_OPTIONS } from '../../../src/stream/definition.ts'
import { gatesOfRelease } from '../../support/released-gates.ts'
import { configOf } from './setup.ts'
import { BrokerWorld } from './world.ts'

const TENANT = 'default' as TenantId
const GIB = 1024 ** 3
const FORMER_GROUP = { filter: 'j', messagesMax: 1_000_000, bytesMax: GIB, dropPolicy: 'oldest' }

/** A node with the gates of 0.8.0. */
async function oldNode(settings: string[] = []) {
  const it = new BrokerWorld({ seed: 1, nodes: 1, gates: gatesOfRelease('0.8.0') })
  const machine = it.machines[0]!
  if (settings.length > 0) machine.config = configOf(settings)
  const log = vi.spyOn(it, 'recordLog')
  it.start(machine)
  await it.untilReady()
  const restart = async (): Promise<void> => {
    await it.stop(machine)
    it.declare(ALL_GATES)
    it.start(machine)
    await it.untilReady()
    await it.world.run(5_000)
  }
  const configure = (sections: Partial<Config>) => machine.node!.reload({ ...machine.config, ...sections })
  return { configure, log, world: it.world, parts: () => machine.node!.dataPlane.parts, restart }
}

test('a stream that was given only an age has no size limit, also if it is older than that rule', async () => {
  const { world, parts, restart, configure } = await oldNode()
  const definition = (name: string, retentionBytes?: string) =>
    parseStreamDefinition(TENANT, name, { filters: [name], retentionMs: '30d', retentionBytes })
  const create = (name: string, size?: string) => world.resolve(parts().streams.catalog.create(definition(name, size)))
  const limitsInGib = () =>
    Object.fromEntries(
      parts()
        .streams.catalog.list(TENANT)
        .map(({ name, retentionBytes }) => [name, retentionBytes === NO_SIZE_LIMIT ? null : retentionBytes / GIB]),
    )
  await create('former', '10Gi')
  await create('small', '5Gi')
  await create('new')
  configure({
    streams: { file: readOptions('stream', STREAM_OPTIONS, { filters: ['f'], retentionBytes: '10Gi' }, {}) },
  })
  await world.run(5_000)
  expect(limitsInGib()).toEqual({ former: 10, small: 5, new: null, file: 10 })

  await restart()
  expect(limitsInGib()).toEqual({ former: null, small: 5, new: null, file: 10 })
  expect(parts().streams.catalog.get(TENANT, 'former')).toMatchObject({ state: 'recording', version: 2 })

  await create('chosen', '10Gi')
  for (const name of ['former', 'small']) await world.resolve(parts().streams.catalog.update(definition(name, '10Gi')))
  configure({ streams: {} })
  await world.run(5_000)
  await restart()
  expect(limitsInGib()).toEqual({ former: 10, small: 10, new: null, file: 10, chosen: 10 })
})

test('a stream whose file states no size keeps the former default until the gate opens', async () => {
  const { world, parts, configure, restart } = await oldNode()
  const limitWith = async (size: object) => {
    configure({ streams: { file: readOptions('stream', STREAM_OPTIONS, { filters: ['f'], ...size }, {}) } })
    await world.run(5_000)
    return parts().streams.catalog.get(TENANT, 'file')?.retentionBytes
  }
  // 0.8.0 records its default as if the file stated it.
  const former = { retentionBytes: '10Gi' }
  expect(await limitWith(former)).toBe(10 * GIB)
  expect(await limitWith({})).toBe(10 * GIB)
  await restart()
  expect(await limitWith({})).toBe(NO_SIZE_LIMIT)
  expect(await limitWith(former)).toBe(10 * GIB)
})

test('a group of an earlier release gets the current defaults, but keeps what it or its file has chosen', async () => {
  const { world, parts, restart, configure } = await oldNode()
  const create = (name: string, options: object) =>
    world.resolve(parts().groups.create(TENANT, name, { ...FORMER_GROUP, requireAcks: false, ...options }))
  const groups = () =>
    Object.fromEntries(
      parts()
        .groups.list(TENANT)
        .map((group) => [group.name, group]),
    )
  await create('former', {})
  await create('small', { bytesMax: 65_536 })
  await create('newest', { dropPolicy: 'newest', messagesMax: 5 })
  await create('file', {})
  configure({ groups: { file: readOptions('group', GROUP_OPTIONS, { filter: 'j', dropPolicy: 'oldest' }, {}) } })
  await world.run(5_000)
  await world.resolve(parts().groups.create(TENANT, 'held', { filter: 'j' }))
  await expect(create('early', { bytesMax: 0 })).rejects.toThrow('the feature gate "lifted-limits"')
  const held = { ...FORMER_GROUP, dropPolicy: 'refuse' }
  expect(groups()).toMatchObject({ former: FORMER_GROUP, file: FORMER_GROUP, held })

  await restart()
  await world.resolve(parts().groups.create(TENANT, 'new', { filter: 'j' }))
  await create('chosen', {})
  await restart()
  expect(groups()).toMatchObject({
    former: { messagesMax: 0, bytesMax: 0, dropPolicy: 'refuse', requireAcks: false, state: 'collecting' },
    small: { messagesMax: 0, bytesMax: 65_536, dropPolicy: 'refuse' },
    newest: { messagesMax: 5, bytesMax: 0, dropPolicy: 'newest' },
    file: { messagesMax: 0, bytesMax: 0, dropPolicy: 'oldest' },
    held: { messagesMax: 0, bytesMax: 0, dropPolicy: 'refuse', requireAcks: true },
    new: { messagesMax: 0, bytesMax: 0, dropPolicy: 'refuse', requireAcks: true },
    chosen: FORMER_GROUP,
  })
  const queue = parts().inbox.queues.report({ tenant: TENANT, inbox: groupInbox(groupKeyOf(groups().former!)) })
  expect(await world.resolve(queue)).toMatchObject({ messagesMax: NO_LIMIT, bytesMax: NO_LIMIT, refuses: true })
})

test.each([
  [[], 'refuse'],
  [['groupQueueDropPolicy=oldest'], 'oldest'],
  [['queueDropPolicy=oldest'], 'oldest'],
  [['queueDropPolicy=oldest', 'groupQueueDropPolicy=refuse'], 'refuse'],
])('with the settings %j, a group that dropped its oldest jobs has the policy %s', async (settings, dropPolicy) => {
  const { world, parts, restart, log } = await oldNode(settings.map((each) => `tenants.default.${each}`))
  await world.resolve(parts().groups.create(TENANT, 'former', FORMER_GROUP))
  await world.resolve(parts().groups.create(TENANT, 'latest', { ...FORMER_GROUP, messagesMax: 100 }))
  await restart()
  expect(parts().groups.list(TENANT)).toMatchObject([
    { name: 'former', messagesMax: 0, dropPolicy },
    { name: 'latest', messagesMax: 100, dropPolicy },
  ])
  const warned = log.mock.calls.filter(([level, , , text]) => level === 'warn' && text.includes('--drop-policy oldest'))
  expect(warned.map(([, , fields]) => fields)).toMatchObject(dropPolicy === 'refuse' ? [{ group: 'latest' }] : [])
})
