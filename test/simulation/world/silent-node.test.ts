/** A frozen node decides no login: its silence neither frees a reserved client id nor lifts a user's limit. */

import { expect, test } from 'vitest'
import { ALL_PERMISSIONS } from '../../../src/auth/none.ts'
import { ConnectionLogin, type LoginDependencies } from '../../../src/mqtt/http/login.ts'
import type { RequestRefused } from '../../../src/mqtt/http/responses.ts'
import type { ConnectionInfo } from '../../../src/mqtt/listener/index.ts'
import type { AuthPlugin, Identity } from '../../../src/plugin/index.ts'
import type { Machine } from './node.ts'
import { connected, PERSISTENT_SESSION, ScriptedClient, TENANT } from './scripted-client.ts'
import { settle } from './settled-cluster.ts'
import { setRule } from './spread-cluster.ts'
import { BrokerWorld } from './world.ts'

/** Responds as a webhook would: the user `owner` owns its client id, and `single` may have one connection. */
const WEBHOOK: AuthPlugin = {
  name: 'http',
  generation: 0,
  authenticate: async ({ username: user }) => {
    const own = user === 'owner' ? { ownsClientId: true } : user === 'single' ? { limits: { connectionsMax: 1 } } : {}
    const identity = { tenant: TENANT, user, attributes: {}, permissions: ALL_PERMISSIONS, ...own } as Identity
    return { result: 'accepted', identity }
  },
}

async function cluster() {
  const it = new BrokerWorld({ seed: 1, nodes: 3 })
  it.auth = WEBHOOK
  await settle(it)
  const leader = it.machines.find(({ node }) => node!.ranges.store.led('inbox').length > 0)!
  const [first, second] = it.machines.filter((each) => each !== leader) as [Machine, Machine]
  const logIn = (machine: Machine, clientId: string, username: string) =>
    new ScriptedClient(it, machine).connect(clientId, { username })

  /** Returns the status of an HTTP login. The simulator has no HTTP listener, so this enters behind its parser. */
  const logInOverHttp = ({ node }: Machine, clientId: string, user: string): Promise<number> => {
    const none = () => null
    const services = {
      auth: node!.broker.plugins.auth,
      clock: node!.clock,
      inbox: node!.dataPlane.parts.inbox,
      table: node!.dataPlane.parts.table,
      settings: node!.settings,
      admission: {
        enter: () => ({}),
        end: none,
        loginTook: none,
        lanes: { ofClaim: none, accepted: none, failed: none },
      },
      exclusions: { check: none, barred: none, admit: none, loading: none },
      checkAdmission: none,
      clientEvents: { refused: none },
    } as unknown as LoginDependencies
    const socket = { listener: 'http', remoteAddress: '127.0.0.1', certificate: null, certificateTenant: null }
    return new ConnectionLogin(services, null)
      .authenticate(socket as ConnectionInfo, { username: user, password: Buffer.from('pw') }, clientId)
      .then(
        () => 200,
        ({ status }: RequestRefused) => status,
      )
  }
  return { it, world: it.world, leader, first, second, logIn, logInOverHttp }
}

test('a reserved id is refused while the leader of its session is frozen, and other clients connect', async () => {
  const { it, world, leader, first, second, logIn, logInOverHttp } = await cluster()
  const owner = await connected(it, first, { id: 'billing', username: 'owner', ...PERSISTENT_SESSION })
  leader.process.pause()
  const [near, far, other, ...statuses] = await world.resolve(
    Promise.all([
      logIn(first, 'billing', 'intruder'),
      logIn(second, 'billing', 'intruder'),
      logIn(second, 'other', 'device'),
      logInOverHttp(second, 'billing', 'intruder'),
      logInOverHttp(second, 'another', 'device'),
    ]),
  )
  expect([near.code, far.code, other.code, ...statuses]).toEqual([0x87, 0x87, 0, 403, 200])
  expect(other.tookMs).toBeLessThan(8_000)
  expect((await world.resolve(owner.publish('still', 'connected'))).code).toBeLessThan(0x80)
})

test('a node that cannot read the session refuses temporarily, unless the id cannot be reserved', async () => {
  const { it, world, first, second, logIn, logInOverHttp } = await cluster()
  const owner = await connected(it, first, { id: 'billing', username: 'owner', ...PERSISTENT_SESSION })
  it.isolate(second)
  await world.run(5_000)
  const [intruder, assigned, bound, status] = await world.resolve(
    Promise.all([
      logIn(second, 'billing', 'intruder'),
      logIn(second, '', 'device'),
      logIn(second, 'own', 'owner'),
      logInOverHttp(second, 'billing', 'intruder'),
    ]),
  )
  expect([intruder.code, assigned.code, bound.code, status]).toEqual([0x88, 0, 0, 503])
  expect(intruder.tookMs).toBeLessThan(5_000)
  it.heal()
  await world.run(10_000)
  expect(owner.closed).toBe(false)
})

test("a user's connection counts while its node stalls, and no longer once that node has failed", async () => {
  const { it, world, first, second, logIn } = await cluster()
  // Otherwise the node may lead the sessions' range by its second stall, and the login would also wait for an election.
  await setRule(it, 'enabled.leader-spread', 'false')
  await connected(it, first, { id: 'a', username: 'single' })
  first.process.pause()
  world.clock.after(2_000, () => first.process.resume())
  expect((await world.resolve(logIn(second, 'b', 'single'))).code).toBe(0x97)
  await world.run(5_000)
  first.process.pause()
  const moved = await world.resolve(logIn(second, 'b', 'single'))
  expect(moved.code).toBe(0)
  expect(moved.tookMs).toBeLessThan(5_000)
})
