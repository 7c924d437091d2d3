import { copyFileSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, describe, expect, test } from 'vitest'
import { systemClock } from '../../../../src/base/time/clock.ts'
import type { TlsOptions } from '../../../../src/mqtt/listener/index.ts'
import { ticketSecrets } from '../../../../src/runtime/ticket-secrets.ts'
import { Authority, NO_TLS, open, temporaryDirectory } from './harness.ts'
import { visit } from './tls-clients.ts'

const DAY_MS = 86_400_000
const [OLD, NEW] = [Buffer.alloc(32, 1), Buffer.alloc(32, 2)]
const authority = new Authority('Devices', undefined, 3)
const other = new Authority('Other', undefined, 30)
const server = other.issue('server', '/CN=broker', { days: 30 })
const renewed = other.issue('renewed', '/CN=broker', { days: 30 })
const device = authority.issue('device', '/CN=device-1', { days: 1 })
const identity = { cert: readFileSync(device.cert), key: readFileSync(device.key) }
const MUTUAL = { ca: authority.ca.cert, requireClientCert: true }
const startMs = systemClock.now()
afterAll(() => {
  authority.remove()
  other.remove()
})

/** Opens a listener that shares nothing with the others but its secrets. Its date is `time.days` ahead. */
async function start(tls: Partial<TlsOptions> = {}, { name = 'test', secrets = [OLD] } = {}) {
  const time = { days: 0 }
  const clock = { ...systemClock, now: () => startMs + time.days * DAY_MS }
  const options = { name, type: 'tls', tls: { ...NO_TLS, ...server, ...tls } } as const
  const opened = await open(options, { clock, ticketSecrets: secrets }, ({ transport }) =>
    transport.write(Buffer.of(1)),
  )
  return { ...opened, time, port: opened.listener.port }
}

describe.each(['TLSv1.2', 'TLSv1.3'] as const)('%s', (maxVersion) => {
  const ticketFrom = async ({ port }: { port: number }) => (await visit(port, { maxVersion, ...identity })).session!
  const outcome = async ({ port }: { port: number }, session: Buffer) => {
    const { served, resumed } = await visit(port, { maxVersion, session, ...identity })
    return `${resumed ? 'resumed' : 'full'}${served ? '' : ', refused'}`
  }

  test('a ticket outlives a renewal, works with another server certificate, and keeps the identity', async () => {
    const [first, second] = [await start(MUTUAL), await start({ ...MUTUAL, ...renewed })]
    const ticket = await ticketFrom(first)
    expect(await first.listener.refreshCertificates({ ...NO_TLS, ...MUTUAL, ...renewed })).toBe(true)
    expect([await outcome(first, ticket), await outcome(second, ticket)]).toEqual(['resumed', 'resumed'])
    expect(first.seen[0]!.info.certificate?.commonName).toBe('device-1')
    expect(second.seen[0]!.info.certificate).toEqual(first.seen[0]!.info.certificate)
  })

  test('each key ends a week after its day, and a wrong clock only costs a full handshake', async () => {
    const node = await start()
    const older = await ticketFrom(node)
    node.time.days = 1
    const newer = await ticketFrom(node)
    const outcomes = async (days: number) => {
      node.time.days = days
      return [await outcome(node, older), await outcome(node, newer)]
    }
    expect(await outcomes(7)).toEqual(['resumed', 'resumed'])
    expect(await outcomes(8)).toEqual(['full', 'resumed'])
    expect(await outcomes(-1)).toEqual(['resumed', 'full'])
  })

  test('resuming gives no new ticket, which would extend the session', async () => {
    const node = await start()
    const ticket = await ticketFrom(node)
    node.time.days = 5
    const { session = ticket, resumed } = await visit(node.port, { maxVersion, session: ticket })
    node.time.days = 8
    expect([resumed, await outcome(node, session)]).toEqual([true, 'full'])
  })

  test('the first secret encrypts and all decrypt', async () => {
    const ticket = await ticketFrom(await start())
    const [both, rotated] = [await start({}, { secrets: [NEW, OLD] }), await start({}, { secrets: [NEW] })]
    expect([await outcome(both, ticket), await outcome(rotated, ticket)]).toEqual(['resumed', 'full'])
    expect(await outcome(rotated, await ticketFrom(both))).toBe('resumed')
  })

  test('a listener with other trust ignores the ticket', async () => {
    const ticket = await ticketFrom(await start(MUTUAL))
    expect(await outcome(await start({ ...MUTUAL, ca: other.ca.cert }), ticket)).toBe('full, refused')
    expect(await outcome(await start(MUTUAL, { name: 'other' }), ticket)).toBe('full')
    expect(await outcome(await start({ ...MUTUAL, ciphers: 'HIGH:@SECLEVEL=2' }), ticket)).toBe('full')
  })

  test('removing a CA ends its tickets', async () => {
    const ca = join(temporaryDirectory(), 'ca.pem')
    writeFileSync(ca, Buffer.concat([readFileSync(authority.ca.cert), readFileSync(other.ca.cert)]))
    const node = await start({ ...MUTUAL, ca })
    const ticket = await ticketFrom(node)
    expect(await outcome(node, ticket)).toBe('resumed')
    copyFileSync(other.ca.cert, ca)
    await node.listener.reloadCertificates()
    expect(await outcome(node, ticket)).toBe('full, refused')
  })

  test('a revoked or expired certificate is refused, and an expired CA ends its tickets', async () => {
    const node = await start(MUTUAL)
    const ticket = await ticketFrom(node)
    expect(await outcome(await start({ ...MUTUAL, crl: authority.revoke([]) }), ticket)).toBe('resumed')
    expect(await outcome(await start({ ...MUTUAL, crl: authority.revoke([device]) }), ticket)).toBe('resumed, refused')
    node.time.days = 2
    expect(await outcome(node, ticket)).toBe('resumed, refused')
    node.time.days = 3
    expect(await outcome(node, ticket)).toBe('full, refused')
  })

  test('resumptionSeconds: 0 disables resumption', async () => {
    const node = await start({ resumptionSeconds: 0 })
    expect(await outcome(node, await ticketFrom(node))).toBe('full')
  })
})

test('only a long cluster secret replaces the secret of the node', async () => {
  const [long, local] = ['s'.repeat(32), OLD.toString('hex')]
  expect(await ticketSecrets([long.slice(1)], local)).toEqual([OLD])
  expect(await ticketSecrets(['short', long], local)).toEqual(await ticketSecrets([long], NEW.toString('hex')))
})
