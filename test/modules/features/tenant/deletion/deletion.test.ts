import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import type { Result } from '../../../../../src/api-client/client.ts'
import { FEATURES } from '../../../../../src/features/index.ts'
import { type Fleet, type FleetOptions, using } from '../../../../support/fleet.ts'
import type { NodeProcess } from '../../../../support/node-process.ts'
import { until } from '../../../../support/wait.ts'
import { runCli } from '../../../cli/run-cli.ts'
import {
  connect,
  deleted,
  deletionOf,
  fill,
  KEY_SPACES,
  MARK,
  NEIGHBOUR,
  placesOf,
  shownToNext,
  signUp,
  TENANT,
} from './customer.ts'

const TOKEN = 'operator-1b9d6bcd0bb5a1'
const OPTIONS: FleetOptions = {
  engine: 'auto',
  token: TOKEN,
  set: ['plugins.auth=builtin'],
  env: { FLOCKMQ_API_TOKEN: TOKEN },
}
const LONG = { tags: ['long'] }
const PATH = `/tenants/${TENANT}`

function cli(node: NodeProcess, ...args: string[]) {
  return runCli([...args, '--data', node.data], { env: OPTIONS.env! })
}

async function start(
  fleet: Fleet,
  count: number,
  optionsOf?: Parameters<Fleet['addPeers']>[1],
): Promise<NodeProcess[]> {
  if (count === 1) fleet.add([], optionsOf?.(0))
  else await fleet.addPeers(count, optionsOf)
  await fleet.startAll()
  await fleet.ready()
  await fleet.replicated(count)
  await fleet.gatesOpen()
  return fleet.nodes
}

/** Returns the nodes with the leader of the metadata first, once every range survives its loss. */
function leaderFirst(nodes: NodeProcess[]): Promise<[NodeProcess, NodeProcess, NodeProcess]> {
  return until(async () => {
    const { ranges } = await nodes[0]!.call<Result<'GET /ranges'>>('GET', '/ranges')
    for (const { replicas } of ranges) expect(replicas.filter(({ kind }) => kind === 'voter')).toHaveLength(3)
    const { node } = ranges.find(({ service }) => service === 'cluster')!.leader!
    return nodes.toSorted((a, b) => Number(b.name === node) - Number(a.name === node)) as never
  })
}

async function expectNothingShown(nodes: NodeProcess[]): Promise<void> {
  const first = nodes[0]!
  await until(async () => expect(JSON.stringify(await first.call('GET', '/tenants'))).not.toContain(`"${TENANT}"`))
  expect(await first.call('GET', `${PATH}/audit`)).toMatchObject({ entries: [] })
  expect(JSON.stringify(await first.call('GET', '/audit'))).toContain(MARK)
  const { token } = await until(() =>
    first.call<{ token: string }>('POST', `${PATH}/tokens`, { name: 'next', role: 'admin' }),
  )
  await first.call('PUT', `${PATH}/settings`, { settings: { presence: true } })
  for (const node of nodes) expect(await shownToNext(node, token)).toEqual([])
  expect(await first.call('GET', `${PATH}/presence-counts`)).toSatisfy(({ online, offline }) => !online && !offline)
}

/** The neighbour has the same data, which proves that `fill` and the scan reach every service. */
async function expectNothingStored(nodes: NodeProcess[]): Promise<void> {
  const sections = FEATURES.flatMap(({ sections = [] }) => sections.map(({ name }) => name))
  const filled = [
    ...KEY_SPACES,
    ...sections.filter((name) => name !== 'configured-rules'),
    'connectors',
    'tenants',
    'users',
    'audit',
  ]
  await Promise.all(nodes.map((node) => node.stop()))
  for (const node of nodes) {
    expect(await placesOf(node, new RegExp(`${TENANT}(?!2)|${MARK}`))).toEqual({})
    expect(Object.keys(await placesOf(node, new RegExp(NEIGHBOUR)))).toEqual(expect.arrayContaining(filled))
  }
}

test('a deleted tenant leaves nothing in any key space or route', () =>
  using(async (fleet) => {
    const [node] = (await start(fleet, 1)) as [NodeProcess]
    const [client, neighbour] = await Promise.all([fill(node, TENANT, MARK), fill(node, NEIGHBOUR, 'kept')])
    const asked = await cli(node, 'tenants', 'delete', TENANT)
    expect(asked).toMatchObject({ code: 2, stderr: expect.stringContaining('--yes') })
    for (const kind of [
      'connections',
      'users',
      'roles',
      'tokens',
      'bans',
      'rules',
      'streams',
      'groups',
      'connectors',
      'delayed messages',
    ])
      expect(asked.stdout).toContain(`  ${kind}: 1\n`)
    expect(await cli(node, 'tenants', 'delete', TENANT, '--yes')).toMatchObject({
      code: 0,
      stdout: expect.stringContaining('Deleted tenant acme.'),
    })
    expect(await deletionOf(node)).toEqual({
      tenant: TENANT,
      state: 'active',
      counts: {},
      uncounted: [],
      comesBack: [],
      progress: null,
    })
    await until('the client is disconnected', () => !client.connected)
    await neighbour.publishAsync('kept/alive', '', { qos: 1 })
    await expectNothingShown([node])
    await Promise.all([node.call('DELETE', PATH), node.call('DELETE', PATH)])
    await deleted(node)
    await expectNothingStored([node])
  }, OPTIONS))

test('a deletion ends although its leader dies, and that node brings nothing back', LONG, () =>
  using(async (fleet) => {
    const nodes = await start(fleet, 3, (index) => ({
      engine: index === 1 ? 'lmdb' : 'auto',
      workers: index === 2 ? 2 : 1,
    }))
    await fill(nodes[2]!, TENANT, MARK)
    await fill(nodes[1]!, NEIGHBOUR, 'kept')
    const [leader, second, third] = await leaderFirst(nodes)
    await connect(leader, TENANT, MARK)
    await second.call('DELETE', PATH)
    await leader.kill()
    await deleted(second)
    await leader.start()
    await fleet.ready()
    await until(async () => expect((await deletionOf(leader)).counts).toEqual({}))
    await expectNothingShown([second, third, leader])
    await third.call('DELETE', PATH)
    await fleet.kill()
    await fleet.startAll()
    await fleet.ready()
    for (const node of nodes) await deleted(node)
    await expectNothingStored(nodes)
  }, OPTIONS),
)

test("a node that was frozen throughout gives the next customer nothing of the former's", LONG, () =>
  using(async (fleet) => {
    const nodes = await start(fleet, 3)
    await fill(nodes[0]!, TENANT, MARK)
    await signUp(nodes[0]!, NEIGHBOUR, 'kept')
    const [frozen, other] = await leaderFirst(nodes)
    const { token: former } = await frozen.call<{ token: string }>('POST', `${PATH}/tokens`, {
      name: 'former',
      role: 'admin',
    })
    const client = await connect(frozen, TENANT, MARK, { will: undefined as never })
    await connect(frozen, TENANT, MARK, {
      clientId: `${MARK}-2`,
      clean: false,
      properties: { sessionExpiryInterval: 600 },
    })
    const { token, request } = await frozen.paused(async () => {
      for (const qos of [0, 1, 2] as const) client.publish(`${MARK}/${qos}`, MARK, { qos, retain: true })
      client.publish(`$delayed/3600/${MARK}`, MARK)
      client.subscribe(`${MARK}/#`, () => {})
      await until(() => other.call('DELETE', PATH))
      await deleted(other)
      await other.call('POST', `${PATH}/streams`, { name: 'next', filters: ['#'] })
      await signUp(other, TENANT, 'next')
      const request = fetch(`http://127.0.0.1:${frozen.port('api')}/api/v1${PATH}/tokens`, {
        method: 'POST',
        headers: { authorization: `Bearer ${former}`, 'content-type': 'application/json' },
        body: JSON.stringify({ name: MARK, role: 'admin' }),
      }).catch(() => null)
      return {
        request,
        ...(await other.call<{ token: string }>('POST', `${PATH}/tokens`, { name: 'next', role: 'admin' })),
      }
    })
    expect((await request)?.status).not.toBe(200)
    await until('the former client is disconnected', () => !client.connected)
    await fleet.ready()
    const next = await until(() => connect(frozen, TENANT, 'next'))
    await next.publishAsync('hello', 'next', { qos: 1, retain: true })
    for (const node of nodes) expect(await shownToNext(node, token)).toEqual([])
    expect((await deletionOf(other)).counts).toMatchObject({ retainedMessages: 1, streams: 1, users: 1, tokens: 1 })
    await Promise.all(nodes.map((node) => node.stop()))
    // The audit entries of the next customer have the names that it has asked for.
    expect(await placesOf(other, new RegExp(`^(?!.*"caller":"next").*${MARK}`, 's'))).toEqual({})
  }, OPTIONS),
)

test('what a file defines is named first, and comes back empty', LONG, () =>
  using(async (fleet) => {
    const file = join(fleet.directory, 'flockmq.yml')
    const config = {
      streams: { history: { filters: ['a'] } },
      groups: { jobs: { filter: 'a' } },
      rules: [{ name: 'quiet', filter: 'b', drop: true }],
      tenants: { acme: { connectionsMax: 3 } },
    }
    writeFileSync(file, JSON.stringify(config))
    const [node] = (await start(fleet, 1, () => ({ args: ['-c', file] }))) as [NodeProcess]
    const publish = (payload: string) =>
      until(() => node.call('POST', '/tenants/default/publish', { topic: 'a', payload, qos: 1 }))
    await publish(MARK)
    expect((await deletionOf(node)).comesBack[0]).toBe('A configuration file defines the settings connectionsMax.')
    const { comesBack } = await node.call<Result<'DELETE /tenants/{tenant}'>>('DELETE', '/tenants/default')
    for (const part of ['stream "history"', 'group "jobs"', 'rule "quiet"', 'auth is "none"', 'name no tenant'])
      expect(comesBack.join()).toContain(part)
    await deleted(node, 'default')
    await until(async () => {
      expect(await node.call('GET', '/tenants/default/streams/history')).toMatchObject({ state: 'recording' })
      expect(await node.call('GET', '/tenants/default/declared-groups/jobs')).toMatchObject({ state: 'collecting' })
    })
    await publish('new')
    expect(await node.call('GET', '/tenants/default/streams/history/messages')).toMatchObject({
      messages: [{ payload: 'new' }],
    })
    expect((await deletionOf(node, 'default')).counts).toMatchObject({ streams: 1, groups: 1, queuedMessages: 1 })
  }),
)

test('a restore and a deletion exclude each other, and an earlier backup brings the tenant back', LONG, () =>
  using(async (fleet) => {
    const [node] = (await start(fleet, 1)) as [NodeProcess]
    const file = join(fleet.directory, 'acme.backup')
    await fill(node, TENANT, MARK)
    expect(await cli(node, 'backup', file, '--tenant', TENANT)).toMatchObject({ code: 0 })
    await node.call('PUT', '/restores/b', { phase: 'writing', tenants: [TENANT] })
    expect((await node.fetch('DELETE', `/api/v1${PATH}`)).status).toBe(409)
    expect(await cli(node, 'restore', '--cancel')).toMatchObject({ code: 0 })
    const tenants = [...Array.from({ length: 100 }, (_, i) => `unknown-${i}`), TENANT]
    for (const tenant of tenants) await node.call('DELETE', `/tenants/${tenant}`)
    for (const tenant of tenants) await deleted(node, tenant)
    expect(await cli(node, 'restore', file, '--tenant', TENANT)).toMatchObject({ code: 0 })
    expect((await deletionOf(node)).counts).toMatchObject({ users: 1, streams: 1, groups: 1, delayedMessages: 1 })
  }, OPTIONS),
)
