import { execFile, spawnSync } from 'node:child_process'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { startBroker, type TestBroker } from '../../../support/broker.ts'

const hasGrpcurl = spawnSync('which', ['grpcurl']).status === 0
if (!hasGrpcurl && !process.env.CI) console.warn('grpcurl is not installed: its tests are skipped')

const SECRET = 'a-cluster-secret-that-is-long-enough'
const READER = 'a-token-that-can-only-read-tenant-acme'

describe.skipIf(!hasGrpcurl && !process.env.CI)('grpcurl', () => {
  let broker: TestBroker
  beforeAll(async () => {
    const reader = [`token=${READER}`, 'role=read', 'tenant=acme'].map((setting) => `api.tokens.reader.${setting}`)
    broker = await startBroker({ set: [`cluster.secret=${SECRET}`, ...reader] })
  })
  afterAll(() => broker.stop())

  /** Runs grpcurl against the broker, and returns all that it printed. */
  function grpcurl(flags: readonly string[], ...command: string[]): Promise<string> {
    const { address } = broker.listeners.find(({ name }) => name === 'rpc')!
    return new Promise((resolve) => {
      execFile('grpcurl', ['-plaintext', ...flags, address, ...command], (error, stdout, stderr) =>
        resolve(stdout + stderr || String(error)),
      )
    })
  }

  const call = (token: string, method: string, request: object, ...flags: string[]) =>
    grpcurl(['-H', `authorization: Bearer ${token}`, '-d', JSON.stringify(request), ...flags], method)

  test('lists and describes every service without a token', async () => {
    const services = (await grpcurl([], 'list')).trim().split('\n')
    const expected = ['Dist', 'Inbox', 'Link', 'Retain'].map((name) => `flockmq.${name.toLowerCase()}.v1.${name}`)
    expect(services).toEqual(expect.arrayContaining([...expected, 'grpc.health.v1.Health']))
    const described = await grpcurl([], 'describe')
    for (const service of services) expect(described).toContain(`${service} is a service:`)
    expect(described).toContain('returns ( stream .flockmq.dist.v1.WatchRoutesResponse )')
    expect(await grpcurl([], 'describe', 'flockmq.dist.v1.MatchRequest')).toContain(
      '// A topic name, without wildcards.',
    )
    expect(await grpcurl([], 'describe', 'flockmq.types.v1.StoredMessage')).toContain('is a message:')
  })

  test('checks the health of a service', async () => {
    const output = await grpcurl(['-d', '{"service":"flockmq.dist.v1.Dist"}'], 'grpc.health.v1.Health/Check')
    expect(JSON.parse(output)).toEqual({ status: 'SERVING' })
  })

  test('calls a unary and a streaming method', async () => {
    const output = await call(READER, 'flockmq.dist.v1.Dist/Match', { tenant: 'acme', topic: 'a/b' })
    expect(JSON.parse(output)).toMatchObject({ nodeId: expect.any(String) })
    let watched = ''
    // Only the deadline ends the stream, and it may pass before the first response.
    for (const seconds of ['2', '8', '32']) {
      watched = await call(SECRET, 'flockmq.dist.v1.Dist/WatchRoutes', { tenant: 'acme' }, '-max-time', seconds)
      if (watched.includes('snapshotComplete')) break
    }
    expect(watched).toContain('"snapshotComplete": true')
    expect(watched).toContain('DeadlineExceeded')
  })

  test.each([
    ['Unauthenticated', 'wrong', { tenant: 'acme', topic: 'a' }],
    ['PermissionDenied', READER, { tenant: 'other', topic: 'a' }],
    ['InvalidArgument', SECRET, { tenant: 'acme', topic: 'a/#' }],
    ['InvalidArgument', SECRET, { topic: 'a' }],
  ])('gets %s with the token %s and %j', async (code, token, request) => {
    expect(await call(token, 'flockmq.dist.v1.Dist/Match', request)).toContain(`Code: ${code}`)
  })
})
