import { once } from 'node:events'
import { join } from 'node:path'
import { connect } from 'node:tls'
import { expect, test } from 'vitest'
import { toClientCertificate } from '../../../../src/mqtt/lifecycle/auth-request.ts'
import { loadCredentials } from '../../../../src/mqtt/listener/certificates.ts'
import { CONFIRM_MS } from '../../../../src/mqtt/listener/client-trust.ts'
import type { ConnectionInfo, TlsOptions } from '../../../../src/mqtt/listener/index.ts'
import { type Issued, issue, presenting, SERVER, writePem } from '../../../support/client-certificates.ts'
import { until } from '../../../support/wait.ts'
import { ManualClock, recordingLogger } from '../../plugin/helpers.ts'
import { Client, NO_TLS, open, temporaryDirectory } from './harness.ts'

// Both tenants' CAs have the same name.
const [acme, beta] = [await issue('CN=Device CA', null), await issue('CN=Device CA', null)]
const branch = await issue('CN=Branch', acme, { isCa: true })
const pump = await issue('O=acme, CN=pump', acme)
const valve = await issue('O=acme, CN=valve', branch)
const meter = await issue('O=beta, CN=meter', beta)

function file(...certificates: Issued[]): string {
  return writePem(join(temporaryDirectory(), 'ca.pem'), ...certificates.map(({ cert }) => cert))
}

function optionsOf(changes: Partial<TlsOptions>): TlsOptions {
  return { ...NO_TLS, cert: file(SERVER), key: writePem(file(), SERVER.key), ...changes }
}

async function start(changes: Partial<TlsOptions>) {
  const manual = new ManualClock()
  const clock = { now: Date.now, monotonic: () => manual.monotonic(), after: manual.after.bind(manual) }
  const logger = recordingLogger()
  const tls = optionsOf(changes)
  const { listener, seen } = await open({ type: 'tls', tls }, { clock, logger, certificateCheckMs: 1e9 })
  const dial = (chain: Issued[], session?: Buffer) => {
    const socket = connect({ port: listener.port, session, ...presenting(...chain) })
    new Client(socket)
    return socket
  }
  /** Resolves with the accepted connection, or rejects with the logged reason. */
  const outcome = async (): Promise<ConnectionInfo> => {
    const [opened, failed] = [seen.length, listener.counters.tlsFailed]
    await until(() => seen.length > opened || listener.counters.tlsFailed > failed)
    return seen[opened]?.info ?? Promise.reject(new Error(String(logger.lines.at(-1)!.fields.reason)))
  }
  return {
    listener,
    logger,
    manual,
    change: (more: Partial<TlsOptions>) => listener.refreshCertificates({ ...tls, ...more }),
    check: ({ certificate }: ConnectionInfo, tenant: string | null = null) =>
      listener.trust!.check(certificate!, tenant),
    join(...chain: Issued[]) {
      dial(chain)
      return outcome()
    },
    async resume(...chain: Issued[]) {
      const [[session]] = await Promise.all([once(dial(chain), 'session'), outcome()])
      const socket = dial([], session)
      const info = await outcome()
      expect(socket.isSessionReused()).toBe(true)
      return info
    },
  }
}

test('the key that has signed a certificate decides its tenant, whatever names and chain the client presents', async () => {
  const tenantCas = { acme: file(acme, branch), beta: file(beta) }
  const { join, resume, logger } = await start({ tenantCas, requireClientCert: true, tenantFromCert: 'o' })
  expect(logger.lines).toEqual([])
  const nameless = await issue('CN=nameless', beta)
  const crossSigned = await issue(branch.subject, beta, { isCa: true, keys: branch.keys })
  for (const connects of [join, resume]) {
    const tenants = []
    for (const chain of [[pump], [valve], [valve, crossSigned], [meter], [nameless, acme]])
      tenants.push((await connects(...chain)).certificateTenant)
    expect(tenants).toEqual(['acme', 'acme', 'acme', 'beta', 'beta'])
  }
  await expect(join(await issue(pump.subject, beta), acme)).rejects.toThrow(
    'names tenant "acme", but its CA is bound to "beta"',
  )
  const namesake = await issue(branch.subject, beta, { isCa: true })
  await expect(join(await issue(pump.subject, namesake), namesake, acme)).rejects.toThrow('is not listed')
})

test('a CA with an ambiguous owner is an error, and several unbound ones are a warning', async () => {
  const load = async (changes: Partial<TlsOptions>) =>
    (await loadCredentials('x', optionsOf(changes))).clientCas.warning
  const crossSigned = await issue('CN=Other', beta, { isCa: true, keys: acme.keys })
  const tenantCas = { acme: file(acme) }
  await expect(load({ tenantCas: { ...tenantCas, beta: file(beta, crossSigned) } })).rejects.toThrow(
    'x.tls.tenantCas.beta: "CN=Other" has the key of a CA in tls.tenantCas.acme',
  )
  await expect(load({ tenantCas, ca: file(acme) })).rejects.toThrow('has the key of a CA in tls.ca')
  await expect(load({ tenantCas, ca: file(branch) })).rejects.toThrow('was issued by a CA in tls.tenantCas.acme')
  await expect(load({ tenantCas, ca: file(meter) })).rejects.toThrow('is not a CA certificate')
  await expect(load({ tenantCas: { acme: file() } })).rejects.toThrow('holds no PEM certificate')
  expect(await load({ tenantCas, ca: file(beta) })).toBeNull()
  expect(await load({ ca: file(acme, branch, await issue(acme.subject, null, acme)) })).toBeNull()
  expect(await load({ ca: file(acme, beta) })).toContain('2 CAs are not bound')
  expect(await load({ ca: file(acme, branch, await issue('CN=B', acme, { isCa: true })) })).toContain(
    '"CN=Branch", "CN=B"',
  )
})

test('a binding that a reload adds applies to open connections', async () => {
  const { join, check, change, listener, logger } = await start({})
  const unchanged = file(acme)
  for (const tenant of ['first', 'acme']) {
    await change({ tenantCas: { [tenant]: unchanged } })
    expect((await join(pump)).certificateTenant).toBe(tenant)
  }
  await change({ ca: file(acme, beta) })
  expect(JSON.stringify(logger.lines)).toContain('mqtt.listeners.test.tls.ca: 2 CAs are not bound')
  const [own, foreign] = [await join(pump), await join(meter)]
  await change({ tenantCas: { acme: file(acme), beta: file(beta) } })
  expect([check(own, 'acme'), listener.trust!.warning]).toEqual([null, null])
  expect(check(foreign, 'acme')?.problem).toContain('bound to another tenant')
})

test('removing a CA shuts out its clients, also below an unlisted intermediate, but renewing one does not', async () => {
  const { join, resume, check, change, manual } = await start({ ca: file(acme, beta), requireClientCert: true })
  const removed = [await join(pump), await resume(pump), await join(valve, branch)]
  const other = await issue('CN=Other', beta, { isCa: true })
  const kept = [await join(meter), await resume(meter), await join(await issue('CN=fan', other), other)]
  const chainless = await resume(valve, branch)
  await change({ ca: file(await issue(beta.subject, null, { keys: beta.keys, days: 9 })) })
  await expect(join(pump)).rejects.toThrow('failed verification')
  expect([...removed, chainless].map((each) => check(each))).toEqual([null, null, null, null])
  manual.advance(CONFIRM_MS)
  await until(() => check(removed[0]!) !== null)
  for (const each of removed) expect(check(each)).toEqual({ problem: 'the CA of the client certificate was removed' })
  expect(check(chainless)).toMatchObject({ isTemporary: true })
  expect(kept.map((each) => check(each))).toEqual([null, null, null])
})

test('a half-written file shuts out no connected client', async () => {
  const third = await issue('CN=Third', null)
  const ca = file(acme, beta, third)
  const { join, check, listener, manual, logger } = await start({ ca })
  const [kept, removed] = [await join(meter), await join(await issue('CN=x', third))]
  writePem(ca, acme.cert)
  await listener.reloadCertificates()
  for (const length of [8, 200]) {
    writePem(ca, acme.cert, beta.cert.slice(0, length))
    const logged = logger.lines.length
    manual.advance(CONFIRM_MS)
    await until(() => logger.lines.length > logged)
    expect(logger.lines[logged]!.fields.error).toContain('truncated')
    expect([check(kept), check(removed)]).toEqual([null, null])
  }
  writePem(ca, acme.cert, beta.cert)
  manual.advance(CONFIRM_MS)
  await until(() => check(removed) !== null)
  expect(check(kept)).toBeNull()
})

test('an optional certificate that fails verification proves nothing, also in a resumed session', async () => {
  const { join, resume } = await start({ tenantCas: { acme: file(acme) }, clientIdFromCert: 'cn' })
  const expired = await issue('CN=old', acme, { days: -1 })
  const absent = { certificate: null, certificateTenant: null }
  for (const connects of [join, resume]) {
    const problem = expect.stringContaining('(CERT_HAS_EXPIRED): subject "old"')
    expect(await connects(expired)).toMatchObject({ ...absent, rejectedCertificate: { problem, tenant: 'acme' } })
    expect(await connects(meter)).toMatchObject({ ...absent, rejectedCertificate: { tenant: null } })
    expect(await connects()).not.toHaveProperty('rejectedCertificate')
  }
  await expect(join(await issue('CN=a, CN=b', acme))).rejects.toThrow('tls.clientIdFromCert needs')
})

test('what is kept of a certificate is bounded, and a name cannot pose as two', async () => {
  const { join } = await start({ ca: file(acme) })
  const values = ['a, DNS:admin', ...Array.from({ length: 500 }, (_, i) => `host-${i}.example.net`)]
  const names = values.map((value) => ({ type: 'dns', value }) as const)
  const large = await join(await issue(`CN=large, L=${'x'.repeat(2_000)}`, acme, { names }))
  const { subject, altNames } = toClientCertificate(large)!
  expect(subject).toEqual({ CN: 'large' })
  expect(altNames).toEqual(['DNS:"a\\u002c DNS:admin"', ...values.slice(1, 16).map((name) => `DNS:${name}`)])
  expect((await join(pump)).certificate!.issuer).toBe(large.certificate!.issuer)
})
