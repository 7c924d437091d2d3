import { readFileSync } from 'node:fs'
import { type ClientHttp2Session, connect as connectHttp2 } from 'node:http2'
import { connect } from 'node:net'
import { afterAll, afterEach, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import type { MetricSource } from '../../../../src/base/metrics.ts'
import { seededRandom, systemClock } from '../../../../src/base/time/clock.ts'
import type { NodeId } from '../../../../src/domain/ids.ts'
import type { TlsOptions } from '../../../../src/rpc/grpc/credentials.ts'
import { CURVES, groupsServed } from '../../../support/tls-groups.ts'
import { until } from '../../../support/wait.ts'
import { Authority } from '../../mqtt/listener/harness.ts'
import { Forwarder, introduce, messages, startNode, stopAll, type TestNode } from '../rig.ts'

afterEach(stopAll)

/**
 * Returns the prefix of a gRPC message: compressed u8 (0) | length u32 BE. Source: github.com/grpc/grpc,
 * doc/PROTOCOL-HTTP2.md.
 */
function prefixOf(length: number): Buffer {
  const prefix = Buffer.alloc(5)
  prefix.writeUInt32BE(length, 1)
  return prefix
}

const QUICK = { backoffMsMin: 5, backoffMsMax: 20 }

/** Returns a metric summed over its labels. */
function metricSum(source: MetricSource, name: string): number {
  let sum = 0
  const add = (each: string, _help: string, value: number) => {
    if (each === name) sum += value
  }
  source.collect({ counter: add, gauge: add, histogram() {} })
  return sum
}

async function exchange(a: TestNode, b: TestNode): Promise<number> {
  let seen = 0
  b.peers.handleMessages(messages(), { received: () => void seen++ })
  introduce(a, b)
  expect(a.peers.send(b.id, messages(), Buffer.from('x'))).toBe('accepted')
  await until('arrived, or refused', () => seen > 0 || a.peers.linkState(b.id, 'deliveries') === 'refused')
  return seen
}

describe('the secret', () => {
  test('is the same on both sides: the link opens', async () => {
    const options = { secrets: ['one'], links: QUICK }
    expect(await exchange(await startNode('a', options), await startNode('b', options))).toBe(1)
  })

  test.each([
    ['another secret', ['two']],
    ['no secret', []],
  ])('%s: refused, by whichever side has it', async (_name, secrets) => {
    const a = await startNode('a', { secrets, links: QUICK })
    const b = await startNode('b', { secrets: ['one'], links: QUICK })
    expect(await exchange(a, b)).toBe(0)
    expect(metricSum(b.peers, 'flockmq_rpc_refusals_total')).toBeGreaterThan(0)
    stopAll()
    const c = await startNode('c', { secrets: ['one'], links: QUICK })
    const d = await startNode('d', { secrets, links: QUICK })
    expect(await exchange(c, d)).toBe(0)
  })

  test('can be rotated without downtime, because any listed secret is accepted', async () => {
    const a = await startNode('a', { secrets: ['old', 'new'], links: QUICK })
    const b = await startNode('b', { secrets: ['new', 'old'], links: QUICK })
    expect(await exchange(a, b)).toBe(1)
  })
})

test('another cluster, another node at the address and a stale incarnation are refused', async () => {
  const a = await startNode('a', { cluster: 'one', links: QUICK })
  const b = await startNode('b', { cluster: 'two', links: QUICK })
  expect(await exchange(a, b)).toBe(0)
  const c = await startNode('c', { cluster: 'two', links: QUICK })
  c.peers.join({ node: 'x' as NodeId, address: b.address })
  c.peers.send('x' as NodeId, messages(), Buffer.from('x'))
  await until('the refusal', () => c.peers.linkState('x' as NodeId, 'deliveries') === 'refused')
  const young = await startNode('d', { cluster: 'two', incarnation: 2, links: QUICK })
  const old = await startNode('d', { cluster: 'two', incarnation: 1, links: QUICK })
  introduce(young, b)
  young.peers.send(b.id, messages(), Buffer.from('x'))
  await until('the newer one is accepted', () => young.peers.bufferedBytes(b.id, 'deliveries') === 0)
  introduce(old, b)
  old.peers.send(b.id, messages(), Buffer.from('x'))
  await until('the older one is refused', () => old.peers.linkState(b.id, 'deliveries') === 'refused')
})

describe('mTLS', () => {
  let authority: Authority
  let outsider: Authority
  const options = (from: Authority, name: string): TlsOptions => {
    const { cert, key } = from.issue(name, `/CN=${name}`)
    return { authority: readFileSync(from.ca.cert), certificate: readFileSync(cert), key: readFileSync(key) }
  }
  beforeAll(() => {
    authority = new Authority('Cluster')
    outsider = new Authority('Other CA')
  })
  afterAll(() => {
    authority.remove()
    outsider.remove()
  })

  test('an invalid key prevents the start', async () => {
    const tls = { ...options(authority, 'z'), key: Buffer.from('no key') }
    await expect(startNode('a', { tls })).rejects.toMatchObject({ code: 'CONFIG_INVALID' })
  })

  test('a client cannot choose a slow key exchange', async () => {
    const { port } = await startNode('a', { tls: options(authority, 'a') })
    expect(await groupsServed(port)).toEqual(CURVES)
  })

  test('certificates from the cluster CA are accepted', async () => {
    const a = await startNode('a', { tls: options(authority, 'a'), links: QUICK })
    const b = await startNode('b', { tls: options(authority, 'b'), links: QUICK })
    expect(await exchange(a, b)).toBe(1)
  })

  test.each([true, false])('a stalled connection is reset and the link continues, with TLS: %s', async (secure) => {
    const start = (name: string) => startNode(name, secure ? { tls: options(authority, name) } : {})
    const [a, b] = [await start('a'), await start('b')]
    const forwarder = await Forwarder.start(b.port)
    onTestFinished(() => forwarder.close())
    a.peers.join({ node: b.id, address: forwarder.address })
    let seen = 0
    b.peers.handleMessages(messages(), { received: () => void seen++ })
    a.peers.send(b.id, messages(), Buffer.from('x'))
    await until('the link is open', () => seen === 1)
    forwarder.silence()
    a.peers.send(b.id, messages(), Buffer.from('x'))
    await until('it is reset', () => {
      a.peers.resetIfStalled(b.id, 'deliveries')
      return forwarder.resets > 0
    })
    await until('the next connection has brought it', () => seen === 2)
  })

  test('foreign and missing certificates are refused', async () => {
    const b = await startNode('b', { tls: options(authority, 'b'), links: QUICK })
    let seen = 0
    b.peers.handleMessages(messages(), { received: () => void seen++ })
    const { authority: ca } = options(authority, 'x')
    const wrong = options(outsider, 'a')
    const a = await startNode('a', { tls: { ...wrong, authority: ca }, links: QUICK })
    introduce(a, b)
    a.peers.send(b.id, messages(), Buffer.from('x'))
    await until('several attempts', () => metricSum(a.peers, 'flockmq_rpc_attempts_failed_total') > 2)
    expect(seen).toBe(0)
    expect(metricSum(b.peers, 'flockmq_rpc_incoming_links')).toBe(0)
  })
})

describe('unauthenticated peers', () => {
  test('random bytes on the port do not affect the node', async () => {
    const [a, b] = [await startNode('a', { links: QUICK }), await startNode('b', { links: QUICK })]
    const random = seededRandom(5)
    for (let i = 0; i < 60; i++) {
      const bytes = Buffer.from(Array.from({ length: 1 + random.below(500) }, () => random.below(256)))
      const preface = Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n')
      await new Promise<void>((resolve) => {
        const socket = connect(b.port, '127.0.0.1', () => {
          socket.write(i % 2 === 0 ? bytes : Buffer.concat([preface, bytes]), () => socket.destroy())
        })
        socket.on('error', () => {})
        socket.on('close', () => resolve())
      })
    }
    expect(await exchange(a, b)).toBe(1)
  })

  test('random packets in gRPC frames do not affect the node', async () => {
    const [a, b] = [await startNode('a', { links: QUICK }), await startNode('b', { links: QUICK })]
    const random = seededRandom(6)
    const sessions: ClientHttp2Session[] = []
    let closed = 0
    const headers = { ':method': 'POST', ':path': '/flockmq.link.v1.Link/Connect', 'content-type': 'application/grpc' }
    for (let i = 0; i < 40; i++) {
      const session = connectHttp2(`http://127.0.0.1:${b.port}`)
      session.on('error', () => {})
      sessions.push(session)
      const stream = session.request(headers)
      stream.on('error', () => {})
      stream.on('close', () => closed++)
      stream.resume()
      for (let k = 0; k < 3; k++) {
        const packet = Buffer.from(Array.from({ length: random.below(80) }, () => random.below(256)))
        stream.write(Buffer.concat([prefixOf(packet.length), packet]))
      }
      if (i % 4 === 0) stream.write(prefixOf(0xffff_ffff))
    }
    await until('all are closed', () => closed === 40)
    expect(metricSum(b.peers, 'flockmq_rpc_violations_total')).toBeGreaterThan(10)
    for (const session of sessions) session.destroy()
    expect(await exchange(a, b)).toBe(1)
  })

  test('that open and immediately reset streams do not affect the node', async () => {
    const [a, b] = [await startNode('a', { links: QUICK }), await startNode('b', { links: QUICK })]
    const paths = ['/flockmq.link.v1.Link/Connect', '/grpc.health.v1.Health/Check', '/no.such/Method']
    for (let i = 0; i < 10; i++) {
      const session = connectHttp2(`http://127.0.0.1:${b.port}`)
      session.on('error', () => {})
      let closed = 0
      for (let k = 0; k < 30; k++) {
        const headers = {
          ':method': k % 7 === 0 ? 'GET' : 'POST',
          ':path': paths[k % 3],
          'content-type': 'application/grpc',
        }
        const stream = session.request(headers)
        stream.on('error', () => {})
        stream.on('close', () => closed++)
        stream.write(prefixOf(3))
        if (k % 2 === 0) stream.close(8)
        else setImmediate(() => stream.close(8))
      }
      if (i % 2 === 0) await until('all are closed', () => closed === 30)
      session.destroy()
    }
    expect(await exchange(a, b)).toBe(1)
  })

  test('that stay silent cannot lock out new nodes or disturb authenticated ones', async () => {
    const [a, b, c] = [await startNode('a'), await startNode('b'), await startNode('c', { links: QUICK })]
    const seen: string[] = []
    b.peers.handleMessages(messages(), { received: (from) => void seen.push(from) })
    introduce(a, b, c)
    a.peers.send(b.id, messages(), Buffer.from('x'))
    await until('one connection has authenticated', () => seen.length === 1)
    let closed = 0
    const sockets = Array.from({ length: 300 }, () => {
      const socket = connect(b.port, '127.0.0.1')
      socket.on('error', () => {})
      socket.on('close', () => closed++)
      return socket.resume()
    })
    await until('the older ones are closed', () => closed >= 300 - 64)
    for (const node of [c, a]) node.peers.send(b.id, messages(), Buffer.from('x'))
    await until('both messages arrive', () => seen.length === 3)
    expect(metricSum(a.peers, 'flockmq_rpc_connections_broken_total')).toBe(0)
    for (const socket of sockets) socket.destroy()
  })

  test('that stay silent are disconnected, and their number is limited', async () => {
    let nowMs = 0
    const clock = { ...systemClock, monotonic: () => nowMs }
    const b = await startNode('b', { clock, links: { handshakeMsMax: 100 }, unauthenticatedMax: 3 })
    let closed = 0
    let refused = 0
    const headers = { ':method': 'POST', ':path': '/flockmq.link.v1.Link/Connect', 'content-type': 'application/grpc' }
    // Use one connection each, because closing a link closes its connection.
    const sessions = Array.from({ length: 5 }, () => {
      const session = connectHttp2(`http://127.0.0.1:${b.port}`)
      session.on('error', () => {})
      const stream = session.request(headers)
      stream.on('error', () => {})
      stream.on('close', () => closed++)
      stream.on('data', () => refused++)
      return session
    })
    await until('two are refused immediately', () => refused === 2)
    nowMs = 100
    await until('the others later', () => closed === 5)
    for (const session of sessions) session.destroy()
  })
})
