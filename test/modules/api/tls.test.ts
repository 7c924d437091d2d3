import { copyFileSync, readFileSync } from 'node:fs'
import type { IncomingMessage } from 'node:http'
import { get } from 'node:https'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import type { TLSSocket } from 'node:tls'
import { afterAll, expect, onTestFinished, test, vi } from 'vitest'
import { run } from '../../../src/cli/index.ts'
import { startBroker } from '../../support/broker.ts'
import { CURVES, groupsServed } from '../../support/tls-groups.ts'
import { until } from '../../support/wait.ts'
import { Authority, temporaryDirectory } from '../mqtt/listener/harness.ts'
import { ManualClock, recordingLogger } from '../plugin/helpers.ts'
import { openTestApi, token } from './helpers.ts'

const authority = new Authority()
afterAll(() => authority.remove())

test('a certificate enables HTTPS, and is reloaded without a restart', async () => {
  const folder = temporaryDirectory()
  const files = { cert: join(folder, 'cert.pem'), key: join(folder, 'key.pem') }
  const use = (name: string) => {
    const issued = authority.issue(name, `/CN=${name}`)
    copyFileSync(issued.cert, files.cert)
    copyFileSync(issued.key, files.key)
  }
  use('old')
  const clock = new ManualClock()
  const api = await openTestApi({ clock, tls: files })
  expect(api.address).toMatch(/^https:/)
  const ca = readFileSync(authority.ca.cert)
  const nameServed = () =>
    new Promise<string>((resolve, reject) => {
      const options = { ca, agent: false, checkServerIdentity: () => undefined }
      const asked = get(`${api.address}/healthz`, options, (response) => {
        response.resume()
        resolve(String((response.socket as TLSSocket).getPeerCertificate().subject.CN))
      })
      asked.on('error', reject)
    })
  expect(await nameServed()).toBe('old')
  const port = Number(new URL(api.address).port)
  expect(await groupsServed(port)).toEqual(CURVES)
  use('new')
  await until(async () => {
    clock.advance(10_000)
    expect(await nameServed()).toBe('new')
  })
  expect(await groupsServed(port)).toEqual(CURVES)
  await api.stop()
  expect(clock.pending).toBe(0)
})

test('an unusable certificate prevents the start, and tokens without TLS log a warning', async () => {
  await expect(openTestApi({ tls: { cert: '/nowhere.pem', key: '/nowhere.pem' } })).rejects.toThrow(
    'api.tls.cert: cannot read "/nowhere.pem": ENOENT',
  )
  const log = recordingLogger()
  const tokens = [token('long enough', 'read'), { ...token('short', 'read'), token: 'abc' }]
  await (await openTestApi({ log, host: '0.0.0.0', tokens })).stop()
  expect(log.lines).toMatchObject([
    { level: 'warn', message: expect.stringContaining('without TLS: set api.tls') },
    { level: 'warn', fields: { name: 'short' } },
  ])
})

test('the CLI recognizes a node by its certificate, regardless of the issuer', async () => {
  const { cert, key } = authority.issue('node', '/CN=elsewhere')
  const other = authority.issue('other', '/CN=elsewhere')
  const broker = await startBroker({ set: [`api.tls.cert=${cert}`, `api.tls.key=${key}`] })
  onTestFinished(() => broker.stop())
  expect(broker.api).toMatch(/^https:/)
  const exposed = await new Promise<IncomingMessage>((resolve) =>
    get(`${broker.api}/metrics`, { ca: readFileSync(authority.ca.cert), agent: false }, resolve),
  )
  expect(await text(exposed)).toMatch(
    /^flockmq_certificate_expires_timestamp_seconds{endpoint="api",file="cert"} \d{10}$/m,
  )
  const printed = vi.spyOn(process.stdout, 'write').mockReturnValue(true)
  const told = vi.spyOn(process.stderr, 'write').mockReturnValue(true)
  onTestFinished(() => void vi.restoreAllMocks())
  const ask = (path: string) =>
    run(['members', '--data', broker.data, '--set', `api.tls.cert=${path}`, '--set', `api.tls.key=${key}`])
  expect(await ask(cert)).toBe(0)
  expect(printed).toHaveBeenCalledWith(expect.stringContaining('1 alive'))
  expect(await ask(other.cert)).toBe(1)
  expect(told).toHaveBeenCalledWith(expect.stringContaining('Cannot list the members: request to process'))
})
