import { spawn, spawnSync } from 'node:child_process'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { connectAsync } from 'mqtt'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { BASE_PORT_MAX, howToConnect, NODES_MAX, planNodes } from '../../../src/cli/local-cluster/plan.ts'
import { builtMain } from '../../support/build.ts'
import { isFree } from '../../support/free-ports.ts'
import { freeBase, portsOf } from './cluster-ports.ts'
import { CliProcess, endAll, runCli, spawnCli, spawnCommand } from './run-cli.ts'

const clusters: CliProcess[] = []
/** The temporary directory of the commands under test. */
let scratch = ''

beforeEach(() => {
  scratch = mkdtempSync(join(tmpdir(), 'flockmq-local-'))
})

afterEach(async () => {
  // Use SIGTERM, so that the launcher also stops its nodes.
  for (const cluster of clusters.splice(0)) {
    cluster.kill('SIGTERM')
    await cluster.finished
  }
  await endAll()
  rmSync(scratch, { recursive: true, force: true })
})

test('no two nodes share a port, and all ports are below 65536', () => {
  for (const base of [1, 1883, BASE_PORT_MAX]) {
    const ports = portsOf(base, NODES_MAX)
    expect(new Set(ports).size).toBe(5 * NODES_MAX)
    expect(Math.max(...ports)).toBeLessThan(65_536)
  }
  expect(Math.max(...portsOf(BASE_PORT_MAX, NODES_MAX))).toBe(65_535)
})

test('each node gets its planned ports, and the --set arguments come last', () => {
  const plans = planNodes({ nodes: 2, basePort: 2883, data: '/d', settings: ['log.level=debug'] })
  const assigned = plans.flatMap(({ args }) =>
    args.filter((arg) => arg.includes('.port=')).map((arg) => arg.split('=')[1]),
  )
  expect(assigned.map(Number)).toEqual([2883, 9083, 9091, 8946, 8947, 2884, 9084, 9092, 8948, 8949])
  expect(plans.map(({ args }) => args.includes('127.0.0.1:8946'))).toEqual([false, true])
  expect(plans[1]).toMatchObject({ name: 'n2', mqtt: 2884, ws: 9084, api: 9092, data: '/d/n2' })
  expect(plans[1]!.args.at(-1)).toBe('log.level=debug')
})

test('the help lists the ports, and an invalid node count reports the valid range', async () => {
  const help = await runCli(['cluster', '--help'])
  expect(help).toMatchObject({ code: 0, stderr: '' })
  expect(help.stdout).toContain('1883+i')
  const wrong = await runCli(['cluster', '99'])
  expect(wrong).toMatchObject({ code: 2, stdout: '' })
  expect(wrong.stderr).toContain(`from 1 to ${NODES_MAX}`)
})

test('the example commands quote a data directory with spaces', () => {
  const plans = planNodes({ nodes: 1, basePort: 1883, data: "/my data/it's", settings: [] })
  expect(howToConnect(plans, 'flockmq').at(-1)).toBe("  flockmq members --data '/my data/it'\\''s/n1'")
})

test.each([
  ['log.levle=debug', 'log.levle'],
  ['api.port=9000', 'Port 9000 is assigned to both n1 HTTP API and n2 HTTP API'],
])('--set %s is rejected once, before anything starts', async (setting, message) => {
  const result = await runCli(['cluster', '--set', setting], { env: { TMPDIR: scratch } })
  expect(result).toMatchObject({ code: 2, stdout: '', stderr: expect.stringContaining(message) })
  expect(result.stderr.trim().split('\n')).toHaveLength(1)
  expect(readdirSync(scratch)).toEqual([])
})

test('every busy port is named, and nothing starts', async () => {
  const basePort = await freeBase(3)
  const gossip = portsOf(basePort, 3).at(-2)!
  const sockets = [createServer().listen(basePort + 1, '127.0.0.1'), createSocket('udp4').bind(gossip, '127.0.0.1')]
  await Promise.all(sockets.map((socket) => once(socket, 'listening')))
  const result = await runCli(['cluster', '--base-port', String(basePort)], { env: { TMPDIR: scratch } })
  for (const socket of sockets) socket.close()
  expect(result).toMatchObject({ code: 1, stdout: '' })
  expect(result.stderr.trim().split('\n')).toEqual([
    `flockmq: TCP port ${basePort + 1} (n2 MQTT listener "tcp") is already in use`,
    `flockmq: UDP port ${gossip} (n3 gossip) is already in use`,
    expect.stringContaining('--base-port'),
  ])
  expect(readdirSync(scratch)).toEqual([])
})

test('when one node cannot start, the others are stopped', async () => {
  const data = join(scratch, 'data')
  mkdirSync(data)
  writeFileSync(join(data, 'n2'), 'not a directory')
  const { cluster, basePort } = await startCluster(2, '--data', data)
  const { code, stdout } = await cluster.finished
  expect(code).toBe(1)
  expect(stdout).toMatch(/^n2 \| flockmq: .*data directory/m)
  expect(stdout).toMatch(/n2 ended \(exit code 1\)\n.*stopping n1/s)
  expect(await Promise.all(portsOf(basePort, 2).map(isFree))).not.toContain(false)
})

test('three nodes act as one broker, and stop in reverse order on SIGTERM', async () => {
  const { cluster, basePort } = await startCluster(3)
  await cluster.waitFor(/^ {3}\| {3}build\/main\.js members/m)
  for (let i = 0; i < 3; i++) expect(cluster.stdout).toContain(`n${i + 1}: MQTT 127.0.0.1:${basePort + i}, `)
  const subscriber = await connectAsync(`mqtt://127.0.0.1:${basePort + 2}`, { protocolVersion: 5 })
  const publisher = await connectAsync(`mqtt://127.0.0.1:${basePort}`, { protocolVersion: 5 })
  let arrived = ''
  subscriber.on('message', (_topic, payload) => {
    arrived = payload.toString()
  })
  await subscriber.subscribeAsync('hello/#', { qos: 1 })
  // Retry, because the route may reach the other node slightly later.
  while (arrived === '') await publisher.publishAsync('hello/world', 'good morning', { qos: 1 })
  expect(arrived).toBe('good morning')
  await Promise.all([subscriber.endAsync(true), publisher.endAsync(true)])
  cluster.kill('SIGTERM')
  const { code, stdout } = await cluster.finished
  expect(code).toBe(0)
  const ends = stdout.split('\n').filter((line) => / stopping n|Stopped/.test(line))
  expect(ends.map((line) => /stopping n\d|^n\d/.exec(line)?.[0])).toEqual(
    ['n3', 'n2', 'n1'].flatMap((name) => [`stopping ${name}`, name]),
  )
  expect(await Promise.all(portsOf(basePort, 3).map(isFree))).not.toContain(false)
  expect(readdirSync(scratch)).toEqual([])
})

test('when one node dies, the launcher stops the others and exits with code 1', async () => {
  const { cluster } = await startCluster(2)
  const [, pid] = await cluster.waitFor(/^n2 \| (?:ready|started) .* pid (\d+)/m)
  await cluster.waitFor(/\| ready: 2 nodes/)
  process.kill(Number(pid), 'SIGKILL')
  const { code, stdout } = await cluster.finished
  expect(code).toBe(1)
  expect(stdout).toContain('n2 ended (SIGKILL)')
  expect(stdout).toMatch(/^n1 \| .*Stopped/m)
})

// `script` gives the command a terminal.
test.skipIf(spawnSync('script', ['--version']).status !== 0)(
  'on a terminal, the printed command brings a killed node back, and Ctrl-C stops it too',
  async () => {
    const basePort = await freeBase(3)
    const command = `exec ${await builtMain()} cluster 3 --base-port ${basePort}`
    const { PATH, NODE_COMPILE_CACHE } = process.env
    const env = { PATH, NODE_COMPILE_CACHE, TMPDIR: scratch, NO_COLOR: '1' }
    const terminal = new CliProcess(spawn('script', ['-qec', command, '/dev/null'], { env }))
    clusters.push(terminal)
    // The first node is the hardest case, because it has no seed.
    const [, pid] = await terminal.waitFor(/^n1 \| (?:ready|started) .* pid (\d+),/m)
    await terminal.waitFor(/\| ready: 3 nodes/)
    process.kill(Number(pid), 'SIGKILL')
    const [, restart] = await terminal.waitFor(/To bring n1 back, run this in another terminal: (.*)\r/)
    expect(terminal.stdout).toContain('n1 ended (SIGKILL); the other nodes keep running')
    expect(await spawnCommand(['sh', '-c', restart!]).finished).toMatchObject({ code: 0 })
    await terminal.waitFor(/ready again: 3 of 3 nodes/)
    terminal.child.stdin!.write('\u0003')
    const { stdout } = await terminal.finished
    expect(stdout.match(/(?<=stopping )n\d/g)).toEqual(['n3', 'n2', 'n1'])
    expect(await Promise.all(portsOf(basePort, 3).map(isFree))).not.toContain(false)
    expect(readdirSync(scratch)).toEqual([])
  },
)

async function startCluster(nodes: number, ...flags: string[]): Promise<{ cluster: CliProcess; basePort: number }> {
  const basePort = await freeBase(nodes)
  const cluster = await spawnCli(['cluster', String(nodes), '--base-port', String(basePort), ...flags], {
    env: { TMPDIR: scratch },
  })
  clusters.push(cluster)
  return { cluster, basePort }
}
