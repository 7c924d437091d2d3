/** The credentials file and the TLS connections of `flockmq bench fleet`. */
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createServer, type TLSSocket } from 'node:tls'
import { generate, parser } from 'mqtt-packet'
import { afterAll, describe, expect, onTestFinished, test } from 'vitest'
import { readCredentials } from '../../../src/cli/bench/credentials.ts'
import { Device, Tally } from '../../../src/loadgen/fleet/device.ts'
import { Dialer } from '../../../src/loadgen/fleet/dialer.ts'
import type { FleetSpec } from '../../../src/loadgen/fleet/spec.ts'
import { until } from '../../support/wait.ts'
import { Authority } from '../mqtt/listener/harness.ts'

describe('the credentials file', () => {
  const directory = mkdtempSync(join(tmpdir(), 'flockmq-credentials-'))
  afterAll(() => rmSync(directory, { recursive: true }))
  const read = (text: string, tenant?: string) => {
    writeFileSync(join(directory, 'file'), text)
    return readCredentials(join(directory, 'file'), 2, tenant)
  }

  test.for([
    ['username,password,client_id,password_hash\nacme/a,p,id,$6$x$y\nacme/b,q,,\nacme/c,r,,\n'],
    ['\uFEFFDevices\r\nName;Tenant;Password;Client ID;Site\r\na;acme;p;id;x\r\n;;;;\r\nb;acme;q;;y'],
    ['{"name":"a","password":"p","clientId":"id"}\n{"name":"acme/b","password":"q"}', 'acme'],
  ])('%j is read', async ([text, tenant]) => {
    expect(await read(text!, tenant)).toEqual([
      { username: 'acme/a', password: 'p', clientId: 'id' },
      { username: 'acme/b', password: 'q', clientId: 'b' },
    ])
  })

  test.for([
    ['', 'It has no credentials'],
    ['name,password\na,s3cret', 'only 1 of 2 devices: add more, or lower --connections'],
    ['name,roles\na,device', 'Line 2: the row has no "password"'],
    ['name,password,client_id\na,s3cret,x\nb,s3cret,x', 'Line 3: the client id "x" is listed twice'],
    ['name,password,client_id\na,s3cret,x\nb,s3cret', 'Line 3: the row has 2 cells'],
    ['name,password\na+b,s3cret', 'contain + or #'],
    ['a,s3cret\nb,s3cret', 'no CSV header'],
  ])('%j is refused', async ([text, reason]) => {
    const message = await read(text!).catch(String)
    expect(message).toContain(reason)
    expect(message).not.toContain('s3cret')
  })
})

describe('a device with TLS', () => {
  const [authority, untrusted] = [new Authority(), new Authority()]
  afterAll(() => {
    authority.remove()
    untrusted.remove()
  })
  const pemOf = ({ cert, key }: { cert: string; key: string }) => ({ cert: readFileSync(cert), key: readFileSync(key) })

  /** Brings one device online at a broker that acknowledges everything. */
  async function connectDevice(resumeTls: boolean) {
    const logins: string[] = []
    const sockets: TLSSocket[] = []
    const server = createServer(pemOf(authority.issue('server', '/CN=localhost')), (socket) => {
      const packets = parser().on('packet', (packet) => {
        const { cmd, messageId = 0 } = packet
        if (cmd === 'connect') logins.push(`${packet.clientId} ${packet.username} ${packet.password}`)
        if (cmd === 'connect') socket.write(generate({ cmd: 'connack', returnCode: 0, sessionPresent: false }))
        if (cmd === 'subscribe') socket.write(generate({ cmd: 'suback', messageId, granted: [1] }))
        if (cmd === 'publish') socket.write(generate({ cmd: 'puback', messageId }))
      })
      sockets.push(socket.on('data', (data) => packets.parse(data)).on('error', () => {}))
    })
    await once(server.listen(0, '127.0.0.1'), 'listening')
    const broker = {
      url: `mqtts://127.0.0.1:${(server.address() as AddressInfo).port}`,
      transport: { tls: { ca: readFileSync(authority.ca.cert) }, caSetting: '--ca' },
      username: 'back-end',
    }
    const spec: FleetSpec = {
      brokers: [broker],
      sourceAddresses: [],
      devices: 1,
      version: 4,
      clean: true,
      payloadBytes: 8,
      arrivalSeconds: 0,
      intervalSeconds: 0,
      timeoutSeconds: 600,
      retryPauseSeconds: 0.02,
      topicPrefix: '',
      clientIdPrefix: '',
      logins: [{ clientId: 'id', username: 'a', password: 'p' }],
      resumeTls,
    }
    const tally = new Tally()
    const device = new Device(spec, [new Dialer(broker, [])], 0, tally)
    onTestFinished(() => device.stop(false).then(() => void server.close()))
    await device.connect()
    await until(() => expect(tally.counts.online).toBe(1))
    return { server, tally, logins, drop: () => sockets[0]!.destroy() }
  }

  test.for([false, true])('reconnects with its own credential; resumeTls: %s', async (resumeTls) => {
    const { tally, logins, drop } = await connectDevice(resumeTls)
    drop()
    await until(() => expect(tally.counts.arrivals).toBe(2))
    expect(logins).toEqual(['id a p', 'id a p'])
    expect(tally.counts.tlsResumed).toBe(resumeTls ? 1 : 0)
    expect([...tally.drops]).toEqual([[0, 1]])
  })

  test.for([
    ['for another name', () => authority.ca, /ERR_TLS_CERT_ALTNAME_INVALID/],
    ['from another CA', () => untrusted.issue('server', '/CN=localhost'), /SIGNATURE/],
  ] as const)('sends no password once the broker has a certificate %s', async ([, files, reason]) => {
    const { server, tally, logins, drop } = await connectDevice(false)
    server.setSecureContext(pemOf(files()))
    drop()
    await until(() => expect(tally.counts.refusals).toBeGreaterThan(2))
    expect([...tally.reasons.keys()].join()).toMatch(reason)
    expect(logins).toHaveLength(1)
  })
})
