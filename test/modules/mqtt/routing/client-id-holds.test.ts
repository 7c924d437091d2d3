import { beforeEach, expect, test, vi } from 'vitest'
import { BrokerError } from '../../../../src/base/errors.ts'
import type { TenantId } from '../../../../src/domain/ids.ts'
import {
  CLIENT_ID_HOLDS,
  ClientIdHolds,
  HOLDS_MAX,
  type HoldList,
} from '../../../../src/mqtt/routing/waiting/client-id-holds.ts'
import type { Peers } from '../../../../src/rpc/index.ts'
import { frozen, onChannel } from '../../../support/formats.ts'
import { ManualClock } from '../../plugin/helpers.ts'

const TENANT = 't' as TenantId
const NEVER = new Promise(() => {})
let clock: ManualClock
beforeEach(() => {
  clock = new ManualClock()
})

/** Runs the promise callbacks before each ms, and after the last. */
async function pass(ms: number): Promise<void> {
  for (let passed = 0; passed <= ms; passed++) {
    clock.advance(Math.min(passed, 1))
    await new Promise(setImmediate)
    clock.advance(0)
  }
}

/** Processes whose messages take 1 ms. */
class Network {
  bytes = 0
  /** Requests to these processes are lost. */
  readonly cut = new Set<string>()
  /** The links to these processes are known to be down. */
  readonly down = new Set<string>()
  readonly handlers = new Map<string, (list: HoldList, call: unknown) => void>()
  readonly #watchers = new Map<string, (nodes: string[]) => void>()
  #incarnation = 0

  /** Starts or restarts a process. */
  start(node: string) {
    const held: string[] = []
    const log: string[] = []
    const awaiters = new Map<string, () => void>()
    const peers = {
      node,
      linkState: (to: string) => (this.down.has(to) ? 'waiting' : 'open'),
      handleRequests: (_: unknown, handler: never) => this.handlers.set(node, handler),
      request: (to: string, _: unknown, list: HoldList, { deadlineMs }: { deadlineMs: number }, done: Respond) => {
        this.bytes += CLIENT_ID_HOLDS.request.bytes(list)
        if (this.cut.has(to)) return clock.after(deadlineMs, () => done(new BrokerError('TIMEOUT', 'Lost'), null))
        const answer = (response: unknown) => clock.after(1, () => done(null, response))
        return clock.after(1, () => this.handlers.get(to)!(list, { from: node, answer }))
      },
    } as unknown as Peers
    const watchPublishers = (listener: (nodes: string[]) => void) => {
      this.#watchers.set(node, listener)
      listener([...this.#watchers.keys()])
      return () => {}
    }
    const cluster = { peers, incarnation: ++this.#incarnation, watchPublishers }
    const clientIdHolds = new ClientIdHolds(clock, cluster, (_, clientId, awaited) => {
      awaiters.set(clientId, awaited)
      held.push(clientId)
      log.push(`+${clientId}`)
      return () => {
        held.splice(held.indexOf(clientId), 1)
        log.push(`-${clientId}`)
      }
    })
    for (const watcher of this.#watchers.values()) watcher([...this.#watchers.keys()])
    const announce = (clientId: string) => {
      const hold = { isConfirmed: false, isAwaited: false, end: () => {}, fail: () => {} }
      const until = new Promise<void>((end, fail) => Object.assign(hold, { end, fail }))
      const awaited = () => Object.assign(hold, { isAwaited: true })
      void clientIdHolds
        .announce(TENANT, clientId, until, awaited)!
        .then(() => Object.assign(hold, { isConfirmed: true }))
      return hold
    }
    return { clientIdHolds, held, log, announce, awaiters }
  }
}
type Respond = (error: BrokerError | null, response: unknown) => void

function three() {
  const network = new Network()
  return { network, a: network.start('a'), b: network.start('b'), c: network.start('c') }
}

frozen<HoldList>('a list of holds', onChannel(CLIENT_ID_HOLDS.request), {
  list: [
    { incarnation: 7, live: [2, 1], added: [[3, TENANT, 'c1']] },
    '{"incarnation":7,"live":[2,1],"added":[[3,"t","c1"]]}',
  ],
  awaited: [
    { incarnation: 7, live: [], added: [], awaited: { incarnation: 4, ids: [2] } },
    '{"incarnation":7,"live":[],"added":[],"awaited":{"incarnation":4,"ids":[2]}}',
  ],
})
frozen('the response to a list of holds', onChannel(CLIENT_ID_HOLDS.answer), {
  complete: [{ lacks: null }, '{"lacks":null}'],
  incomplete: [{ lacks: 2 }, '{"lacks":2}'],
})

test('the others hold in order until the work settles, and then no timer is left', async () => {
  const { network, a, b, c } = three()
  expect([clock.pending, network.bytes]).toEqual([0, 0])
  const [x, y] = [a.announce('x'), a.announce('y')]
  await pass(1)
  expect(y.isConfirmed).toBe(false)
  await pass(5)
  expect([y.isConfirmed, a.held, b.held, c.held]).toEqual([true, [], ['x', 'y'], ['x', 'y']])
  await pass(60_000)
  x.fail()
  await pass(10)
  expect(b.held).toEqual(['y'])
  y.end()
  await pass(10)
  expect([b.log, c.held, clock.pending]).toEqual([['+x', '+y', '-x', '-y'], [], 0])
})

test('the holder learns which hold is awaited, also after a lost request', async () => {
  const { network, a, b } = three()
  const [x, y, z] = [a.announce('x'), a.announce('y'), a.announce('z')]
  await pass(10)
  b.awaiters.get('y')!()
  await pass(5)
  expect([x.isAwaited, y.isAwaited]).toEqual([false, true])
  network.cut.add('a')
  b.awaiters.get('z')!()
  await pass(5)
  network.cut.clear()
  expect(z.isAwaited).toBe(false)
  await pass(1_300)
  expect([x.isAwaited, z.isAwaited]).toEqual([false, true])
})

test("a restarted holder ignores what awaits its earlier incarnation's holds", async () => {
  const { network, a, b } = three()
  a.announce('x')
  await pass(10)
  a.clientIdHolds.stop()
  network.cut.add('b')
  const y = network.start('a').announce('y')
  b.awaiters.get('x')!()
  await pass(10)
  expect(y.isAwaited).toBe(false)
})

test('two holds of one client id leave no gap', async () => {
  const { a, b } = three()
  const first = a.announce('x')
  await pass(10)
  first.end()
  a.announce('x')
  await pass(10)
  expect(b.log).toEqual(['+x', '+x', '-x'])
})

test('nothing is announced beyond the limit', async () => {
  await expect(
    new ClientIdHolds(clock, undefined, () => () => {}).announce(TENANT, 'x', NEVER, () => {}),
  ).resolves.toBeUndefined()
  const network = new Network()
  const { clientIdHolds } = network.start('a')
  await Promise.all(Array.from({ length: HOLDS_MAX - 1 }, () => clientIdHolds.announce(TENANT, 'x', NEVER, () => {})))
  await expect(clientIdHolds.announce(TENANT, 'x', NEVER, () => {})).resolves.toBeUndefined()
  expect(clientIdHolds.announce(TENANT, 'x', NEVER, () => {})).toBeNull()
})

test('an announcement waits for a silent process until its timeout, and not for one whose link is down', async () => {
  const { network, a } = three()
  network.cut.add('c')
  const x = a.announce('x')
  await pass(490)
  expect(x.isConfirmed).toBe(false)
  await pass(20)
  network.down.add('c')
  const y = a.announce('y')
  await pass(10)
  expect([x.isConfirmed, y.isConfirmed]).toEqual([true, true])
})

test('a hold outlasts a lost renewal, ends in a partition, and starts again after it', async () => {
  const { network, a, b } = three()
  a.announce('x')
  await pass(10)
  network.cut.add('b')
  await pass(1_500)
  network.cut.clear()
  await pass(5_000)
  expect(b.log).toEqual(['+x'])
  network.cut.add('b')
  await pass(3_100)
  expect(b.held).toEqual([])
  network.cut.clear()
  a.announce('y')
  await pass(2_000)
  expect(b.held).toEqual(['x', 'y'])
})

test('a hold whose end is lost ends with its lease', async () => {
  const { network, a, b } = three()
  const x = a.announce('x')
  await pass(10)
  network.cut.add('b')
  x.end()
  await pass(3_100)
  expect([b.held, clock.pending]).toEqual([[], 0])
})

test('a process that joins or restarts learns the holds in order', async () => {
  const { network, a } = three()
  a.announce('x')
  await pass(10)
  const [b, d] = [network.start('b'), network.start('d')]
  const y = a.announce('y')
  await pass(20)
  expect([y.isConfirmed, b.log, d.log]).toEqual([true, ['+x', '+y'], ['+x', '+y']])
})

test('the holds of a new incarnation replace those with the same ids', async () => {
  const { network, a, b } = three()
  a.announce('x')
  await pass(10)
  a.clientIdHolds.stop()
  network.start('a').announce('y')
  await pass(10)
  expect(b.held).toEqual(['y'])
})

test('a stopped process holds nothing, and its own holds end with their lease', async () => {
  const { a, b, c } = three()
  a.announce('x')
  await pass(10)
  c.clientIdHolds.stop()
  await pass(2_000)
  expect([b.held, c.held]).toEqual([['x'], []])
  a.clientIdHolds.stop()
  await pass(3_100)
  expect([b.held, clock.pending]).toEqual([[], 0])
})

test('10,000 holds arrive in order, and cost little while they last and end', async () => {
  const network = new Network()
  const [a, b] = [network.start('a'), network.start('b')]
  const names = Array.from({ length: 10_000 }, (_, index) => `client-${index}`)
  const holds = names.map(a.announce)
  await pass(100)
  expect([holds.at(-1)!.isConfirmed, b.held]).toEqual([true, names])
  network.bytes = 0
  await pass(10_000)
  expect(network.bytes).toBeLessThan(250_000)
  network.bytes = 0
  for (const hold of holds.slice(0, 1_000)) {
    hold.end()
    await pass(1)
  }
  await pass(100)
  expect(network.bytes).toBeLessThan(500_000)
  expect(b.held).toEqual(names.slice(1_000))
})

test.each([{}, { live: [0], added: [] }, { live: [1], added: [null] }])('%j is refused', (list) => {
  const { network, b } = three()
  const fail = vi.fn()
  network.handlers.get('b')!(list as never, { from: 'a', fail })
  expect([fail.mock.calls[0]![0].code, b.log]).toEqual(['INVALID_ARGUMENT', []])
})
