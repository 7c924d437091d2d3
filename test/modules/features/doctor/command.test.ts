import { once } from 'node:events'
import { readFileSync, statSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import type { Bundle } from '../../../../src/features/doctor/bundle.ts'
import type { DoctorReport } from '../../../../src/features/doctor/report.ts'
import { using } from '../../../support/fleet.ts'
import type { NodeProcess } from '../../../support/node-process.ts'
import { until } from '../../../support/wait.ts'
import { ANY_PORTS, runCli } from '../../cli/run-cli.ts'

/** These depend on the machine that runs the test. */
const MACHINE_CHECKS = ['cpu', 'disk', 'files']
const TOKEN = 'PLANTED-api-token-0123'
const TENANT_TOKEN = 'PLANTED-tenant-token-0123'

async function reportOf(node: NodeProcess): Promise<DoctorReport> {
  const report = await node.call<DoctorReport>('GET', '/doctor')
  return { ...report, findings: report.findings.filter(({ check }) => !MACHINE_CHECKS.includes(check)) }
}

/** Starts an HTTP server that rejects each request, and quotes it. Returns its address. */
async function startQuotingServer(): Promise<string> {
  const server = createServer(async (request, response) => {
    const body = (await request.toArray().catch(() => [])).join('')
    response.writeHead(400).end(`${body.match(/PLANTED[\w-]*/g)} ${request.url} ${request.headers.authorization}`)
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => void server.close().closeAllConnections())
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

/** Leaks a payload into the log in both ways that a plugin has. */
const CARELESS_PLUGIN = `export default ({ logger }) => ({
  types: ['client.connected'],
  report() {
    logger.warn({ payload: 'PLANTED-payload' }, 'Got PLANTED-payload a="')
    JSON.parse('PLANTED-payload')
  },
})`

function withEverySecret(address: string, plugin: string): object {
  const url = `http://${address}/PLANTED?key=PLANTED-query`
  const headers = ['Authorization: Bearer PLANTED-header']
  const postgres = `postgres://user:PLANTED-url@${address}/db`
  return {
    cluster: { secret: ['PLANTED-cluster-secret-0123'] },
    api: { token: TOKEN, tokens: { acme: { token: TENANT_TOKEN, role: 'admin', tenant: 'acme' } } },
    metrics: { influx: { url, token: 'PLANTED-influx' } },
    plugins: {
      events: [plugin],
      authJwt: { secret: 'PLANTED-jwt-secret-0123456789-0123456789' },
      authHttp: { url, headers },
      authPostgres: { url: postgres, password: 'PLANTED-database' },
      sinks: { hook: { type: 'webhook', url, headers } },
    },
    connectors: {
      http: { type: 'http', url, headers, signingSecret: 'PLANTED-signing-0123456789', out: [{ filter: 'a' }] },
      mqtt: { type: 'mqtt', url: `mqtt://${address}`, username: 'u', password: 'PLANTED-mqtt', out: [{ filter: 'b' }] },
      postgres: { type: 'postgres', url: postgres, out: [{ filter: 'b', table: 't' }] },
      kafka: {
        type: 'kafka',
        brokers: [address],
        sasl: { mechanism: 'PLAIN', username: 'u', password: 'PLANTED-kafka' },
        out: [{ filter: 'b', topic: 't', headers }],
      },
    },
  }
}

test('a bundle covers all nodes, also a stopped one on its host, and has no secret or payload', async () => {
  await using(
    async (fleet) => {
      const [config, running, stopped] = ['flockmq.yml', 'running.json', 'stopped.json'].map((name) =>
        join(fleet.directory, name),
      ) as [string, string, string]
      const quoting = await startQuotingServer()
      const plugin = join(fleet.directory, 'plugin.mjs')
      writeFileSync(plugin, CARELESS_PLUGIN)
      writeFileSync(config, JSON.stringify(withEverySecret(quoting, plugin)))
      const [first, second] = (await fleet.star(2, ['-c', config])) as [NodeProcess, NodeProcess]
      await fleet.ready()
      await until('the connector has rejected a message', async () => {
        await runCli([
          'pub',
          '--url',
          first.mqttUrl,
          '-u',
          'u',
          '-P',
          'PLANTED-login',
          '-t',
          'a',
          '-m',
          'PLANTED-payload',
          '-q',
          '1',
          '--retain',
        ])
        return (first.output + second.output).includes('Connector message rejected')
      })
      await first.logged(/Event plugin threw.*PLANTED/)

      expect((await first.run('doctor', '-c', config, '--bundle', running)).stderr).toContain('2 of 2 nodes')
      const text = readFileSync(running, 'utf8')
      expect(text.match(/.*PLANTED.*/g)).toBeNull()
      expect(text).toContain('Connector message rejected')
      expect(statSync(running).mode & 0o777).toBe(0o600)
      const { nodes, cluster, report } = JSON.parse(text) as Bundle
      expect(nodes).toMatchObject(
        fleet.nodes.map(({ name }) => ({
          shortened: [],
          platform: { arch: process.arch },
          config: { node: { name } },
          status: { name },
          members: [{}, {}],
          metrics: expect.arrayContaining([expect.stringMatching(/^flockmq_/)]),
        })),
      )
      expect(JSON.stringify(cluster.ranges)).toContain('inbox-1')
      expect(report.findings.map(({ message }) => message).join('\n')).toMatch(
        /Connector mqtt of tenant \w+ is not delivering/,
      )
      expect(report.ports.map(({ outcome }) => outcome)).toEqual(Array(6).fill('ok'))
      for (const path of ['/doctor', '/doctor/bundle']) {
        const headers = { authorization: `Bearer ${TENANT_TOKEN}` }
        expect((await fetch(`${first.api}/api/v1${path}`, { headers })).status).toBe(403)
      }

      writeFileSync(join(second.data, 'flockmq.log'), first.output + second.output)
      await second.kill()
      const taken = ['--set', `api.port=${quoting.split(':')[1]}`]
      const local = await second.run('doctor', '-c', config, ...ANY_PORTS, ...taken, '--bundle', stopped)
      expect(local.code).toBe(3)
      expect(local.stdout).toContain(`Cannot listen on ${quoting}: another process uses it`)
      expect(local.stdout).toMatch(/^2 errors, .* with 3 port probes/m)
      expect(readFileSync(stopped, 'utf8')).toContain('Connector message rejected')
      expect(readFileSync(stopped, 'utf8').match(/.*PLANTED.*/g)).toBeNull()
    },
    { token: TOKEN },
  )
})

test('a default node has no findings, and bad input is named', { tags: 'long' }, async () => {
  await using(
    async (fleet) => {
      const [node] = (await fleet.star(1)) as [NodeProcess]
      await node.ready()
      await until(async () => expect((await reportOf(node)).findings).toEqual([]))
      expect(await runCli(['doctor', '--api', node.api])).toMatchObject({ code: 0, stderr: '' })
      expect((await node.fetch('GET', `/api/v1/doctor?address=${node.address}`)).status).toBe(400)

      const [config, bundle] = [join(fleet.directory, 'flockmq.yml'), join(fleet.directory, 'bundle.json')]
      writeFileSync(config, 'cluster:\n  port: many\n  secrets: PLANTED\napi:\n  token: [PLANTED]\n')
      expect(await node.run('doctor', '--bundle', config)).toMatchObject({ code: 2, stdout: '' })
      expect(await node.run('doctor', '-c', config, '--bundle', bundle)).toMatchObject({
        code: 4,
        stdout: expect.stringContaining('cluster.port'),
      })
      expect(readFileSync(bundle, 'utf8').match(/.*PLANTED.*/g)).toBeNull()
      const paused = await node.paused(() => node.run('doctor'))
      expect(paused).toMatchObject({ code: 4, stdout: expect.stringContaining(`${node.api} is unreachable`) })
    },
    { engine: 'rocksdb' },
  )
})

test('workers are probed, and their warnings reach the bundle', { tags: 'long' }, async () => {
  await using(async (fleet) => {
    const [first] = (await fleet.star(1)) as [NodeProcess]
    const second = fleet.add(['--seed', first.address], { workers: 2, engine: 'lmdb' })
    await second.start()
    await until(async () =>
      expect(await reportOf(first)).toMatchObject({ findings: [], ports: Array(12).fill({ outcome: 'ok' }) }),
    )
    await first.kill()
    await until(async () => {
      const { nodes } = await second.call<Bundle>('GET', '/doctor/bundle')
      expect(nodes).toMatchObject([
        { error: expect.any(String) },
        { log: expect.arrayContaining([expect.objectContaining({ worker: 1 })]) },
      ])
    })
  })
})
