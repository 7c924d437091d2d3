import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { connect, type Http2Session } from 'node:http2'
import { type AddressInfo, createServer } from 'node:net'
import { Client, credentials, Metadata, type StatusObject, status } from '@grpc/grpc-js'
import { afterEach, describe, expect, onTestFinished, test, vi } from 'vitest'
import { validateTenant } from '../../../../src/auth/identity.ts'
import { BrokerError, ERRORS, type ErrorCode } from '../../../../src/base/errors.ts'
import { silentLogger } from '../../../../src/base/logging.ts'
import { systemClock, systemRandom } from '../../../../src/base/time/clock.ts'
import type { Member } from '../../../../src/cluster/member-list.ts'
import type { NodeId, TenantId } from '../../../../src/domain/ids.ts'
import type { ApiToken, ProviderTokens } from '../../../../src/rpc/access/api-access.ts'
import {
  DIST_PROTO,
  type DistRpc,
  type ListRoutesResponse,
  type MatchResponse,
  type WatchRoutesResponse,
} from '../../../../src/rpc/generated/dist.ts'
import { openAuthenticator } from '../../../../src/rpc/grpc/authenticator.ts'
import { CallAuthenticator } from '../../../../src/rpc/grpc/call-authenticator.ts'
import { errorOf } from '../../../../src/rpc/grpc/call-status.ts'
import { codecOf } from '../../../../src/rpc/grpc/message-codec.ts'
import {
  type RpcOptions,
  type ServiceDefinition,
  type ServiceInstance,
  startRpc,
  type TlsOptions,
} from '../../../../src/rpc/index.ts'
import { ServiceHub } from '../../../../src/rpc/services/hub.ts'
import { methodsOf } from '../../../../src/rpc/services/method.ts'
import { until, WAIT_MS_MAX } from '../../../support/wait.ts'
import { Authority } from '../../mqtt/listener/harness.ts'
import { Forwarder, stopAll } from '../rig.ts'

/** The Dist messages with policies that cover every case. The servers are scripted by each test. */
const SERVICE: ServiceDefinition<DistRpc> = {
  proto: DIST_PROTO,
  role: 'dist',
  methods: {
    match: { access: 'publish', tenantField: 'tenant', idempotent: true, deadlineMs: WAIT_MS_MAX },
    listRoutes: { access: 'read', idempotent: false, deadlineMs: WAIT_MS_MAX },
    watchRoutes: { access: 'node', idempotent: true },
    findNearMisses: { access: 'node', idempotent: true },
  },
}
const [MATCH, LIST, WATCH] = ['Match', 'ListRoutes', 'WatchRoutes'].map((name) => `/flockmq.dist.v1.Dist/${name}`) as [
  string,
  string,
  string,
]
const matchCodec = codecOf(methodsOf(SERVICE)[0]!)

const members: Member[] = []
const draining = new Set<string>()

afterEach(() => {
  members.length = 0
  draining.clear()
  stopAll()
})

const matched = (nodeId: string) => ({ nodeId }) as MatchResponse
const never = () => new Promise<never>(() => {})

function addMember(name: string, rpc: string, roles = ['dist']): Member {
  const member = { id: name, name, rpc, roles, state: 'alive', version: '1' } as unknown as Member
  members.push(member)
  return member
}

/** Starts a node. With `server` null, it has no dist role and only calls. */
async function start(name: string, server: Partial<DistRpc> | null, options: Partial<RpcOptions> = {}) {
  const common = { clock: systemClock, random: systemRandom }
  const id = name as NodeId
  const rpc = await startRpc({
    ...common,
    cluster: 'test',
    node: id,
    incarnation: 1,
    host: '127.0.0.1',
    port: 0,
    secrets: ['secret'],
    tls: null,
    log: silentLogger,
    validateTenant,
    ...options,
  })
  onTestFinished(() => rpc.close())
  const member = addMember(name, `127.0.0.1:${rpc.port}`, server === null ? [] : ['dist'])
  const hub = new ServiceHub({
    ...common,
    members: () => members.map((each) => ({ ...each, self: each.id === id })),
    registry: {
      instances: () => members.map(({ id: node }) => ({ node, draining: draining.has(node) }) as ServiceInstance),
    },
    transport: rpc.transport,
    expose: rpc.expose,
  })
  const defaults = { match: async () => matched(name), listRoutes: async () => ({}), watchRoutes: never }
  if (server !== null) hub.serve(SERVICE, { ...defaults, ...server } as DistRpc)
  rpc.setServing(true)
  return { id, rpc, member, hub, client: hub.client(SERVICE) }
}

/** Makes one call as an outside tool does, and returns its status. */
async function rawCall(
  port: number,
  path: string,
  request: object,
  headers: Record<string, string> = {},
  tls: TlsOptions | null = null,
): Promise<StatusObject> {
  const client = new Client(
    `127.0.0.1:${port}`,
    tls === null
      ? credentials.createInsecure()
      : credentials.createSsl(tls.authority, tls.key, tls.certificate, { checkServerIdentity: () => undefined }),
    {
      'grpc.use_local_subchannel_pool': 1,
      'grpc.ssl_target_name_override': 'flockmq',
    },
  )
  const metadata = new Metadata()
  for (const [key, value] of Object.entries(headers)) metadata.set(key, value)
  const bytes = (value: Buffer) => value
  const body = request instanceof Buffer ? request : matchCodec.encodeRequest(request)
  return await new Promise<StatusObject>((resolve) => {
    client.makeUnaryRequest(path, bytes, bytes, body, metadata, () => {}).on('status', resolve)
  }).finally(() => client.close())
}

describe('calls between nodes', () => {
  test('local and remote servers get the same request, with defaults filled in', async () => {
    const seen: unknown[] = []
    const match: DistRpc['match'] = async (request, { caller }) => {
      seen.push([request, caller])
      return matched('x')
    }
    const [a, b] = [await start('a', { match }), await start('b', { match })]
    await a.client.on(a.id).match({ topic: 't' })
    expect(await a.client.on(b.id).match({ topic: 't' })).toMatchObject({ nodeId: 'x', complete: false, nodes: [] })
    expect(seen).toEqual(Array(2).fill([{ tenant: '', topic: 't', limit: 0 }, null]))
  })

  test("a fenced node's calls and streams are refused, and no other node's", async () => {
    const [a, b, c] = [await start('a', null), await start('b', {}), await start('c', null)]
    b.hub.fence = {
      callRefusal: (from) => (from === c.id ? null : new BrokerError('NOT_AUTHORIZED', `fenced ${from}`)),
    }
    const stub = a.client.on(b.id)
    await expect(stub.match({})).rejects.toThrow('fenced a')
    await expect(stub.watchRoutes({})[Symbol.asyncIterator]().next()).rejects.toThrow('fenced a')
    for (const { client } of [b, c]) expect((await client.on(b.id).match({})).nodeId).toBe('b')
    expect((await rawCall(b.rpc.port, MATCH, { tenant: 't' }, { authorization: 'Bearer secret' })).code).toBe(status.OK)
  })

  test('every error keeps its code, message and hint, and has the status of the error table', async () => {
    const hint = { leader: 'n2', key: new Uint8Array([1, 2]) }
    const a = await start('a', null)
    const b = await start('b', {
      match: ({ topic }) => Promise.reject(new BrokerError(topic as ErrorCode, 'größe 100%', { hint })),
    })
    for (const code of Object.keys(ERRORS) as ErrorCode[]) {
      const expected = { code: code === 'CLOSED' ? 'UNAVAILABLE' : code, message: 'größe 100%', hint }
      await expect(a.client.on(b.id).match({ topic: code })).rejects.toMatchObject(expected)
      const outside = await rawCall(b.rpc.port, MATCH, { tenant: 't', topic: code }, { authorization: 'Bearer secret' })
      expect([outside.code, outside.metadata.get('flockmq-error-code')]).toEqual([ERRORS[code].grpc, [code]])
    }
  })

  test('a method that throws something else fails only its call', async () => {
    const a = await start('a', null)
    const b = await start('b', { match: () => Promise.reject(new TypeError('lone \ud800')) })
    await expect(a.client.on(b.id).match({})).rejects.toThrow('Cannot handle Match: lone')
  })

  test.each(['a', 'b'])('a deadline fails the call to node %s and aborts its server method', async (target) => {
    const signals: AbortSignal[] = []
    const match: DistRpc['match'] = ({ topic }, { signal }) => {
      if (topic === '') return Promise.resolve(matched(target))
      signals.push(signal)
      return never()
    }
    const a = await start('a', { match })
    await start('b', { match })
    const stub = a.client.on(target as NodeId)
    await stub.match({})
    // The deadline may pass before the request reaches the method.
    while (signals.length === 0) {
      await expect(stub.match({ topic: 'hang' }, { deadlineMs: 300 })).rejects.toMatchObject({ code: 'TIMEOUT' })
    }
    await until('the method is aborted', () => signals[0]?.aborted === true)
    expect((await stub.match({})).nodeId).toBe(target)
  })

  test('an expired deadline is reported without the internal timings of grpc-js', () => {
    const details = 'Deadline exceeded after 5.001s,Waiting for LB pick'
    expect(errorOf({ code: status.DEADLINE_EXCEEDED, details, metadata: new Metadata() }, 'b')).toMatchObject({
      code: 'TIMEOUT',
      message: 'Node b did not respond in time',
    })
  })

  test('a node that accepts the connection and never responds is unreachable', async () => {
    const frozen = createServer((socket) => onTestFinished(() => void socket.destroy())).listen(0, '127.0.0.1')
    await once(frozen, 'listening')
    onTestFinished(() => void frozen.close())
    const a = await start('a', null)
    const b = addMember('b', `127.0.0.1:${(frozen.address() as AddressInfo).port}`)
    await expect(a.client.on(b.id).listRoutes({}, { deadlineMs: 20_000 })).rejects.toThrow(
      `Node b is unreachable: cannot connect to ${b.rpc} (no response within 5 s)`,
    )
  })

  test('requests and responses may exceed the packet limit of links, but a request has a limit', async () => {
    const a = await start('a', null)
    const b = await start('b', { match: async ({ topic }) => matched(topic.repeat(3)) })
    const call = (bytes: number) => a.client.on(b.id).match({ topic: 'x'.repeat(bytes) }, { deadlineMs: 20_000 })
    expect((await call(3_000_000)).nodeId).toHaveLength(9_000_000)
    await expect(call(5_000_000)).rejects.toMatchObject({ code: 'QUOTA_EXCEEDED' })
  })

  test('calls share one connection, which is replaced after it breaks and closed on disconnect', async () => {
    const [a, b] = [await start('a', null), await start('b', { listRoutes: never })]
    const proxy = await Forwarder.start(b.rpc.port)
    onTestFinished(() => proxy.close())
    b.member.rpc = proxy.address
    const stub = a.client.on(b.id)
    await Promise.all(Array.from({ length: 200 }, () => stub.match({}, { deadlineMs: 20_000 })))
    expect(proxy.connections).toBe(1)
    proxy.cut()
    await until(async () => expect(await stub.match({})).toMatchObject({ nodeId: 'b' }))
    const pending = stub.listRoutes({}, { deadlineMs: 60_000 })
    await stub.match({})
    a.rpc.disconnect(b.id)
    await expect(pending).rejects.toMatchObject({ code: 'UNAVAILABLE', message: expect.stringContaining('stopped') })
    await until('the connection is closed', () => proxy.connections === 0)
  })

  test('a call to all nodes reports those that are dead, unreachable or stopping', async () => {
    const a = await start('a', {})
    const [, c, d, e] = [await start('b', {}), await start('c', {}), await start('d', {}), await start('e', {})]
    c.member.state = 'dead'
    d.rpc.close()
    e.rpc.stopServices()
    const { answers, silent } = await a.client.all((stub) => stub.match({}), { deadlineMs: 20_000 })
    expect(answers.map(({ answer }) => answer.nodeId).sort()).toEqual(['a', 'b'])
    expect(Object.fromEntries(silent.map(({ node, error }) => [node, error]))).toEqual({
      c: 'it is dead',
      d: expect.stringContaining('ECONNREFUSED'),
      e: expect.stringContaining('the node is stopping'),
    })
  })

  test('a call to any node skips draining ones, and fails over unless it may have been applied', async () => {
    let applied = 0
    const fail = async () => {
      applied++
      throw new BrokerError('UNAVAILABLE', 'lost')
    }
    const a = await start('a', null)
    const [b, c] = [await start('b', { match: fail, listRoutes: fail }), await start('c', { listRoutes: fail })]
    await start('d', {})
    draining.add('d')
    // A suspect node is tried last, which fixes the order.
    c.member.state = 'suspect'
    expect([(await a.client.any.match({})).nodeId, applied]).toEqual(['c', 1])
    await expect(a.client.any.listRoutes({})).rejects.toThrow('lost')
    expect(applied).toBe(2)
    b.rpc.stopServices()
    await expect(a.client.any.listRoutes({})).rejects.toThrow('lost')
    expect(applied).toBe(3)
    draining.add('b').add('c')
    await expect(a.client.any.match({})).rejects.toThrow('no node with the node role dist')
  })

  test('a node of a release before 0.8.0 is never called, and a node without the service says so', async () => {
    const [a, b] = [await start('a', null), await start('b', null)]
    await start('c', { match: async () => matched('c') })
    const old = await start('old', { match: async () => matched('old') })
    members.at(-1)!.version = '0.7.0'
    await expect(a.client.on(old.id).match({})).rejects.toThrow('Node old runs version 0.7.0')
    for (let i = 0; i < 8; i++) expect((await a.client.any.match({})).nodeId).toBe('c')
    await expect(a.client.on(b.id).match({})).rejects.toThrow('is not served here')
  })
})

describe('streams', () => {
  const response = {} as WatchRoutesResponse

  test('responses that precede a failure are delivered', async () => {
    const a = await start('a', null)
    await start('b', {
      async *watchRoutes() {
        yield* Array(100).fill(response)
        throw new BrokerError('OVERLOADED', 'too slow')
      },
    })
    let received = 0
    const read = async () => {
      for await (const _ of a.client.any.watchRoutes({})) received++
    }
    await expect(read()).rejects.toMatchObject({ code: 'OVERLOADED' })
    expect(received).toBe(100)
  })

  test('a caller that stops reading pauses the server, and one that leaves ends it', async () => {
    let [produced, ended] = [0, false]
    const large = { changes: [{ route: { filter: 'x'.repeat(500_000) } }] } as unknown as WatchRoutesResponse
    const a = await start('a', null)
    await start('b', {
      async *watchRoutes() {
        try {
          for (; produced < 1_000; produced++) yield large
        } finally {
          ended = true
        }
      },
    })
    for await (const _ of a.client.any.watchRoutes({})) {
      await until('the server stops producing', async () => {
        const before = produced
        await new Promise((resolve) => setTimeout(resolve, 100))
        return produced === before
      })
      expect([ended, produced < 200]).toEqual([false, true])
      break
    }
    await until('the server method has ended', () => ended)
  })

  test('a stopping node ends its streams', async () => {
    const a = await start('a', null)
    const b = await start('b', {
      async *watchRoutes() {
        yield response
        await never()
      },
    })
    const read = async () => {
      for await (const _ of a.client.on(b.id).watchRoutes({})) b.rpc.stopServices()
    }
    await expect(read()).rejects.toMatchObject({ code: 'UNAVAILABLE', message: expect.stringContaining('stopping') })
  })
})

describe('authentication of nodes', () => {
  test.each([
    [['old', 'new'], ['new', 'old'], null],
    [[], [], null],
    [['one'], ['two'], 'cluster.secret or cluster.name differs'],
    [[], ['two'], 'cluster.secret or cluster.name differs'],
    [['one'], ['two', 'one'], 'Cannot authenticate node b'],
  ])('caller with %j, target with %j', async (callerSecrets, secrets, error) => {
    // Between hosts, TLS would refuse another secret first.
    const a = await start('a', null, { secrets: callerSecrets, isLocal: () => true })
    const b = await start('b', {}, { secrets })
    const call = a.client.on(b.id).match({})
    if (error === null) expect((await call).nodeId).toBe('b')
    else await expect(call).rejects.toThrow(error)
  })

  test.each([[['secret']], [[]]])('another node at the address is not called (secrets %j)', async (secrets) => {
    const [a, b] = [await start('a', null, { secrets }), await start('b', {}, { secrets })]
    await expect(a.client.on(addMember('c', b.member.rpc!).id).match({})).rejects.toMatchObject({ code: 'UNAVAILABLE' })
  })

  test('a challenge is valid only on its own connection', async () => {
    const { rpc } = await start('b', {}, { secrets: [] })
    const challenge = String(
      (await rawCall(rpc.port, MATCH, {}, { 'flockmq-node': 'a' })).metadata.get('flockmq-challenge')[0],
    )
    expect(challenge).toHaveLength(32)
    const again = await rawCall(rpc.port, MATCH, {}, { 'flockmq-node': 'a', 'flockmq-challenge': challenge })
    expect(again.code).toBe(status.UNAUTHENTICATED)
  })

  test('mutual TLS admits certificates of the cluster CA, and renewed certificates are used', async () => {
    const [cluster, other] = [new Authority('Cluster'), new Authority('Other')]
    onTestFinished(() => [cluster, other].forEach((each) => void each.remove()))
    const issue = (from: Authority, name: string): TlsOptions => {
      const { cert, key } = from.issue(name, `/CN=${name}`)
      return { authority: readFileSync(cluster.ca.cert), certificate: readFileSync(cert), key: readFileSync(key) }
    }
    const tls = issue(cluster, 'node')
    const [a, b] = [await start('a', null, { tls, secrets: [] }), await start('b', {}, { tls, secrets: [] })]
    expect((await a.client.on(b.id).match({})).nodeId).toBe('b')
    expect((await rawCall(b.rpc.port, MATCH, { tenant: 't' }, {}, tls)).code).toBe(status.OK)
    a.rpc.useTls(issue(other, 'outsider'))
    await expect(a.client.on(b.id).match({})).rejects.toMatchObject({ code: 'UNAVAILABLE' })
    a.rpc.useTls(tls)
    expect((await a.client.on(b.id).match({})).nodeId).toBe('b')
    const c = await start('c', {}, { tls })
    expect((await rawCall(c.rpc.port, MATCH, { tenant: 't' }, {}, tls)).code).toBe(status.UNAUTHENTICATED)
  })
})

describe('calls by operators', () => {
  const tokens: ApiToken[] = [
    { name: 'reader', token: 'r', role: 'read', tenant: null },
    { name: 'app', token: 'p', role: 'publish', tenant: 'acme' as TenantId },
  ]
  const bearer = (token: string) => ({ authorization: `Bearer ${token}` })

  test('roles and tenants are enforced', async () => {
    const { rpc } = await start('a', {}, { tokens })
    const cases: [string | null, string, string, keyof typeof status][] = [
      [null, MATCH, 'acme', 'UNAUTHENTICATED'],
      ['wrong', MATCH, 'acme', 'UNAUTHENTICATED'],
      ['secret', MATCH, 'acme', 'OK'],
      ['secret', MATCH, 'not a name', 'INVALID_ARGUMENT'],
      ['secret', WATCH, 'acme', 'PERMISSION_DENIED'],
      ['secret', '/flockmq.dist.v1.Dist/Other', 'acme', 'UNIMPLEMENTED'],
      ['r', LIST, 'acme', 'OK'],
      ['r', MATCH, 'acme', 'PERMISSION_DENIED'],
      ['p', MATCH, 'acme', 'OK'],
      ['p', MATCH, 'other', 'PERMISSION_DENIED'],
      ['p', MATCH, '', 'PERMISSION_DENIED'],
      ['p', LIST, 'acme', 'PERMISSION_DENIED'],
    ]
    for (const [token, path, tenant, expected] of cases) {
      const { code } = await rawCall(rpc.port, path, { tenant }, token === null ? {} : bearer(token))
      expect([token, path, tenant, status[code]]).toEqual([token, path, tenant, expected])
    }
    const claimed = { ...bearer('p'), 'flockmq-caller': Buffer.from('null').toString('hex') }
    expect((await rawCall(rpc.port, MATCH, { tenant: 'other' }, claimed)).code).toBe(status.PERMISSION_DENIED)
  })

  test.each([
    [{}, 'OK'],
    [{ tokens }, 'UNAUTHENTICATED'],
  ])('without a secret and with %j, a call without a token gets %s', async (options, expected) => {
    const { rpc } = await start('a', {}, { secrets: [], ...options })
    expect(status[(await rawCall(rpc.port, MATCH, { tenant: 't' })).code]).toBe(expected)
  })

  test('without a secret and tokens, a port that is not on loopback refuses operators', () => {
    const identity = { cluster: 'test', node: 'a' as NodeId, authenticator: openAuthenticator }
    const options = {
      identity,
      secrets: [],
      tokens: [],
      tls: null,
      clock: systemClock,
      log: silentLogger,
    }
    const session = { socket: { remoteAddress: '127.0.0.1' } } as Http2Session
    expect(() => new CallAuthenticator({ ...options, host: '0.0.0.0' }).identify(session, {})).toThrow('Missing token')
  })

  test('wrong tokens throttle the address, but not the nodes or generated tokens there', async () => {
    const clock = { ...systemClock, monotonic: () => 0 }
    const token = '7d20c9e41b5a8341f7a09c3be652c85e13d7f0a40b93e6f2'
    const options = { clock, tokens: [{ name: 'init', token, role: 'admin', tenant: null } as const] }
    const [a, b] = [await start('a', null), await start('b', {}, options)]
    const codes: string[] = []
    for (let i = 0; i < 11; i++) codes.push(status[(await rawCall(b.rpc.port, MATCH, {}, bearer('wrong'))).code]!)
    expect(codes).toEqual([...Array(10).fill('UNAUTHENTICATED'), 'RESOURCE_EXHAUSTED'])
    expect((await rawCall(b.rpc.port, MATCH, { tenant: 't' }, bearer(token))).code).toBe(status.OK)
    expect((await a.client.on(b.id).match({})).nodeId).toBe('b')
  })

  test('malformed and oversized requests are rejected, after authentication', async () => {
    const { rpc } = await start('a', {}, { requestBytesMax: 1_000 })
    const codeOf = async (body: Buffer, headers = {}) => status[(await rawCall(rpc.port, MATCH, body, headers)).code]
    expect(await codeOf(Buffer.from([0x0a, 0xff]), bearer('secret'))).toBe('INVALID_ARGUMENT')
    expect(await codeOf(Buffer.alloc(1_001), bearer('secret'))).toBe('RESOURCE_EXHAUSTED')
    expect(await codeOf(Buffer.alloc(1_001))).toBe('UNAUTHENTICATED')
    expect(status[(await rawCall(rpc.port, '/grpc.health.v1.Health/Check', Buffer.from([0x0a, 0xff]))).code]).toBe(
      'INVALID_ARGUMENT',
    )
  })

  test("a tenant's stalled calls leave room for others, and end with its token", async () => {
    const tokenOf = (name: string): ApiToken => ({ name, token: name, role: 'publish', tenant: name as TenantId })
    const [acme, other] = [tokenOf('acme'), tokenOf('other')]
    const b = await start('b', { match: async () => matched('b') }, { tokens: [acme, other] })
    let closed = 0
    for (let i = 0; i < 2; i++) {
      const session = connect(`http://127.0.0.1:${b.rpc.port}`).on('error', () => {})
      onTestFinished(() => session.destroy())
      for (let j = 0; j < 64; j++) {
        const headers = { ':method': 'POST', ':path': MATCH, 'content-type': 'application/grpc', ...bearer('acme') }
        const stream = session.request({ ...headers, 'grpc-timeout': '1H' }).on('error', () => {})
        stream
          .on('response', () => stream.close())
          .on('close', () => closed++)
          .resume()
      }
    }
    await until('the calls above its share are refused', () => closed === 128 - 48)
    for (const token of ['other', 'secret']) {
      expect((await rawCall(b.rpc.port, MATCH, { tenant: 'other' }, bearer(token))).code).toBe(status.OK)
    }
    b.rpc.setTokens([other])
    await until('the stalled calls end', () => closed === 128)
  })

  test("a tenant's idle connections keep neither another tenant nor the operator out", async () => {
    const tokenOf = (name: string): ApiToken => ({ name, token: name, role: 'publish', tenant: name as TenantId })
    const b = await start('b', {}, { tokens: [tokenOf('acme'), tokenOf('other')] })
    const open = async (token: string) => {
      const session = connect(`http://127.0.0.1:${b.rpc.port}`).on('error', () => {})
      onTestFinished(() => session.destroy())
      // A connection is charged by its first call, even if the method does not exist.
      const headers = { ':method': 'POST', ':path': `${MATCH}Other`, 'content-type': 'application/grpc' }
      const stream = session.request({ ...headers, ...bearer(token) }).on('error', () => {})
      const [response] = await once(stream.end().resume(), 'response')
      return { session, code: Number(response['grpc-status']) }
    }
    const held: Awaited<ReturnType<typeof open>>[] = []
    while (held.length < 512) held.push(...(await Promise.all(Array.from({ length: 32 }, () => open('acme')))))
    expect(new Set(held.map(({ code }) => code))).toEqual(new Set([status.UNIMPLEMENTED]))
    expect((await open('acme')).code).toBe(status.RESOURCE_EXHAUSTED)
    for (const token of ['secret', 'other']) {
      expect((await rawCall(b.rpc.port, MATCH, { tenant: 'other' }, bearer(token))).code).toBe(status.OK)
    }
    await until('one is evicted', () => held.filter(({ session }) => session.destroyed).length === 1)
  })

  test('a stored token is checked again when the request has arrived', async () => {
    const match = vi.fn(async () => matched('b'))
    const b = await start('b', { match })
    const caller = { name: 'acme', role: 'publish', tenant: 'acme' as TenantId } as const
    b.rpc.useStoredTokens({ find: vi.fn().mockReturnValueOnce(caller).mockReturnValue(null), watch: () => () => {} })
    const { details } = await rawCall(b.rpc.port, MATCH, { tenant: 'acme' }, bearer('fmq_secret'))
    expect(details).toContain('during the call')
    expect(match).not.toHaveBeenCalled()
  })

  test('concurrent calls are limited, and nodes are still served', async () => {
    let running = 0
    let finish = (_: ListRoutesResponse) => {}
    const promise = new Promise<ListRoutesResponse>((resolve) => {
      finish = resolve
    })
    const a = await start('a', null)
    const b = await start('b', {
      listRoutes() {
        running++
        return promise
      },
    })
    const call = () => rawCall(b.rpc.port, LIST, {}, bearer('secret'))
    const calls = Array.from({ length: 128 }, call)
    await until('all calls are running', () => running === 128)
    expect((await call()).code).toBe(status.RESOURCE_EXHAUSTED)
    expect((await a.client.on(b.id).match({})).nodeId).toBe('b')
    finish({} as ListRoutesResponse)
    await Promise.all(calls)
    expect((await call()).code).toBe(status.OK)
  })
})

test("a provider's token is verified before its call is admitted, and cancels the call when it ends", async () => {
  const token = `${'h'.repeat(20)}.${'p'.repeat(20)}.${'s'.repeat(86)}`
  const caller = { name: 'oidc:alice', role: 'publish', tenant: null } as const
  const match = vi.fn(never)
  const { rpc } = await start('a', { match })
  const call = () => rawCall(rpc.port, MATCH, { tenant: 'acme', topic: 't' }, { authorization: `Bearer ${token}` })
  expect(await call()).toMatchObject({ code: status.UNAVAILABLE, details: 'the node is starting' })

  let revoke = () => {}
  const watch = (onRevoked: () => void) => {
    revoke = onRevoked
    return () => {}
  }
  const verify = vi
    .fn<ProviderTokens['verify']>()
    .mockResolvedValueOnce('the token has expired')
    .mockRejectedValueOnce(new BrokerError('UNAVAILABLE', 'No keys'))
    .mockResolvedValueOnce({ caller: { ...caller, role: 'read' }, grant: { isValid: () => true, watch } })
    .mockResolvedValueOnce({ caller, grant: { isValid: () => false, watch } })
    .mockResolvedValueOnce({ caller, grant: { isValid: () => true, watch } })
  rpc.useProviderTokens({ verify })
  for (const code of [status.UNAUTHENTICATED, status.UNAVAILABLE, status.PERMISSION_DENIED, status.PERMISSION_DENIED])
    expect(await call()).toMatchObject({ code })
  expect(match).not.toHaveBeenCalled()
  const pending = call()
  await until(() => expect(match).toHaveBeenCalledWith(expect.anything(), expect.objectContaining({ caller })))
  revoke()
  expect(await pending).toMatchObject({ code: status.CANCELLED })
})
