import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { connect } from 'node:tls'
import { describe, expect, test } from 'vitest'
import { DAY_MS, type Host, Hosts, tutorialCluster, usingHosts } from '../../../support/hosts.ts'
import { until } from '../../../support/wait.ts'

const OPTIONS = { fakeClocks: true }

/** Waits until the MQTT listener and the API of each host serve a certificate that was issued on `day`. */
async function serveFrom(day: number, hosts: readonly Host[]): Promise<void> {
  for (const { address, name } of hosts) {
    for (const port of [8883, 8091]) {
      await until(`${name}:${port} serves a certificate of day ${day}`, async () => {
        const socket = connect({ host: address, port, rejectUnauthorized: false })
        await once(socket, 'secureConnect')
        const { validTo } = socket.getPeerX509Certificate()!
        // The node may be stopped before it has closed the connection.
        socket.on('error', () => {})
        socket.end().resume()
        return Math.round((Date.parse(validTo) - Date.now()) / DAY_MS) === day + 823
      })
    }
  }
}

/** Makes the certificate irreplaceable for the running node, which has a mount namespace of its own. */
function mountReadOnly(host: Host): void {
  const file = host.path('tls-cert.pem')
  execFileSync('nsenter', ['-t', String(host.node!.child.pid), '-m', 'mount', '-o', 'bind,ro', file, file])
}

describe.skipIf(Hosts.unavailableReason(OPTIONS))('invited nodes', { tags: 'long' }, () => {
  test.each(['the secret', 'rpc.tls'])('that link with %s renew their certificates, even after the end', (links) =>
    usingHosts(async (hosts) => {
      const { nodes, password } = await tutorialCluster(hosts, (first) => {
        const [cert, key] = [first.path('tls-cert.pem'), first.path('tls-key.pem')]
        if (links === 'rpc.tls') first.configure('rpc.tls', { cert, key, ca: cert })
      })
      const [alpha, beta, gamma] = nodes
      if (links === 'the secret') {
        await beta.stop()
        beta.configure('node.workers', 2)
        await beta.boot()
        await beta.ready()
      }
      mountReadOnly(beta)
      await gamma.stop()

      hosts.setClocks(600 * DAY_MS)
      await beta.logged(/Renewed the TLS certificate.*storedIn=data-directory/)
      await serveFrom(600, [alpha, beta])

      hosts.setClocks(900 * DAY_MS)
      await gamma.boot()
      await gamma.logged(/Renewed the TLS certificate/)
      await serveFrom(900, [gamma])
      for (const host of [gamma, beta]) {
        await host.ready()
        const login = ['--url', `mqtts://${host.name}:8883`, '--ca', 'tls-ca.pem', '-u', 'admin', '-P', password]
        await host.ok('pub', ...login, '-q', '1', '-t', 'hello', '-m', 'world')
        expect(existsSync(host.path('tls-ca-key.pem'))).toBe(false)
      }
      await until(async () => expect(await beta.run('doctor')).toMatchObject({ code: 0 }))

      // The clocks were wrong all along.
      hosts.setClocks(0)
      for (const host of nodes) await host.logged(/serving an earlier TLS certificate/)
      await serveFrom(0, nodes)
    }, OPTIONS),
  )
})

describe.skipIf(Hosts.unavailableReason(OPTIONS))('a good certificate stays', { tags: 'long' }, () => {
  test("if the host with the CA's key boots first, 600 days ahead", () =>
    usingHosts(async (hosts) => {
      const { nodes } = await tutorialCluster(hosts)
      const [alpha] = nodes
      const original = alpha.read('tls-cert.pem')
      await Promise.all(nodes.map((host) => host.powerOff()))
      alpha.setClock(600 * DAY_MS)
      await alpha.boot()
      await alpha.logged(/no other node confirms its clock/)
      await serveFrom(0, [alpha])
      expect(alpha.read('tls-cert.pem')).toBe(original)
    }, OPTIONS))

  test('if a lone node with workers has a wrong clock, or gets its original file back', () =>
    usingHosts(async (hosts) => {
      const alpha = hosts.named('alpha')
      const bootOn = async (day: number) => {
        await alpha.stop()
        alpha.setClock(day * DAY_MS)
        await alpha.boot()
      }
      await alpha.ok('init', '--tls')
      alpha.configure('node.workers', 2)
      const original = alpha.read('tls-cert.pem')
      await bootOn(600)
      await serveFrom(600, [alpha])
      await bootOn(0)
      await serveFrom(0, [alpha])

      await bootOn(900)
      await alpha.ready()
      alpha.write('tls-cert.pem', original)
      await alpha.ok('config', 'reload')
      expect((await alpha.run('doctor')).stdout).not.toMatch(/expired|not in use/)
      expect(alpha.output).not.toMatch(/Cannot reload TLS/)
      await serveFrom(600, [alpha])

      // The clock may have been corrected, so a lone node follows it, and keeps the later certificate.
      await bootOn(10)
      await alpha.logged(/serving an earlier TLS certificate/)
      await serveFrom(0, [alpha])
      await bootOn(900)
      await serveFrom(600, [alpha])
    }, OPTIONS))
})
