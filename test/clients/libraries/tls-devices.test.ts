/** Constrained and old devices against real nodes. */
import { execFileSync } from 'node:child_process'
import { X509Certificate } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { connectAsync } from 'mqtt'
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import { encodePacket } from '../../../src/mqtt/codec/index.ts'
import { runCli } from '../../modules/cli/run-cli.ts'
import { Authority, temporaryDirectory } from '../../modules/mqtt/listener/harness.ts'
import { visit } from '../../modules/mqtt/listener/tls-clients.ts'
import { connectOf } from '../../modules/mqtt/session/values.ts'
import { startBroker, type TestBroker } from '../../support/broker.ts'
import { using } from '../../support/fleet.ts'
import { type DeviceOptions, mbedtlsDevice, skipsMbedtls } from '../../support/mbedtls.ts'
import { until } from '../../support/wait.ts'

const authority = new Authority()
const ca = authority.ca.cert
const server = authority.issue('server', '/CN=broker')
afterAll(() => authority.remove())
const SECRET = `cluster.secret=${'0123456789abcdef'.repeat(2)}`
const CONNECT = encodePacket(connectOf({ clientId: '' }), 5)

function listener(name: string, tls: Record<string, string | boolean> = {}): string[] {
  const settings = Object.entries({ ...server, ...tls }).map(([key, value]) => `tls.${key}=${value}`)
  return ['type=tls', 'port=0', ...settings].map((setting) => `mqtt.listeners.${name}.${setting}`)
}

function portOf({ listeners }: TestBroker, name: string): number {
  return Number(
    listeners
      .find((each) => each.name === name)!
      .address.split(':')
      .at(-1),
  )
}

describe.skipIf(skipsMbedtls())('a device with mbedTLS', () => {
  const weak = { cert: join(authority.directory, 'weak.pem'), key: join(authority.directory, 'weak.key') }
  let broker: TestBroker
  const device = (name: string, options: Partial<DeviceOptions> = {}) =>
    mbedtlsDevice({ port: portOf(broker, name), ca, ...options })

  async function publish30(prefix: string, retain: boolean): Promise<void> {
    const client = await connectAsync(`mqtt://127.0.0.1:${broker.port}`)
    const topics = Array.from({ length: 30 }, (_, i) => `${prefix}/${i}`)
    await Promise.all(topics.map((topic) => client.publishAsync(topic, Buffer.alloc(300), { qos: 1, retain })))
    await client.endAsync()
  }

  beforeAll(async () => {
    const request = 'req -x509 -newkey rsa:1024 -nodes -subj /CN=old -addext basicConstraints=CA:FALSE'.split(' ')
    const files = ['-CA', ca, '-CAkey', authority.ca.key, '-out', weak.cert, '-keyout', weak.key]
    execFileSync('openssl', [...request, ...files], { stdio: 'pipe' })
    const large = authority.issue('large', `/CN=broker${`/OU=${'x'.repeat(60)}`.repeat(35)}`)
    const mutual = { ca, requireClientCert: true }
    const set = [
      SECRET,
      ...listener('usual'),
      ...listener('bulk', { recordBytesMax: '16384' }),
      ...listener('large', { ...large }),
      ...listener('mutual', mutual),
      ...listener('old', { ...mutual, ciphers: 'HIGH:@SECLEVEL=1' }),
      ...listener('ccm', { ciphers: 'HIGH:AESCCM8:@SECLEVEL=0' }),
    ]
    broker = await startBroker({ set })
    await publish30('retained', true)
  })
  afterAll(() => broker.stop())

  test('receives 30 retained messages with a buffer of 2 KiB, also with the cipher of the most overhead', async () => {
    const small = { bufferBytes: 2048, filter: 'retained/#', messages: 30 }
    const cipher = 'TLS-ECDHE-ECDSA-WITH-AES-256-CBC-SHA384'
    expect(await device('usual', { ...small, cipher })).toMatchObject({ error: null, messages: 30 })
    expect((await device('bulk', small)).error).toBe('a record is larger than the buffer')
  })

  test('receives 30 queued messages with a buffer of 2 KiB, in a resumed session', async () => {
    const sessionFile = join(temporaryDirectory(), 'session')
    const small = { bufferBytes: 2048, clientId: 'modem', persistent: true, sessionFile } as const
    expect(await device('usual', { ...small, filter: 'queued/#' })).toMatchObject({ error: null, resumed: false })
    await publish30('queued', false)
    expect(await device('usual', { ...small, messages: 30 })).toMatchObject({
      error: null,
      messages: 30,
      resumed: true,
    })
  })

  test.each([512, 1024, 4096] as const)('gets the max_fragment_length of %i that it requests', async (bytes) => {
    const sessionFile = join(temporaryDirectory(), 'session')
    const options = {
      maxFragmentLength: bytes,
      bufferBytes: bytes + 29,
      filter: 'retained/#',
      messages: 30,
      sessionFile,
    }
    for (const name of ['usual', 'usual', 'bulk']) {
      expect(await device(name, options)).toMatchObject({ error: null, messages: 30 })
    }
  })

  test('gets a large certificate in one record, which mbedTLS 2 needs', async () => {
    const { error, largestRecord } = await device('large')
    expect([error, largestRecord > 2048]).toEqual([null, true])
  })

  test("may offer a cloud service's ALPN name", async () => {
    expect(await device('usual', { alpn: 'x-amzn-mqtt-ca' })).toMatchObject({ error: null, alpn: 'x-amzn-mqtt-ca' })
  })

  test('is admitted with a weak key or cipher by tls.ciphers, although Node.js refuses both by default', async () => {
    const cipher = 'TLS-ECDHE-ECDSA-WITH-AES-128-CCM-8'
    expect([(await device('old', weak)).error, (await device('ccm', { cipher })).error]).toEqual([null, null])
    const byDefault = [(await device('mutual', weak)).connack, (await device('usual', { cipher })).connack]
    expect(byDefault).toEqual([-1, -1])
  })

  test('cannot evade the ban of its certificate by resuming', async () => {
    const options = { ...authority.issue('banned', '/CN=banned'), sessionFile: join(temporaryDirectory(), 'session') }
    expect(await device('mutual', options)).toMatchObject({ connack: 0 })
    const { fingerprint256 } = new X509Certificate(readFileSync(options.cert))
    const banned = await runCli(['bans', 'add', 'certificate', fingerprint256, '--data', broker.data])
    expect(banned).toMatchObject({ code: 0 })
    expect(await device('mutual', options)).toMatchObject({ resumed: true, connack: 5 })
  })
})

/** Gets a ticket for TLS 1.2 and one for TLS 1.3. Returns a function that counts the resumptions of `count` clients. */
async function ticketsFrom(issuer: number): Promise<(port: number, count: number) => Promise<number>> {
  const tickets = [await visit(issuer, { maxVersion: 'TLSv1.2' }, CONNECT), await visit(issuer, {}, CONNECT)]
  return async (port, count) => {
    const visits = Array.from({ length: count }, (_, i) =>
      visit(port, { session: tickets[i % 2]!.session, maxVersion: i % 2 ? 'TLSv1.3' : 'TLSv1.2' }, CONNECT),
    )
    return (await Promise.all(visits)).filter(({ resumed, served }) => resumed && served).length
  }
}

test('the node of `init --tls` resumes TLS sessions after a restart', async () => {
  await using(async (fleet) => {
    await fleet.addSecured(1)
    await fleet.startAll()
    const node = fleet.nodes[0]!
    const resumptions = await ticketsFrom(node.mqttPort)
    await node.restart('SIGKILL')
    expect(await resumptions(node.mqttPort, 80)).toBe(80)
  })
})

test('another node resumes TLS sessions', { tags: 'long' }, async () => {
  await using(async (fleet) => {
    await fleet.addSecured(3)
    await fleet.startAll()
    const resumptions = await ticketsFrom(fleet.nodes[0]!.mqttPort)
    expect(await resumptions(fleet.nodes[2]!.mqttPort, 2)).toBe(2)
  })
})

test.each([
  ['without', []],
  ['with', [SECRET]],
] as const)(
  'workers resume the TLS sessions of each other, %s a cluster secret',
  { tags: 'long' },
  async (_name, set) => {
    const broker = await startBroker({ set: [...set, ...listener('usual'), 'node.workers=2'], process: true })
    onTestFinished(() => broker.stop())
    const workersWith = async (metric: string) => {
      const text = await (await fetch(`${broker.api}/metrics`)).text()
      return text.match(new RegExp(`^flockmq_worker_${metric}\\S+ [1-9]`, 'gm'))?.length
    }
    await until(async () => (await workersWith('up')) === 2)
    const port = portOf(broker, 'usual')
    const resumptions = await ticketsFrom(port)
    expect(await resumptions(port, 20)).toBe(20)
    await until(async () => (await workersWith('connections')) === 2)
  },
)
