import { X509Certificate } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync, renameSync, writeFileSync } from 'node:fs'
import { connect } from 'node:http2'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import { systemClock, systemRandom } from '../../../../src/base/time/clock.ts'
import { openHttp } from '../../../../src/command/http.ts'
import type { NodeId } from '../../../../src/domain/ids.ts'
import { createAuthority, issueServer, type KeyedCertificate } from '../../../../src/features/certificates/pki/issue.ts'
import { startRpc } from '../../../../src/rpc/index.ts'
import { using } from '../../../support/fleet.ts'
import { runCli } from '../../cli/run-cli.ts'

const LONG_AGO = { nowMs: Date.now() - 1_000 * 86_400_000 }
const authority = await createAuthority('servers', LONG_AGO)
const expired = await issueServer(authority, ['127.0.0.1'], LONG_AGO)

test("local commands work after the certificate's end, and the node renews it once it has the CA's key", () =>
  using(async (fleet) => {
    await fleet.addSecured(1)
    const node = fleet.nodes[0]!
    const path = (name: string) => join(fleet.directory, 'init', name)
    const run = (...args: string[]) => runCli([...args, '-c', path('flockmq.yml'), '--data', node.data])
    writeFileSync(path('tls-cert.pem'), expired.cert)
    writeFileSync(path('tls-key.pem'), expired.key)
    writeFileSync(path('safe.pem'), authority.key)
    await node.start()
    await node.logged(/TLS certificate expires soon or is not valid/)
    expect((await run('status')).stdout).toMatch(/degraded.*the certificate expired/s)
    const doctor = await run('doctor')
    expect(doctor.stdout).toMatch(/no node has the key of its CA/)
    expect(doctor.code).not.toBe(0)
    expect(await run('config', 'reload')).toMatchObject({ code: 0 })
    expect(await run('backup', path('backup'))).toMatchObject({ code: 0 })

    // Neither the CA nor another of its certificates vouches for an expired one.
    for (const { cert } of [authority, await issueServer(authority, ['127.0.0.1'])]) {
      writeFileSync(path('other.pem'), cert)
      const request = { method: 'GET', headers: {}, body: null, signal: new AbortController().signal }
      await expect(openHttp(`${node.api}/readyz`, { cert: path('other.pem'), ...request })).rejects.toThrow('expired')
    }

    renameSync(path('safe.pem'), path('tls-ca-key.pem'))
    await node.kill()
    await node.start()
    await node.logged(/Renewed the TLS certificate/)
    expect(Date.parse(new X509Certificate(readFileSync(path('tls-cert.pem'))).validTo)).toBeGreaterThan(Date.now())
  }))

/** Opens a port with `rpc.tls`, and returns the gRPC message with which it refuses a call without credentials. */
async function refusalOf(
  client: Partial<KeyedCertificate>,
  path: string,
  secrets = ['s'.repeat(32)],
): Promise<unknown> {
  const { cert, key } = await issueServer(authority, ['127.0.0.1'])
  const tls = { certificate: Buffer.from(cert), key: Buffer.from(key), authority: Buffer.from(cert) }
  const parts = { clock: systemClock, random: systemRandom, log: silentLogger }
  const rpc = await startRpc({
    cluster: 'test',
    node: 'a' as NodeId,
    incarnation: 1,
    host: '127.0.0.1',
    port: 0,
    secrets,
    tls,
    ...parts,
  })
  const session = connect(`https://127.0.0.1:${rpc.port}`, { ca: authority.cert, ...client }).on('error', () => {})
  onTestFinished(() => {
    session.destroy()
    rpc.close()
  })
  const stream = session.request({ ':method': 'POST', ':path': path, 'content-type': 'application/grpc' }).end()
  const [headers] = await Promise.race([once(stream, 'response'), once(stream, 'close')]).catch(() => [])
  return headers === undefined ? 'closed' : decodeURIComponent(headers['grpc-message'])
}

test("rpc.tls lets an expired certificate of the cluster's CA reach only the renewal, which needs the secret", async () => {
  const renewal = '/flockmq.node.v1.Certificates/RenewCertificate'
  expect(await refusalOf(expired, renewal)).toMatch(/^Missing token/)
  for (const path of ['/flockmq.link.v1.Link/Connect', '/flockmq.node.v1.Doctor/Examine']) {
    expect(await refusalOf(expired, path)).toMatch(/certificate has expired/)
  }
  expect(await refusalOf(expired, renewal, [])).toBe('closed')
  const other = await createAuthority('servers', LONG_AGO)
  for (const client of [{}, await issueServer(other, ['b']), await issueServer(other, ['b'], LONG_AGO)]) {
    expect(await refusalOf(client, renewal)).toBe('closed')
  }
})
