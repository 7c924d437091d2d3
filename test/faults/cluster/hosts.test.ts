/** Joining on separate hosts, with the addresses and firewalls that ordinary installations have. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, test } from 'vitest'
import type { Health } from '../../../src/cluster/health.ts'
import { runCli } from '../../modules/cli/run-cli.ts'
import { type Fleet, using } from '../../support/fleet.ts'
import { Network } from '../../support/network.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'

const PORTS = ['cluster.port=7946', 'rpc.port=7947', 'api.port=8091']
const EXPOSED = ['cluster.host=0.0.0.0', 'cluster.secret=a-secret-of-some-length']
const SETTINGS = [...PORTS, ...EXPOSED, 'api.host=0.0.0.0', 'api.token=hush', 'mqtt.listeners.tcp.host=127.0.0.1']

async function onHosts(count: number, run: (fleet: Fleet, network: Network) => Promise<void>): Promise<void> {
  const network = Network.open(count)
  try {
    await using((fleet) => run(fleet, network), { network, token: 'hush', engine: 'lmdb' })
  } finally {
    network.end()
  }
}

async function start(...nodes: NodeProcess[]): Promise<void> {
  await Promise.all(nodes.map((node) => node.start()))
  for (const node of nodes) node.api = node.api.replace('0.0.0.0', node.host)
}

async function reasonsOf(node: NodeProcess): Promise<string> {
  return ((await node.call('GET', '/status')) as { health: Health }).health.reasons
    .map(({ message }) => message)
    .join('\n')
}

/** Waits until the node's status and its log both contain the pattern. */
async function reports(node: NodeProcess, pattern: string): Promise<void> {
  await until(async () => expect(await reasonsOf(node)).toMatch(new RegExp(pattern)))
  await node.logged(new RegExp(pattern))
}

/** Waits until the nodes form one cluster without any problem, each at its host's address. */
async function healthy(fleet: Fleet, port = 7946): Promise<void> {
  await fleet.waitUntilFormed()
  for (const node of fleet.nodes) {
    await until(async () => expect(await reasonsOf(node)).toBe(''))
    for (const other of fleet.nodes)
      await until(async () => expect((await node.sees(other))?.address).toBe(`${other.host}:${port}`))
  }
}

describe.skipIf(Network.unavailableReason() !== null)('on separate hosts', () => {
  test("the files of init form a cluster although each host's own name is 127.0.1.1", () =>
    onHosts(3, async (fleet, network) => {
      const names = ['alpha', 'beta', 'gamma']
      network.nameHosts(names)
      network.shareFirstAddress('10.0.2.15')
      const directory = join(fleet.directory, 'init')
      const addresses = names.flatMap((_, i) => ['--tls-name', network.address(i)])
      const init = ['init', directory, '--tls', ...addresses, '--cluster', names.join()]
      expect(await runCli(init, { prefix: network.prefix(0) })).toMatchObject({ code: 0 })
      const read = (name: string) => readFileSync(join(directory, name), 'utf8').trim()
      const options = { token: read('api-token'), certificate: read('tls-cert.pem'), set: [...PORTS, EXPOSED[0]!] }
      await start(...names.map(() => fleet.add(['-c', join(directory, 'flockmq.yml')], options)))
      await healthy(fleet)
      await fleet.replicated(3)
    }))

  test('a founder and its workers leave a NAT address that all hosts share, and remember that', () =>
    onHosts(2, async (fleet, network) => {
      network.shareFirstAddress('10.0.2.15')
      const founder = fleet.add([], { set: SETTINGS, workers: 2 })
      await start(founder)
      await founder.ready()
      expect(founder.address).toBe('10.0.2.15:7946')
      const joiner = fleet.add(['--seed', founder.host], { set: SETTINGS })
      await start(joiner)
      await healthy(fleet)
      await joiner.logged(new RegExp(`Node n1/1 at ${founder.host}:`))
      expect(joiner.output).not.toContain('cluster.secret')

      await fleet.kill()
      joiner.args = []
      await start(founder, joiner)
      for (const node of fleet.nodes) expect(node.address).toBe(`${node.host}:7946`)
      await healthy(fleet)
    }))

  test('start --daemon names the default cluster.host on either side, and another secret', () =>
    onHosts(2, async (fleet, network) => {
      const seed = fleet.add([], { set: [...SETTINGS, 'cluster.host=127.0.0.1'] })
      const joiner = fleet.add()
      const expectWarning = async (settings: string[], text: string) => {
        const flags = settings.flatMap((setting) => ['--set', setting])
        const started = await joiner.run('start', '--daemon', '--seed', seed.host, ...flags)
        try {
          const warning = new RegExp(`Seed (\\S+ at )?${network.address(0)}:7946 ${text}`)
          expect(started).toMatchObject({ code: 0, stdout: expect.stringMatching(/^\d+\n$/) })
          expect(started.stderr).toMatch(warning)
          expect((await joiner.run('status')).stdout).toMatch(warning)
        } finally {
          await joiner.run('stop')
        }
      }
      await start(seed)
      await expectWarning([], 'is on another host.*127.0.0.1:7946: set cluster.host')
      await expectWarning(EXPOSED, 'refuses connections.*its cluster.host')
      await seed.kill()
      seed.options.set = SETTINGS
      await start(seed)
      await expectWarning([EXPOSED[0]!, 'cluster.secret=other'], 'has another cluster.secret')
    }))

  test('each closed port is named until it is opened', () =>
    onHosts(2, async (fleet, network) => {
      const seed = fleet.add([], { set: SETTINGS })
      const joiner = fleet.add(['--seed', seed.host], { set: SETTINGS })
      const openFirst = (index: number) => network.iptables(index, '-D INPUT 1')
      network.block(1, 'udp', 7946)
      await start(seed, joiner)
      await reports(joiner, `${seed.host}:7946 replies over TCP but not over UDP.*cluster.port`)

      for (const index of [0, 1]) network.block(index, 'tcp', 7946)
      network.block(1, 'tcp', 7947)
      openFirst(1)
      await reports(joiner, `${seed.host}:7946 replies over UDP but not over TCP.*cluster.port`)

      for (const index of [0, 1]) openFirst(index)
      for (const node of fleet.nodes) await reports(node, `${joiner.host}:7947.*rpc.port`)

      openFirst(1)
      await healthy(fleet)
      expect(joiner.output).not.toContain('cluster.secret')
    }))

  test('containers with mapped ports name the settings that they need, and work with them', () =>
    onHosts(2, async (fleet, network) => {
      const same = Object.fromEntries([8000, 8001, 8002, 8003, 8091].map((port) => [port, port]))
      for (const index of [0, 1]) network.addContainer(index, { 17946: 7946, 17947: 7947, ...same })
      const seed = fleet.add([], { set: SETTINGS })
      const joiner = fleet.add(['--seed', `${seed.host}:17946`], { set: SETTINGS })
      await start(seed, joiner)
      for (const node of fleet.nodes) await reports(node, '172.17.0.2:7946.*cluster.advertise.*rpc.advertise')

      await fleet.kill()
      for (const { options, host } of fleet.nodes)
        options.set = [...SETTINGS, `cluster.advertise=${host}:17946`, `rpc.advertise=${host}:17947`]
      joiner.options.set = [...joiner.options.set!, 'node.workers=2', 'node.workerPortsFrom=8000']
      await start(seed, joiner)
      await healthy(fleet, 17946)
      const broker = ['--url', `mqtt://127.0.0.1:${joiner.mqttPort}`]
      const published = await runCli(['pub', ...broker, '-t', 'a', '-m', 'mapped', '-q', '1', '-r'], {
        prefix: network.prefix(1),
      })
      expect(published).toMatchObject({ code: 0 })
    }))
})
