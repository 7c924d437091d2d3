import { X509Certificate } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { connect } from 'node:tls'
import * as fc from 'fast-check'
import { afterAll, expect, test } from 'vitest'
import { systemClock } from '../../../../src/base/time/clock.ts'
import { toClientCertificate } from '../../../../src/mqtt/lifecycle/auth-request.ts'
import { loadCredentials } from '../../../../src/mqtt/listener/certificates.ts'
import { canonicalSerial, parseCrls } from '../../../../src/mqtt/listener/crl.ts'
import { until } from '../../../support/wait.ts'
import { recordingLogger } from '../../plugin/helpers.ts'
import { Authority, Client, NO_TLS, open, type Pem } from './harness.ts'

const root = new Authority('Root')
const [branch, namesake] = [new Authority('Branch', root), new Authority('Branch', root)]
const server = root.issue('server', '/CN=broker')
const device = branch.issue('device', '/CN=device')
const impostor = namesake.issue('device', '/CN=device', { chain: true })
afterAll(() => {
  for (const authority of [root, branch, namesake]) authority.remove()
})

function bundle(name: string, ...paths: string[]): string {
  const file = join(root.directory, name)
  writeFileSync(file, Buffer.concat(paths.map((path) => readFileSync(path))))
  return file
}

const ca = bundle('cas', root.ca.cert, branch.ca.cert)

test('a client needs a CRL from its own CA that revokes neither it nor a CA above it', async () => {
  const logger = recordingLogger()
  const crl = bundle('crls', root.revoke([]), branch.revoke([]))
  const { listener, seen } = await open({ type: 'tls', tls: { ...NO_TLS, ...server, ca, crl } }, { logger })
  const outcomeOf = async ({ cert, key }: Pem) => {
    const [opened, logged] = [seen.length, logger.lines.length]
    const files = { ca: readFileSync(ca), cert: readFileSync(cert), key: readFileSync(key) }
    new Client(connect({ host: '127.0.0.1', port: listener.port, ...files }))
    await until(() => seen.length > opened || logger.lines.length > logged)
    return logger.lines[logged]?.fields.reason ?? 'accepted'
  }
  const use = (...lists: string[]) => {
    bundle('crls', ...lists)
    return listener.reloadCertificates()
  }
  expect(await outcomeOf(device)).toBe('accepted')
  const serial = canonicalSerial(new X509Certificate(readFileSync(device.cert)).serialNumber)
  expect(toClientCertificate(seen[0]!.info)).toMatchObject({ issuance: { issuer: expect.any(String), serial } })
  expect(await outcomeOf(impostor)).toContain('is not in tls.ca')
  await use(root.revoke([]))
  expect(await outcomeOf(device)).toContain('has no list from the CA')
  await use(root.revoke([branch.ca]), branch.revoke([]))
  expect(await outcomeOf(device)).toContain('is revoked')
  await use(branch.revoke([device]))
  await expect(use(namesake.revoke([]))).rejects.toThrow('CRL 1 is not signed by a CA in tls.ca')
  expect(await outcomeOf(device)).toBe('the client certificate or its CA is revoked (tls.crl): subject "device"')
  await until(() => listener.counters.open === 1)
  expect(listener.counters).toMatchObject({ tlsFailed: 4, handshaking: 0, certificateReloadsFailed: 1 })
})

test('a CRL that is past its next update stays in use, with a warning', async () => {
  const logger = recordingLogger()
  const clock = { ...systemClock, now: () => Date.now() + 90 * 60_000 }
  const { listener } = await open(
    { type: 'tls', tls: { ...NO_TLS, ...server, ca, crl: root.revoke([server]) } },
    { logger, clock },
  )
  expect(logger.lines).toMatchObject([{ level: 'warn', fields: { nextUpdate: expect.any(String) } }])
  const files = { ca: readFileSync(ca), cert: readFileSync(server.cert), key: readFileSync(server.key) }
  new Client(connect({ host: '127.0.0.1', port: listener.port, ...files }))
  await until(() => logger.lines.length === 2)
  expect(logger.lines[1]!.fields.reason).toContain('is revoked')
})

test('an unusable file is an error that names it', async () => {
  const load = (crl: string) => loadCredentials('x', { ...server, ca, crl })
  await expect(load(ca)).rejects.toThrow(`x.tls.crl: "${ca}": the file holds no PEM or DER revocation list`)
  const cut = root.revoke([])
  writeFileSync(cut, readFileSync(cut).subarray(0, -40))
  await expect(load(cut)).rejects.toThrow('CRL 1 is truncated or damaged')
})

test('DER is accepted, and a changed byte gives a clear error or an invalid signature, or changes no entry', async () => {
  const der = Buffer.from(readFileSync(branch.revoke([device]), 'latin1').replaceAll(/-----.*-----/g, ''), 'base64')
  const { publicKey } = new X509Certificate(readFileSync(branch.ca.cert))
  const outcomeOf = (file: Buffer) => {
    try {
      const [crl] = parseCrls(file)
      return crl?.isSignedBy(publicKey) ? `serials ${crl.serials}` : 'unsigned'
    } catch (error) {
      return (error as Error).message
    }
  }
  expect(outcomeOf(der)).toBe('serials 2')
  const changed = fc.property(fc.nat(der.length - 1), fc.nat(255), (at, byte) => {
    const outcome = outcomeOf(Buffer.from(der).fill(byte, at, at + 1))
    expect(outcome).toMatch(/^(serials 2$|unsigned|CRL 1 is truncated|CRL 1 has an unsupported)/)
  })
  await fc.assert(changed, { numRuns: 500 })
})
