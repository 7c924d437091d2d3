/** Totals at their limit, while clients and leaders move between nodes. Each test has its own tenant. */

import { beforeAll, describe, expect, test } from 'vitest'
import { ALL_PERMISSIONS } from '../../../src/auth/none.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import type { AuthPlugin, Identity, TenantSettings } from '../../../src/plugin/index.ts'
import { PERSISTENT_SESSION, ScriptedClient } from './scripted-client.ts'
import { settle } from './settled-cluster.ts'
import { BrokerWorld } from './world.ts'

const REFUSED = 0x97

/** The user `limited` may have three connections. */
const AUTH: AuthPlugin = {
  name: 'http',
  generation: 0,
  authenticate: async ({ username }) => {
    const [tenant, user] = username!.split('/')
    const own = user === 'limited' ? { limits: { connectionsMax: 3 } } : {}
    const identity = { tenant, user, attributes: {}, permissions: ALL_PERMISSIONS, ...own } as Identity
    return { result: 'accepted', identity }
  },
}

const it = new BrokerWorld({ seed: 5, nodes: 3 })
const range = (length: number) => Array.from({ length }, (_, i) => i)
let tenants = 0

beforeAll(async () => {
  it.auth = AUTH
  await settle(it)
  await it.world.run(500)
})

/** `connect` returns the first refusal of a client's CONNECT and SUBSCRIBEs, or 0. */
function tenantWith(settings: Partial<TenantSettings>, fields = {}) {
  const tenant = `t${++tenants}` as TenantId
  for (const { node } of it.up) node!.settings.set(tenant, settings)
  const connect = async (node: number, id: string, filters: string[] = [], user = 'u'): Promise<number> => {
    const client = new ScriptedClient(it, it.machines[node % 3]!)
    let { code } = await client.connect(id, { username: `${tenant}/${user}`, ...fields })
    for (const filter of filters) if (code < 0x80) code = (await client.subscribe(filter)).code
    return code < 0x80 ? 0 : code
  }
  return { tenant, connect }
}

const together = (...codes: Promise<number>[]) => it.world.resolve(Promise.all(codes))

describe.each([
  { kind: 'clean', fields: {} },
  { kind: 'persistent', fields: PERSISTENT_SESSION },
  { kind: 'restarted persistent', fields: { ...PERSISTENT_SESSION, clean: true } },
])('$kind sessions', ({ fields }) => {
  test.each([1, 6])('%i devices at all limits move through the nodes, and no new one gets in', async (count) => {
    const limits = {
      connectionsMax: count,
      persistentSessionsMax: count,
      transientSubscriptionsMax: 2 * count,
      persistentSubscriptionsMax: 2 * count,
      sharedSubscriptionsMax: count,
    }
    const { connect } = tenantWith(limits, fields)
    const move = (hop: number) => range(count).map((i) => connect(hop + i, `d${i}`, ['a', '$share/g/b']))
    expect(await together(...move(0))).toEqual(Array(count).fill(0))
    for (let hop = 1; hop < 4; hop++) {
      const codes = await together(...move(hop), ...range(3).map((node) => connect(node, `new${node}`)))
      expect(codes, `hop ${hop}`).toEqual([...Array(count).fill(0), REFUSED, REFUSED, REFUSED])
    }
    await it.world.run(300)
    expect(await together(connect(1, 'd0', ['a', '$share/g/b', 'more']))).toEqual([REFUSED])
  })
})

test('under a large limit, a takeover keeps its subscription and frees no place on the node that it leaves', async () => {
  const { connect } = tenantWith({ connectionsMax: 150, transientSubscriptionsMax: 150 })
  await together(...range(150).map((i) => connect(0, `d${i}`, ['a'])))
  await it.world.run(500)
  for (const i of range(3)) {
    expect(await together(connect(1, `d${i}`, ['a']))).toEqual([0])
    expect(await together(connect(0, 'new'), connect(2, 'newer'))).toEqual([REFUSED, REFUSED])
  }
})

test("a user's devices move together at its limit, but it gains no place from another user", async () => {
  const { connect } = tenantWith({})
  for (const hop of range(4))
    expect(await together(...range(3).map((i) => connect(hop + i, `d${i}`, [], 'limited')))).toEqual([0, 0, 0])
  await together(connect(0, 'foreign'))
  expect(await together(connect(1, 'new', [], 'limited'), connect(2, 'foreign', [], 'limited'))).toEqual([
    REFUSED,
    REFUSED,
  ])
})

test('when leadership moves, a stored session is miscounted only while the reports travel', async () => {
  const { tenant, connect } = tenantWith({ persistentSessionsMax: 1 }, PERSISTENT_SESSION)
  await together(connect(0, 'only'))
  await it.world.run(3_010)
  const totals = () => it.up.map(({ node }) => node!.quotas.of(tenant).totals.persistentSessions)
  const leader = it.up.find(({ node }) => node!.ranges.led('inbox').length > 0)!
  const next = it.up.find((each) => each !== leader)!
  const { ranges } = leader.node!
  const moved = ranges.store.transfer(ranges.led('inbox')[0]!.id, next.hostId)
  let wrongMs = 0
  for (let ms = 0; ms < 400; ms++) {
    await it.world.run(1)
    if (totals().some(({ own, others }) => own + others !== 1)) wrongMs++
  }
  expect(wrongMs).toBeLessThanOrEqual(10)
  await it.world.resolve(moved)
  expect(totals().map(({ own, others }) => [own, others])).toEqual(
    it.up.map((each) => (each === next ? [1, 0] : [0, 1])),
  )
})
