import { afterEach, describe, expect, test } from 'vitest'
import { BrokerError } from '../../../../src/base/errors.ts'
import { silentLogger } from '../../../../src/base/logging.ts'
import { systemClock, systemRandom } from '../../../../src/base/time/clock.ts'
import type { NodeId } from '../../../../src/domain/ids.ts'
import type { RangeClient } from '../../../../src/kv/client/client.ts'
import { RoutedClient } from '../../../../src/kv/client/routed-client.ts'
import type { BatchCallback, RangeTransport } from '../../../../src/kv/client/transport.ts'
import { MemoryEngine } from '../../../../src/kv/engine/memory/engine.ts'
import type { Message } from '../../../../src/kv/raft/index.ts'
import { LOST } from '../../../../src/kv/range/client-sessions.ts'
import type { RangeDescriptor } from '../../../../src/kv/range/coprocessor.ts'
import { decodeResponses, encodeResponses } from '../../../../src/kv/remote/call-codec.ts'
import { decodePackets, encodePackets } from '../../../../src/kv/remote/packet-codec.ts'
import { RangeCalls } from '../../../../src/kv/remote/range-calls.ts'
import { StoreLinks } from '../../../../src/kv/remote/store-links.ts'
import { Store } from '../../../../src/kv/store/store.ts'
import type { Packet } from '../../../../src/kv/store/transport/packet.ts'
import { RESPONSE_CODEC } from '../../../../src/kv/store/transport/response-codec.ts'
import { LINK_OPTIONS } from '../../../../src/rpc/link/core/index.ts'
import { type Rpc, startRpc } from '../../../../src/rpc/node.ts'
import { until } from '../../../support/wait.ts'
import { bytes, Toy, type ToyCommand, ToyObserver, type ToyQuery, type ToyResponse } from '../toy.ts'

type Client = RangeClient<ToyCommand, ToyResponse, ToyQuery, string | null>

interface Node {
  name: NodeId
  rpc: Rpc
  store: Store
  observer: ToyObserver
  transport: RangeTransport<ToyCommand, ToyResponse, ToyQuery, string | null>
  client: Client
}

const open: Node[] = []
afterEach(async () => {
  for (const node of open.splice(0)) await stop(node)
})

async function stop({ store, rpc, client }: Node): Promise<void> {
  await client.close()
  store.abandon()
  rpc.close()
}

function refusalOf(keys: readonly Uint8Array[]): BrokerError | null {
  const refused = keys.flatMap((key, at) => (Buffer.from(key).includes('fenced') ? at : []))
  return refused.length === 0 ? null : new BrokerError('NOT_AUTHORIZED', 'fenced', { hint: { refused } })
}

/** Starts a store on real links. It uses real time, so election timeouts are short. */
async function start(name: string, founders: readonly string[], electionTicks = 4): Promise<Node> {
  const common = { clock: systemClock, random: systemRandom, log: silentLogger }
  const rpc = await startRpc({
    cluster: 'test',
    node: name as NodeId,
    incarnation: 1,
    host: '127.0.0.1',
    port: 0,
    secrets: ['secret'],
    tls: null,
    ...common,
  })
  const links = new StoreLinks(rpc.peers, common)
  const store = new Store({
    engine: new MemoryEngine(),
    storeId: name,
    send: links.send,
    ...common,
    raftLimits: { electionTicks, heartbeatTicks: 1 },
  })
  links.attach(store)
  const observer = new ToyObserver()
  const toy = new Toy()
  const stores = founders.includes(name) ? founders : []
  const local = store.open(toy, observer, { splits: [bytes('km')], stores })
  const codec = { encode: toy.encode, decode: toy.decode, values: RESPONSE_CODEC }
  const descriptors = () => open.flatMap((node) => node.store.ranges().map(({ descriptor }) => descriptor))
  const transport = new RangeCalls(rpc.peers, setImmediate, (_from, _service, { keys }) => refusalOf(keys)).join(
    'inbox',
    local,
    codec,
    descriptors,
  )
  const client: Client = new RoutedClient({ service: 'inbox', transport, incarnation: `${name}-1`, ...common })
  const node = { name: name as NodeId, rpc, store, observer, transport, client }
  for (const other of open) {
    other.rpc.peers.join({ node: node.name, address: `127.0.0.1:${rpc.port}` })
    rpc.peers.join({ node: other.name, address: `127.0.0.1:${other.rpc.port}` })
  }
  open.push(node)
  return node
}

const append = (client: Client, key: string, word: string) =>
  client.mutate(bytes(`k${key}`), { type: 'append', key, word })

/** Returns the leader of the first range. Throws during an election. */
function leaderOf(nodes: readonly Node[]): Node {
  const leader = nodes.find(({ store }) =>
    store.ranges().some((each) => each.descriptor.id === 'inbox-1' && each.leads),
  )
  if (leader === undefined) throw new Error('The range has no leader')
  return leader
}

test('a refusal of some commands of a batch fails no other', async () => {
  await start('n1', ['n1'])
  const { client } = await start('n2', ['n1'])
  const results = await Promise.allSettled(['fenced', 'a', 'fenced', 'a'].map((key) => append(client, key, 'x')))
  expect(results.map(({ status }) => status)).toEqual(['rejected', 'fulfilled', 'rejected', 'fulfilled'])
})

test('a large catch-up is split into messages that fit the link limit', () => {
  const sizes: number[] = []
  const arrived: string[] = []
  const peers = {
    send: (_to: NodeId, _channel: unknown, frame: Uint8Array) => {
      sizes.push(frame.length)
      for (const packet of decodePackets(frame)) if (packet.type === 'raft') arrived.push(packet.range)
      return 'accepted'
    },
  }
  const links = new StoreLinks(peers as never, { clock: systemClock, log: silentLogger })
  const data = new Uint8Array(1_000_000)
  const packets = Array.from({ length: 20 }, (_, i): Packet => {
    const entries = [{ index: 2, term: 1, type: 'command' as const, data, change: null }]
    const place = { from: 1, to: 2, term: 1, previousIndex: 1, previousTerm: 1, commit: 1 }
    return { type: 'raft', range: `r${i}`, message: { type: 'append', ...place, entries, answer: 'stored' } }
  })
  links.send('n2', packets)
  expect(Math.max(...sizes)).toBeLessThan(LINK_OPTIONS.raft.messageBytesMax)
  expect(arrived).toEqual(packets.map((_, i) => `r${i}`))
})

test('a node that sends undecodable frames is logged once a minute', () => {
  let onFrame = (_from: string, _frame: Uint8Array) => {}
  const peers = {
    handleMessages: (_channel: unknown, { received }: { received: typeof onFrame }) => {
      onFrame = received
    },
    watchLinks: () => {},
  }
  const descriptors: unknown[] = []
  let nowMs = 0
  const log = { ...silentLogger, warn: (fields: object) => descriptors.push(fields) }
  const links = new StoreLinks(peers as never, { clock: { monotonic: () => nowMs }, log })
  links.attach({ receive: () => {} } as never)
  const ofAnotherVersion = new Uint8Array([99])
  for (const from of ['n2', 'n2', 'n3']) onFrame(from, ofAnotherVersion)
  expect(descriptors).toMatchObject([{ peer: 'n2', error: expect.stringContaining('version 99') }, { peer: 'n3' }])
  nowMs = 60_000
  onFrame('n2', ofAnotherVersion)
  expect(descriptors).toHaveLength(3)
  expect(links.malformed).toBe(4)
})

test('a batch can get an early acknowledgement and then its response', async () => {
  const common = { clock: systemClock, random: systemRandom, log: silentLogger }
  const answers: BatchCallback<unknown>[] = []
  const ends = await Promise.all(
    ['n1', 'n2'].map(async (name) => {
      const node = { cluster: 'test', node: name as NodeId, incarnation: 1, host: '127.0.0.1', port: 0 }
      const rpc = await startRpc({ ...node, secrets: ['secret'], tls: null, ...common })
      const local = {
        propose: (_store: string, _batch: unknown, answer: BatchCallback<unknown>) => answers.push(answer),
      }
      const toy = new Toy()
      const codec = { encode: toy.encode, decode: toy.decode, values: RESPONSE_CODEC }
      return { rpc, transport: new RangeCalls(rpc.peers, setImmediate).join('inbox', local as never, codec, () => []) }
    }),
  )
  const [one, two] = ends
  one!.rpc.peers.join({ node: 'n2' as NodeId, address: `127.0.0.1:${two!.rpc.port}` })
  two!.rpc.peers.join({ node: 'n1' as NodeId, address: `127.0.0.1:${one!.rpc.port}` })
  const delivered: unknown[] = []
  const run = { stream: 'c', previous: 0, first: 1, count: 1, answered: 0 }
  const commands: ToyCommand[] = [{ type: 'append', key: 'a', word: 'x' }]
  const batch = { range: 'r', epochVersion: 1, run, keys: [bytes('ka')], commands, bytes: 10 }
  one!.transport.propose('n2', { ...batch, early: true }, (_error, responses) => delivered.push(responses))
  await until(() => answers.length === 1)
  answers[0]!(null, null)
  await until(() => delivered.length === 1)
  answers[0]!(null, ['ok'])
  await until(() => delivered.length === 2)
  expect(delivered).toEqual([null, ['ok']])
  for (const { rpc } of ends) rpc.close()
})

describe('stores on real links', () => {
  test('a group of three accepts commands from every store, and another store joins by snapshot', async () => {
    const founders = ['s1', 's2', 's3']
    const nodes: Node[] = []
    for (const name of founders) nodes.push(await start(name, founders))
    const words = await Promise.all(nodes.map(({ client }, i) => append(client, 'a', `${i}`)))
    expect(words.map((each) => each?.length).sort()).toEqual([1, 2, 3])
    for (const { client } of nodes) {
      expect((await client.query(bytes('ka'), { key: 'a' }))?.split(' ').sort()).toEqual(['0', '1', '2'])
    }
    await append(nodes[0]!.client, 'a', 'w'.repeat(700_000))
    const fourth = await start('s4', founders)
    const leader = await until(async () => {
      const current = leaderOf(nodes)
      await current.store.change('inbox-1', [{ store: 's4', role: 'learner' }])
      return current
    })
    await until(() => fourth.observer.state.has('ka'))
    expect(fourth.observer.state.get('ka')).toBe(leader.observer.state.get('ka'))
    expect((await append(fourth.client, 'z', 'x'))?.length).toBe(1)
  })

  test('keeps serving when a node dies', async () => {
    const founders = ['s1', 's2', 's3']
    for (const name of founders) await start(name, founders)
    await append(open[0]!.client, 'a', 'x')
    const leader = await until(() => leaderOf(open))
    open.splice(open.indexOf(leader), 1)
    await stop(leader)
    expect((await append(open[0]!.client, 'a', 'y'))?.length).toBe(2)
    expect(await open[1]!.client.query(bytes('ka'), { key: 'a' })).toBe('x y')
  })

  test('a broken connection to the leader triggers an election', async () => {
    const founders = ['s1', 's2', 's3']
    // s1 leads. Without the suspicion, the others would wait for over a minute.
    for (const name of founders) await start(name, founders, name === 's1' ? 4 : 600)
    const [first, ...others] = open
    await append(first!.client, 'a', 'x')
    expect(await others[0]!.client.query(bytes('ka'), { key: 'a' })).toBe('x')
    open.shift()
    await stop(first!)
    expect((await append(others[0]!.client, 'a', 'y'))?.length).toBe(2)
  })

  test('a pending call fails when its connection breaks, and later calls fail immediately', async () => {
    const node = await start('s1', ['s1'])
    const other = await start('s2', ['s1'])
    await append(other.client, 'a', 'x')
    const [range] = node.store.ranges()
    const sendQuery = () =>
      new Promise<string>((resolve) => {
        const query = { range: range!.descriptor.id, epochVersion: 1, key: bytes('ka'), query: { key: 'a' } }
        other.transport.query('s1', { ...query, linearizable: true }, (error) => resolve(error?.code ?? 'ok'))
      })
    expect(await sendQuery()).toBe('ok')
    // The store stops responding while its connection stays open.
    node.store.abandon()
    const pendingQuery = sendQuery()
    await new Promise((resolve) => setImmediate(resolve))
    node.rpc.close()
    expect(await pendingQuery).toBe('UNAVAILABLE')
    expect(await sendQuery()).toBe('UNAVAILABLE')
  })

  test('a call to a node that serves no ranges yet is retried', async () => {
    const common = { clock: systemClock, random: systemRandom, log: silentLogger }
    const one = await start('s1', ['s1', 's2'])
    const two = { cluster: 'test', node: 's2' as NodeId, incarnation: 1, host: '127.0.0.1', port: 0 }
    const rpc = await startRpc({ ...two, secrets: ['secret'], tls: null, ...common })
    one.rpc.peers.join({ node: 's2' as NodeId, address: `127.0.0.1:${rpc.port}` })
    rpc.peers.join({ node: 's1' as NodeId, address: `127.0.0.1:${one.rpc.port}` })
    const run = { stream: 'c', previous: 0, first: 1, count: 1, answered: 0 }
    const commands: ToyCommand[] = [{ type: 'append', key: 'a', word: 'x' }]
    const batch = { range: 'inbox-1', epochVersion: 1, run, keys: [bytes('ka')], commands, bytes: 10, early: false }
    const error = await new Promise((resolve) => one.transport.propose('s2', batch, resolve))
    expect(error).toMatchObject({ code: 'UNAVAILABLE', message: expect.stringMatching(/This node has no handler/) })
    rpc.close()
  })

  test('undecodable input fails only its own call, and is counted', async () => {
    const node = await start('s1', ['s1'])
    const other = await start('s2', ['s1'])
    const channel = { type: 'request', number: 2, name: 'propose', kind: 'deliveries' } as const
    const codec = {
      bytes: (value: Uint8Array) => value.length,
      write: (target: Buffer, at: number, value: Uint8Array) => target.set(value, at),
      read: (source: Buffer) => new Uint8Array(source),
    }
    const code = await new Promise<string>((resolve) => {
      const request = { ...channel, request: codec, answer: codec }
      other.rpc.peers.request(node.name, request, Uint8Array.of(1, 1, 99), { deadlineMs: 30_000 }, (error) =>
        resolve(error?.code ?? 'ok'),
      )
    })
    expect(code).toBe('INVALID_ARGUMENT')
    expect((await append(other.client, 'a', 'x'))?.length).toBe(1)
  })
})

describe('the wire format between stores', () => {
  const descriptor: RangeDescriptor = {
    id: 'inbox-1',
    service: 'inbox',
    epoch: { version: 3, confVersion: 2 },
    start: bytes('a'),
    end: undefined,
    replicas: [{ store: 's1', replica: 4, role: 'learner' }],
  }
  const heartbeat: Message = { type: 'heartbeat', from: 1, to: 2, term: 3, commit: 4, round: 5, quiesce: true }
  const packets: Packet[] = [
    { type: 'raft', range: 'inbox-1', message: heartbeat },
    { type: 'raft', range: 'dist-1', message: { ...heartbeat, to: 3 } },
    { type: 'descriptor-request', range: 'inbox-1', replica: 7 },
    { type: 'gone', range: 'inbox-1', replica: 8 },
    { type: 'descriptor', descriptor },
    { type: 'snapshot', service: 'retain', toSender: true, message: { type: 'credit', stream: 3, upTo: 9 } },
  ]

  test('packets round-trip', () => {
    expect(decodePackets(encodePackets(packets))).toEqual(packets)
    expect(decodePackets(encodePackets([]))).toEqual([])
    expect(decodePackets(encodePackets(packets.slice(2)))).toEqual(packets.slice(2))
  })

  test('a truncated or corrupt frame is either decoded or rejected with a BrokerError', () => {
    const frame = encodePackets(packets)
    for (let at = 0; at < frame.length; at++) {
      for (const change of [1, 0x55, 0xff]) {
        const damaged = frame.slice()
        damaged[at]! ^= change
        expectOwnError(() => decodePackets(damaged))
      }
      expectOwnError(() => decodePackets(frame.slice(0, at)))
    }
  })

  test('LOST responses round-trip', () => {
    expect(
      decodeResponses(encodeResponses([1, LOST, { a: bytes('x') }], RESPONSE_CODEC), RESPONSE_CODEC),
    ).toMatchObject([1, LOST, {}])
    expect(decodeResponses(encodeResponses([null, 2], RESPONSE_CODEC), RESPONSE_CODEC)).toEqual([null, 2])
  })
})

function expectOwnError(work: () => unknown): void {
  try {
    work()
  } catch (error) {
    expect((error as { code?: string }).code, String(error)).toMatch(/INVALID_ARGUMENT|STORAGE_FAILED/)
  }
}
