import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { connectAsync } from 'mqtt'
import { expect, onTestFinished, test } from 'vitest'
import type { NodeId } from '../../../src/domain/ids.ts'
import type { NodeStatus } from '../../../src/features/cluster/node-service/status.ts'
import { probeRpc } from '../../../src/rpc/grpc/probe.ts'
import { runCli } from '../../modules/cli/run-cli.ts'
import { Authority } from '../../modules/mqtt/listener/harness.ts'
import { Fleet } from '../../support/fleet.ts'
import { Network } from '../../support/network.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until, WAIT_MS_MAX } from '../../support/wait.ts'

const OFF = 'rpc.encryption=off'
const TOKEN = 'hush'
const SECRET = 'a-secret-of-the-cluster'
const reason =
  Network.unavailableReason() ?? (spawnSync('tcpdump', ['--version']).status === 0 ? null : 'needs tcpdump')

let round = 0

/** Publishes on each node, and waits until a subscriber on each has all the messages. Returns their common prefix. */
async function exchange(nodes: readonly NodeProcess[]): Promise<string> {
  const prefix = `payload-${++round}-`
  const clients = await Promise.all(nodes.map(({ mqttUrl }) => connectAsync(mqttUrl, { reconnectPeriod: 0 })))
  const received = new Set<string>()
  for (const [i, client] of clients.entries()) {
    client.on('message', (_topic, payload) => received.add(`${i} ${payload}`))
    await client.subscribeAsync(`round/${round}`, { qos: 1 })
  }
  for (const [i, client] of clients.entries()) await client.publishAsync(`round/${round}`, prefix + i, { qos: 1 })
  await until(() => expect(received.size).toBe(nodes.length ** 2))
  await Promise.all(clients.map((client) => client.endAsync()))
  return prefix
}

/** Whether a capture of all packets between the first host and another shows the payloads of an exchange. */
async function isVisible(fleet: Fleet, network: Network, other: number): Promise<boolean> {
  const [command, ...enter] = network.prefix(0)
  const filter = `host ${network.address(other)} or tcp dst port ${new URL(fleet.nodes[0]!.api).port}`
  const tcpdump = spawn(command!, [...enter, 'tcpdump', '-npU', '-i', 'eth0', '-w', '-', filter])
  let output = ''
  for (const stream of [tcpdump.stdout, tcpdump.stderr]) {
    stream.setEncoding('latin1').on('data', (text: string) => {
      output += text
    })
  }
  const closed = once(tcpdump, 'close')
  try {
    await until(() => expect(output).toContain('listening on'))
    const prefix = await exchange(fleet.nodes)
    await fleet.nodes[0]!.fetch('GET', '/end-of-capture')
    await until('the capture is complete', () => output.includes('/end-of-capture'))
    return output.includes(prefix)
  } finally {
    tcpdump.kill()
    await closed
  }
}

test.skipIf(reason !== null)(
  `hosts change from plain links to TLS and to rpc.tls one at a time${reason === null ? '' : ` (skipped: ${reason})`}`,
  async () => {
    const network = Network.open(3)
    const authority = new Authority()
    const set = [`api.token=${TOKEN}`, `cluster.secret=${SECRET}`, 'plugins.authNone.beyondLoopback=true']
    const fleet = new Fleet({ network, token: TOKEN, set, engine: 'lmdb' })
    onTestFinished(async () => {
      await fleet.end()
      network.end()
      authority.remove()
    })
    const nodes = await fleet.addPeers(3, (i) => (i === 0 ? { workers: 2 } : {}))
    const [a, b, c] = nodes as [NodeProcess, NodeProcess, NodeProcess]
    const statusOf = async (node: NodeProcess) => (await node.get('/api/v1/status')) as NodeStatus
    const linksOfA = async () =>
      (await statusOf(a)).encryption!.links.map(({ name, protection }) => `${name} ${protection}`).sort()
    /** The two other nodes must serve alone in the meantime, which needs the link between them. */
    const restart = async (node: NodeProcess, settings: string[] = []) => {
      await node.stop()
      await exchange(nodes.filter((other) => other !== node))
      node.args = settings.flatMap((setting) => ['--set', setting])
      await node.start()
      await fleet.waitUntilFormed()
      await fleet.ready()
      await exchange(nodes)
    }
    for (const node of nodes) node.args = ['--set', OFF]
    await fleet.startAll()
    await fleet.replicated(3)
    await fleet.ready()

    for (const node of [a, b]) await restart(node)
    expect(await linksOfA()).toEqual(['n2 secret', 'n3 plain'])
    expect([await isVisible(fleet, network, 1), await isVisible(fleet, network, 2)]).toEqual([false, true])
    expect(a.output + b.output).not.toContain('TLS handshake failed')
    const { stdout } = await runCli(['status', '--api', a.api], { env: { FLOCKMQ_API_TOKEN: TOKEN } })
    expect(stdout).toContain('The links to n3 are not encrypted')
    for (const [from, to] of [
      [a, b],
      [a, c],
      [c, a],
    ] as const) {
      const { hostId, name } = await statusOf(to)
      expect(await from.get(`/api/v1/members/${hostId}`)).toMatchObject({ status: { name } })
    }
    const member = { id: (await statusOf(c)).hostId as NodeId, announced: ['plain'] }
    const credentials = { cluster: 'flockmq', secrets: [SECRET], tls: null, timeoutMs: WAIT_MS_MAX }
    expect(await probeRpc({ address: c.rpcAddress, member, ...credentials })).toMatchObject({ outcome: 'ok' })
    expect(await probeRpc({ address: c.rpcAddress, ...credentials })).toMatchObject({ outcome: 'unverified' })

    await restart(b, [OFF])
    expect(await linksOfA()).toEqual(['n2 plain', 'n3 plain'])

    const { cert, key } = authority.issue('node', '/CN=node')
    const files = [`rpc.tls.cert=${cert}`, `rpc.tls.key=${key}`, `rpc.tls.ca=${authority.ca.cert}`]
    for (const node of [c, a, b]) await restart(node, [...files, 'rpc.encryption=mixed'])
    for (const node of nodes) await restart(node, files)
    expect(await linksOfA()).toEqual(['n2 certificate', 'n3 certificate'])
    expect(await isVisible(fleet, network, 2)).toBe(false)
    expect(await probeRpc({ address: c.rpcAddress, ...credentials })).toMatchObject({ outcome: 'handshake-failed' })
  },
)
