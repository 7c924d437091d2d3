/** Checks the files of deploy/compose without starting a node. docker.test.ts runs them. */
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { createServer as createHttpsServer } from 'node:https'
import { createServer } from 'node:net'
import { dirname, join } from 'node:path'
import { afterAll, expect, onTestFinished, test } from 'vitest'
import { parse } from 'yaml'
import { createAuthority, issueServer } from '../../src/features/certificates/pki/issue.ts'
import { CliProcess, runCli } from '../modules/cli/run-cli.ts'
import { freePorts } from '../support/free-ports.ts'
import { until } from '../support/wait.ts'
import { ownsDirectory } from './containers.ts'
import { configOf, guideSection, removeWritten, seconds, textOf, writtenAs } from './examples.ts'

afterAll(removeWritten)

const compose = textOf('compose/compose.yml')
const proxyConfig = textOf('compose/haproxy.cfg')
const { services, volumes } = parse(compose.replaceAll(/\$\{\w+:-(.*?)\}/g, '"$1"'), { merge: true })
const nodes = Object.keys(services).filter((name) => name !== 'haproxy')
const env = { ...process.env, PATH: `${process.env.PATH}:/usr/sbin` }
const lacks = (program: string) => spawnSync('sh', ['-c', `command -v ${program}`], { env }).status !== 0

test("the manual's init command, compose.yml and haproxy.cfg describe the same cluster", async () => {
  const directory = join(dirname(writtenAs('empty', '')), 'config')
  const flags = /flockmq init (.*)/.exec(guideSection('Create the configuration'))![1]!.split(' ')
  expect(await runCli(['init', directory, ...flags])).toMatchObject({ code: 0 })
  for (const name of nodes) {
    const service = services[name]
    const { node, cluster, mqtt, api, plugins } = configOf(join(directory, 'flockmq.yml'), service.environment)
    const tls = mqtt.listeners.tls!
    expect(service.hostname).toBe(name)
    expect(service.volumes).toContain(`${name}:${node.data}`)
    expect(seconds(service.stop_grace_period)).toBeGreaterThan(node.stopSecondsMax)
    expect(cluster).toMatchObject({ expect: nodes.length, seeds: nodes.map((each) => `${each}:${cluster.port}`) })
    expect([plugins.auth, tls.proxyProtocol, node.awaitRestore]).toEqual(['builtin', 'required', false])
    for (const { port } of [tls, api]) expect(proxyConfig).toContain(`server ${name} ${name}:${port} check`)
    expect(services.haproxy.ports).toEqual([`${tls.port}:${tls.port}`, `127.0.0.1:${api.port}:${api.port}`])
  }
})

test("every volume belongs to the image's user, and `down --volumes` deletes only the data", () => {
  const image = { dockerfile: textOf('docker/Dockerfile'), root: '.' }
  for (const mount of nodes.flatMap((name): string[] => services[name].volumes))
    expect(ownsDirectory(image, mount.split(':')[1]!), mount).toBe(true)
  expect(Object.keys(volumes).filter((name) => !volumes[name]?.external)).toEqual(nodes)
})

test.skipIf(lacks('haproxy'))('HAProxy accepts its file (skipped without haproxy)', { tags: 'long' }, () => {
  const local = proxyConfig
    .replaceAll(/node-\d:/g, '127.0.0.1:')
    .replace('parse-resolv-conf', 'nameserver a 127.0.0.1:53')
  const result = spawnSync('haproxy', ['-c', '-f', writtenAs('haproxy.cfg', local)], { encoding: 'utf8', env })
  expect(result.status, result.stderr).toBe(0)
})

test.skipIf(lacks('haproxy'))(
  'a node with a slow TLS handshake passes the health checks (skipped without haproxy)',
  { tags: 'long' },
  async () => {
    const nowMs = Date.now()
    const { cert, key } = await issueServer(await createAuthority('servers', { nowMs }), ['127.0.0.1'], { nowMs })
    const api = createHttpsServer({ cert, key }, (_request, response) => response.end())
    const busy = createServer((socket) => {
      socket.on('error', () => {})
      setTimeout(() => api.emit('connection', socket), 2_200)
    })
    const [port, ...frontends] = await freePorts(3)
    await once(busy.listen(port, '127.0.0.1'), 'listening')
    const local = proxyConfig
      .replace('maxconn 100000', 'maxconn 200')
      .replace('option tcplog', 'option log-health-checks')
      .replaceAll(/^resolvers .*(\n .*)*| resolvers names/gm, '')
      .replaceAll(/bind :\d+/g, () => `bind 127.0.0.1:${frontends.pop()}`)
      .replaceAll(/node-\d:\d+/g, `127.0.0.1:${port}`)
      .replace('port 8091', `port ${port}`)
    const proxy = new CliProcess(spawn('haproxy', ['-db', '-f', writtenAs('haproxy.cfg', local)], { env }))
    onTestFinished(() => {
      proxy.kill('SIGKILL')
      busy.close()
    })
    for (const backend of ['mqtt-nodes', 'api-nodes'])
      await until(() => expect(proxy.stdout).toContain(`${backend}/node-1 succeeded`))
  },
)

test.skipIf(lacks('docker-compose'))(
  'Compose accepts its file (skipped without docker-compose)',
  { tags: 'long' },
  () => {
    // Debian's docker-compose is too old to support the top-level `name` key.
    const file = writtenAs('compose.yml', compose.replace(/^name: .*$/m, ''))
    const result = spawnSync('docker-compose', ['-f', file, 'config', '-q'], { encoding: 'utf8' })
    expect(result.status, result.stderr).toBe(0)
  },
)
