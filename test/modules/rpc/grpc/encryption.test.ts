import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { connect as connectHttp2 } from 'node:http2'
import { type AddressInfo, connect, createServer, type Server } from 'node:net'
import { connect as connectTls, createServer as createTlsServer } from 'node:tls'
import { afterAll, describe, expect, onTestFinished, test, vi } from 'vitest'
import { systemClock, systemRandom } from '../../../../src/base/time/clock.ts'
import type { Member } from '../../../../src/cluster/member-list.ts'
import type { NodeId } from '../../../../src/domain/ids.ts'
import { DIST_PROTO, type DistRpc } from '../../../../src/rpc/generated/dist.ts'
import { preSharedKeyOf, secretClientTls } from '../../../../src/rpc/grpc/credentials.ts'
import { type ProbeOptions, probeRpc } from '../../../../src/rpc/grpc/probe.ts'
import { type RpcOptions, startRpc } from '../../../../src/rpc/index.ts'
import { methodsOf } from '../../../../src/rpc/services/method.ts'
import { until, WAIT_MS_MAX } from '../../../support/wait.ts'
import { Authority } from '../../mqtt/listener/harness.ts'
import { recordingLogger } from '../../plugin/helpers.ts'
import { Forwarder, messages } from '../rig.ts'

const authority = new Authority('Nodes')
afterAll(() => authority.remove())
const issued = authority.issue('node', '/CN=node')
const tls = {
  authority: readFileSync(authority.ca.cert),
  certificate: readFileSync(issued.cert),
  key: readFileSync(issued.key),
}

const CHANNEL = messages()
const READ = { access: 'read', idempotent: true } as const
const MATCH = methodsOf<DistRpc>({
  proto: DIST_PROTO,
  role: 'dist',
  methods: { match: READ, listRoutes: READ, watchRoutes: READ, findNearMisses: READ },
})[0]!

type Settings = Partial<RpcOptions>
const OFF: Settings = { encryption: 'off' }
const MIXED: Settings = { tls, encryption: 'mixed' }

/** Stands in for gossip. */
const announced = new Map<NodeId, readonly string[]>()

/** Starts a node behind a proxy that records its traffic. */
async function start(name: string, settings: Settings = {}) {
  const node = name as NodeId
  const log = recordingLogger()
  const rpc = await startRpc({
    cluster: 'test',
    node,
    incarnation: 1,
    host: '127.0.0.1',
    port: 0,
    secrets: ['old'],
    tls: null,
    clock: systemClock,
    random: systemRandom,
    log,
    handshakeLog: log,
    announcedBy: (peer) => announced.get(peer) ?? [],
    ...settings,
  })
  announced.set(node, rpc.protections)
  const proxy = await Forwarder.start(rpc.port)
  onTestFinished(() => {
    rpc.close()
    proxy.close()
  })
  const failures = () => log.lines.filter(({ message }) => message === 'TLS handshake failed')
  const started = { node, rpc, proxy, address: proxy.address, wire: '', received: [] as string[], failures }
  proxy.onData = (data) => {
    started.wire += data.toString('latin1')
  }
  rpc.peers.handleMessages(CHANNEL, {
    received: (_from, bytes) => void started.received.push(Buffer.from(bytes).toString()),
  })
  rpc.expose(MATCH, async () => ({ nodeId: 'a service response' }))
  rpc.setServing(true)
  return started
}

type Started = Awaited<ReturnType<typeof start>>

function send(from: Started, to: Started, text: string): void {
  from.rpc.peers.join(to)
  from.rpc.peers.send(to.node, CHANNEL, Buffer.from(text))
}

async function deliver(from: Started, to: Started, text: string): Promise<void> {
  send(from, to, text)
  await until(() => expect(to.received).toContain(text))
}

function call(from: Started, { node, address }: Started): Promise<object> {
  const member = { id: node, name: String(node), rpc: address } as Member
  return from.rpc.transport.unary(member, MATCH, {}, { deadlineMs: WAIT_MS_MAX, signal: undefined })
}

async function listen(server: Server): Promise<number> {
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => void server.close())
  return (server.address() as AddressInfo).port
}

test.each<[string, 'hidden' | 'visible', Settings, Settings]>([
  ['a secret', 'hidden', {}, {}],
  ['step 1 of a rotation', 'hidden', {}, { secrets: ['old', 'new'] }],
  ['step 2 of a rotation', 'hidden', { secrets: ['old', 'new'] }, { secrets: ['new', 'old'] }],
  ['step 3 of a rotation', 'hidden', { secrets: ['new', 'old'] }, { secrets: ['new'] }],
  ['step 1 towards rpc.tls', 'hidden', {}, MIXED],
  ['step 2 towards rpc.tls', 'hidden', MIXED, { tls }],
  ['step 1 from plain links towards rpc.tls', 'visible', OFF, MIXED],
  ['encryption off on one node', 'visible', {}, OFF],
  ['both nodes on one host', 'visible', { isLocal: () => true }, { isLocal: () => true }],
])('with %s, links and service calls work both ways, and payloads are %s', async (_name, payloads, first, second) => {
  const [a, b] = [await start('a', first), await start('b', second)]
  for (const [from, to] of [
    [a, b],
    [b, a],
  ] as const) {
    await deliver(from, to, 'a link message')
    expect(await call(from, to)).toMatchObject({ nodeId: 'a service response' })
    for (const text of ['a link message', 'a service response'])
      expect(to.wire.includes(text)).toBe(payloads === 'visible')
    expect(to.failures()).toEqual([])
  }
})

test('a plain link changes to TLS when gossip reports the upgrade of its peer, and loses nothing', async () => {
  const [a, b] = [await start('a'), await start('b')]
  announced.set(b.node, ['plain'])
  await deliver(a, b, 'before the upgrade')
  announced.set(b.node, b.rpc.protections)
  a.rpc.closeOutdated(b.node)
  await deliver(a, b, 'after the upgrade')
  b.proxy.silence()
  send(a, b, 'after the stall')
  const { resets } = b.proxy
  await until('the link is reset', () => {
    a.rpc.peers.resetIfStalled(b.node, 'deliveries')
    return b.proxy.resets > resets
  })
  b.proxy.cut()
  await deliver(a, b, 'after the cut')
  expect(b.received).toEqual(['before the upgrade', 'after the upgrade', 'after the stall', 'after the cut'])
  expect(b.wire).toContain('before the upgrade')
  expect(b.wire).not.toContain('after the')
})

test('a failed TLS handshake is logged, and is never followed by plain text', async () => {
  const [a, b] = [await start('a'), await start('b', { secrets: ['new'] })]
  send(a, b, 'a link message')
  await expect(call(a, b)).rejects.toThrow('unreachable')
  await until(() => expect(b.failures().length).toBeGreaterThan(2))
  expect(b.failures()[0]!.fields).toMatchObject({
    address: '127.0.0.1',
    reason: expect.stringContaining('another cluster.secret'),
  })
  expect(b.wire).not.toContain('HTTP/2')
})

test('a node with rpc.tls neither accepts nor dials anything weaker, whatever is announced', async () => {
  const [strict, other] = [await start('a', { tls }), await start('b')]
  for (const claim of [['secret'], ['plain'], []]) {
    announced.set(strict.node, claim).set(other.node, claim)
    await expect(call(other, strict)).rejects.toThrow('unreachable')
    await expect(call(strict, other)).rejects.toThrow('unreachable')
  }
})

test('where certificates are optional, a client without a token is not taken for the holder of one', async () => {
  const tokens = [{ name: 'ops', token: 't', role: 'admin', tenant: null } as const]
  const session = connectHttp2(`http://${(await start('a', { secrets: [], tokens, ...MIXED })).address}`)
  const headers = { ':method': 'POST', ':path': MATCH.path, 'content-type': 'application/grpc' }
  const [response] = await once(session.request(headers).end(), 'response')
  session.destroy()
  expect(decodeURI(response['grpc-message'])).toContain('Missing token')
})

test('the key is needed on both sides: its identity or a trusted certificate is not enough', async () => {
  const key = await preSharedKeyOf('old')
  const host = '127.0.0.1'
  const wrong = secretClientTls({ identity: key.identity, psk: Buffer.alloc(32) })
  await expect(once(connectTls((await start('a')).rpc.port, host, wrong), 'secureConnect')).rejects.toThrow('alert')
  const port = await listen(createTlsServer({ cert: tls.certificate, key: tls.key }))
  const trusting = Object.assign(secretClientTls(key), { ca: tls.authority })
  await expect(once(connectTls(port, host, trusting), 'secureConnect')).rejects.toThrow('did not prove')
})

test('the derived key is frozen, and is used with TLS 1.3', async () => {
  const key = await preSharedKeyOf('old')
  expect([key.identity, key.psk.toString('hex')]).toMatchInlineSnapshot(`
    [
      "d7dc0d78c833aa18787812ca8c064179",
      "8380d87764acac53cdb3e20e2994c0440dc042e2fec508ef59eb85410f1421f7",
    ]
  `)
  const socket = connectTls((await start('a')).rpc.port, '127.0.0.1', secretClientTls(key))
  await once(socket, 'secureConnect')
  expect(socket.getProtocol()).toBe('TLSv1.3')
  socket.destroy()
})

test('a connection that is silent, or stops within its handshake, is closed', { tags: 'long' }, async () => {
  const { rpc, failures } = await start('a')
  const sockets = [connect(rpc.port, '127.0.0.1'), connect(rpc.port, '127.0.0.1')]
  sockets[1]!.write(Buffer.of(22))
  await Promise.all(sockets.map((socket) => once(socket.resume(), 'close')))
  expect(failures()).toHaveLength(1)
})

describe('a probe', () => {
  const probe = (address: string, options: Partial<ProbeOptions> = {}) =>
    probeRpc({ address, cluster: 'test', secrets: ['old'], tls: null, timeoutMs: WAIT_MS_MAX, ...options })

  test.each<[string, string, string | null, Settings, Partial<ProbeOptions>]>([
    ['the secret', 'ok', 'secret', {}, {}],
    ['certificates', 'ok', 'certificate', { tls }, { tls }],
    ['no credentials on either side', 'ok', 'plain', { secrets: [] }, { secrets: [] }],
    ['a member that announces no TLS', 'ok', 'plain', OFF, { member: { id: 'a' as NodeId, announced: ['plain'] } }],
    ['another member', 'other-node', 'secret', {}, { member: { id: 'b' as NodeId, announced: ['secret'] } }],
    ['another cluster name', 'rejected', 'secret', {}, { cluster: 'other' }],
    ['no secret', 'rejected', 'plain', {}, { secrets: [] }],
    ['another secret', 'unverified', 'plain', {}, { secrets: ['new'] }],
    ['no certificate', 'handshake-failed', null, { tls }, {}],
  ])('with %s reports %s', async (_name, outcome, protection, settings, options) => {
    const { address } = await start('a', settings)
    const message = expect.stringContaining(address)
    expect(await probe(address, options)).toEqual({ outcome, protection, node: protection && 'a', message })
  })

  test('has time for its four round trips at 600 ms each', async () => {
    const { address } = await start('a')
    const limit = vi.spyOn(AbortSignal, 'timeout').mockReturnValueOnce(new AbortController().signal)
    onTestFinished(() => limit.mockRestore())
    expect(await probe(address, { timeoutMs: undefined })).toMatchObject({ outcome: 'ok' })
    expect(limit.mock.calls[0]![0]).toBeGreaterThan(4 * 600)
  })

  test('tells a silent port from a closed one', async () => {
    const server = createServer((socket) => socket.on('error', () => {}).resume())
    const address = `127.0.0.1:${await listen(server)}`
    for (const secrets of [['old'], []])
      expect(await probe(address, { secrets, timeoutMs: 50 })).toMatchObject({ outcome: 'timeout' })
    server.close()
    expect(await probe(address)).toMatchObject({ outcome: 'refused' })
  })
})
