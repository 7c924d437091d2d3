/** Runs the examples of docs/operations/proxies.md as they are written, apart from their ports. */
import { execSync } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { connect as connectTls } from 'node:tls'
import { connectAsync } from 'mqtt'
import { expect, test } from 'vitest'
import { issue, presenting, SERVER, writePem } from '../support/client-certificates.ts'
import { type Fleet, using } from '../support/fleet.ts'
import { freePort } from '../support/free-ports.ts'
import { until } from '../support/wait.ts'
import { lacks, runBalancer } from './balancers.ts'

const MANUAL = readFileSync('docs/operations/proxies.md', 'utf8')
const HEADER = 'PROXY TCP4 192.0.2.1 127.0.0.1 40000 1884\r\n'

function example(section: string, language: string): string {
  return MANUAL.split(`## ${section}\n`)[1]!.split(`\`\`\`${language}\n`)[1]!.split('```')[0]!
}

async function startWith(fleet: Fleet, section: string) {
  const file = join(fleet.directory, 'flockmq.yml')
  writeFileSync(file, example(section, 'yaml').replace('port: 1884', 'port: 0'))
  const node = fleet.add(['-c', file])
  await node.start()
  await node.ready()
  return node
}

test('behind a TCP proxy, flockmq pub still works, and a health check is not logged as a refused client', () =>
  using(async (fleet) => {
    const node = await startWith(fleet, 'In front of the broker')
    expect(await node.runUntilOk('pub', '-q', '1', '-t', 'a', '-m', 'b')).toMatchObject({ code: 0 })
    const send = async (listener: string, text: string) => {
      const socket = connect({ host: '127.0.0.1', port: node.port(listener) }).on('error', () => {})
      await once(socket.end(text).resume(), 'close')
    }
    await send('tcp', '')
    await send('proxied', HEADER)
    // The start of a CONNECT is no health check.
    await send('proxied', `${HEADER.replace('192.0.2.1', '192.0.2.2')}\x10`)
    await node.logged(/192\.0\.2\.2/)
    expect(node.output.split('\n').filter((line) => line.includes('client.refused'))).toHaveLength(1)
  }))

test('a TLS 1.2 device that rejects the certificate after the handshake is logged', () =>
  using(async (fleet) => {
    const [cert, key, file] = ['cert.pem', 'key.pem', 'flockmq.yml'].map((name) => join(fleet.directory, name))
    writePem(cert!, SERVER.cert)
    writePem(key!, SERVER.key)
    const tls = { type: 'tls', host: '127.0.0.1', port: 0, tls: { cert, key } }
    writeFileSync(file!, JSON.stringify({ mqtt: { listeners: { tls } } }))
    const node = fleet.add(['-c', file!])
    await node.start()
    await node.ready()
    await once(connectTls({ host: '127.0.0.1', port: node.port('tls'), maxVersion: 'TLSv1.2' }), 'error')
    await node.logged(/Connection closed before CONNACK/)
  }))

test('a device logs in through a HAProxy that ends TLS', { tags: 'long' }, ({ skip }) =>
  using(async (fleet) => {
    skip(lacks('haproxy'))
    const section = 'A proxy that ends TLS'
    const node = await startWith(fleet, section)
    const ca = await issue('CN=Devices', null)
    writePem(join(fleet.directory, 'device-ca.pem'), ca.cert)
    writePem(join(fleet.directory, 'tls-cert.pem'), SERVER.cert)
    writePem(join(fleet.directory, 'tls-key.pem'), SERVER.key)
    execSync(example(section, 'sh'), { cwd: fleet.directory })
    const port = await freePort()
    const config = example(section, 'haproxy')
      .replace(':8883', `127.0.0.1:${port}`)
      .replace(':1884', `:${node.port('proxied')}`)
    await runBalancer('haproxy', fleet.directory, `global\n  maxconn 100\n${config}`)
    await node.runUntilOk('roles', 'set', 'device', 'allow both devices/%u/#', '--tenant', 'acme')

    const options = { ...presenting(await issue('O=acme, OU=device, CN=sensor-1', ca)), reconnectPeriod: 0 }
    const device = await until(() =>
      connectAsync(`mqtts://127.0.0.1:${port}`, { ...options, protocolVersion: 5 }, false),
    )
    await device.publishAsync('devices/sensor-1/state', 'on', { qos: 1 })
    await expect(device.publishAsync('devices/sensor-2/state', 'on', { qos: 1 })).rejects.toMatchObject({ code: 0x87 })
    await device.endAsync()
    expect(node.output).not.toContain('client.refused')
  }),
)
