/** Runs the chart's pods in zones, with a StatefulSet for each role, and with IPv6 addresses. */
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { connectAsync, type IClientOptions } from 'mqtt'
import { afterAll, describe, expect, onTestFailed, onTestFinished, test } from 'vitest'
import { type CliProcess, endAll } from '../modules/cli/run-cli.ts'
import { flockmqOnPath } from '../modules/cli/shell.ts'
import { freePorts } from '../support/free-ports.ts'
import { Network } from '../support/network.ts'
import { repeatCommand, repeatIfAllowed } from '../support/repeat.ts'
import { until } from '../support/wait.ts'
import { type Document, removeWritten } from './examples.ts'
import { hasHelm, render } from './helm.ts'
import { mockKubernetes } from './mock-kubernetes.ts'
import { type Placement, type Pod, Pods } from './pods.ts'
import { unlessClosed } from './unless-closed.ts'

const ZONE = 'topology.kubernetes.io/zone'
const PERSISTENT = { clientId: 'device', clean: false, properties: { sessionExpiryInterval: 600 } }

afterAll(removeWritten)

/** Installs a release for the current test, and starts its pods. */
async function install(values: Document, place?: (name: string, index: number) => Placement) {
  const directory = mkdtempSync(join(tmpdir(), 'flockmq-layouts-'))
  const [tcp, ws, http, gossip, rpc] = await freePorts(5)
  const documents = await render({
    ...values,
    auth: { users: 'users: []\nanonymous: allow' },
    config: {
      ...values.config,
      cluster: { port: gossip },
      rpc: { port: rpc },
      api: { port: http },
      mqtt: { listeners: { tcp: { port: tcp }, ws: { port: ws } } },
    },
  })
  const pods = new Pods(documents, directory, await flockmqOnPath(directory), place)
  const running = new Map<Pod, CliProcess>(pods.all.map((pod) => [pod, pod.start()]))
  onTestFailed(() => {
    for (const [{ name }, { stdout, stderr }] of running) process.stderr.write(`--- ${name}\n${stdout}${stderr}`)
  })
  onTestFinished(async () => {
    await endAll()
    rmSync(directory, { recursive: true, force: true, maxRetries: 5 })
  })
  const headers = { authorization: `Bearer ${atob(documents.get('Secret/flockmq').data['api-token'])}` }
  const api = async ({ ip }: Pod, path: string): Promise<Document> =>
    await (await fetch(`http://${ip}:${http}${path}`, { headers })).json()
  const connect = async ({ ip }: Pod, options: IClientOptions = {}) => {
    const client = await connectAsync(
      `mqtt://${ip}:${tcp}`,
      { protocolVersion: 5, reconnectPeriod: 0, ...options },
      false,
    )
    onTestFinished(() => void client.end(true))
    return client.on('error', () => {})
  }
  return {
    pods,
    running,
    api,
    ports: { tcp, http },
    command: (pod: Pod, words: string) => pod.exec(`exec flockmq ${words} -c /etc/flockmq/flockmq.yml`).finished,
    allReady: () =>
      until(async () => {
        for (const pod of pods.all) expect(await api(pod, '/readyz')).toMatchObject({ ready: true })
      }),
    /** The names of each range's voters. It fails while a replica is being changed. */
    async voters(): Promise<Record<string, string[]>> {
      const { ranges } = await api(pods.all[0]!, '/api/v1/ranges')
      const entries = ranges.map(({ id, replicas }: Document) => {
        for (const { note } of replicas) expect(note).toBe('ok')
        const voters = replicas.filter(({ kind }: Document) => kind === 'voter')
        return [id, voters.map(({ node }: Document) => node).sort()]
      })
      return Object.fromEntries(entries)
    },
    /** Checks that a session subscribes, and later gets a retained message from its queue. */
    async servesClients(pod: Pod): Promise<void> {
      await repeatIfAllowed(async () => {
        const device = await connect(pod, PERSISTENT)
        await device.subscribeAsync('orders/#', { qos: 1 })
        await device.endAsync()
      }, ['DISCONNECTED'])
      await repeatIfAllowed(async () => {
        const client = await connect(pod)
        await unlessClosed(client, client.publishAsync('orders/1', 'go', { qos: 1, retain: true }))
      }, ['DISCONNECTED'])
      const queued = new Set<string>()
      await repeatIfAllowed(async () => {
        await connect(pod, {
          ...PERSISTENT,
          customHandleAcks: (_topic, payload, _packet, done) => {
            queued.add(String(payload))
            done(0)
          },
        })
      }, ['DISCONNECTED'])
      await until(() => expect([...queued]).toEqual(['go']))
    },
  }
}

const canRun = process.platform === 'linux' && hasHelm

describe.skipIf(!canRun && !process.env.CI)('layouts of the chart (skipped without helm)', () => {
  test('six pods in three zones learn their zones with the default values, and survive the loss of one', async () => {
    const zoneOf = (name: string) => 'aabbcc'[Number(name.at(-1))]!
    const apiServer = await mockKubernetes((machine, response) => {
      response.end(JSON.stringify({ metadata: { labels: { [ZONE]: zoneOf(machine) } } }))
    })
    // Kubernetes has copied the label to the first pod only.
    const release = await install({ replicaCount: 6 }, (_, i) => ({
      apiServer,
      labels: i === 0 ? { [ZONE]: 'a' } : {},
    }))
    const { all } = release.pods
    await release.allReady()
    expect([...new Set(apiServer.requested)].sort()).toEqual([1, 2, 3, 4, 5].map((i) => `machine-${i}`))
    await until(async () => {
      const { members } = await release.api(all[0]!, '/api/v1/members')
      expect(members.map(({ name, zone }: Document) => [name, zone]).sort()).toEqual(
        all.map(({ name }) => [name, zoneOf(name)]),
      )
    })
    await until(async () => {
      const zones = Object.values(await release.voters()).map((names) => names.map(zoneOf).join(''))
      expect(zones).toEqual(['abc', 'abc', 'abc', 'abc'])
      expect(new Set(Object.values(await release.voters()).map(String)).size).toBe(1)
    })
    for (const pod of all.slice(0, 2)) release.running.get(pod)!.kill('SIGKILL')
    await release.servesClients(all[2]!)
  })

  test('each role has its own StatefulSet, and its ranges have their voters there', async () => {
    const apiServer = await mockKubernetes((_, response) => response.writeHead(403).end())
    const one = { replicaCount: 1 }
    const values = {
      replicaCount: 0,
      clientNodes: one,
      distNodes: one,
      inboxNodes: { replicaCount: 3 },
      retainNodes: one,
    }
    const release = await install(values, () => ({ apiServer }))
    const { pods, running } = release
    await release.allReady()
    for (const { stdout } of running.values()) expect(stdout).toMatch(/Cannot read the zone from Kubernetes/)
    await until(async () => {
      expect(await release.voters()).toMatchObject({
        'cluster-1': Array(3).fill(expect.not.stringContaining('clients')),
        'dist-1': ['flockmq-dist-0'],
        'inbox-1': ['flockmq-inbox-0', 'flockmq-inbox-1', 'flockmq-inbox-2'],
        'retain-1': ['flockmq-retain-0'],
      })
    })

    const stopped = pods.behind('flockmq-inbox')[2]!
    stopped.isEndpoint = false
    pods.updateDns()
    expect((await stopped.preStop().finished).stdout).toContain('flockmq-inbox-2 can be stopped')
    running.get(stopped)!.kill('SIGTERM')
    await running.get(stopped)!.finished
    expect(pods.behind('flockmq').map(({ name }) => name)).toEqual(['flockmq-clients-0'])
    await release.servesClients(pods.behind('flockmq')[0]!)
  })

  const dualStack = { service: { ipFamilyPolicy: 'PreferDualStack' } }
  test.skipIf(Network.unavailableReason() !== null).each([
    ['IPv6 only', [6], { config: { node: { workers: 2 } } }],
    ['dual stack, IPv6 first', [6, 4], {}],
    ['dual stack, IPv4 first', [4, 6], dualStack],
  ])('pods with %s form a cluster, and serve each address (needs root)', async (_, families, values) => {
    const network = Network.open(2)
    onTestFinished(() => network.end())
    const release = await install({ ...values, replicaCount: 2 }, (_name, i) => {
      const prefix = network.prefix(i)
      const ip = (...words: string[]) => execFileSync(prefix[0]!, [...prefix.slice(1), 'ip', ...words])
      const ipv6 = `fd00:43::${i + 1}`
      ip('addr', 'add', `${ipv6}/64`, 'dev', 'eth0', 'nodad')
      if (!families.includes(4)) ip('-4', 'addr', 'flush', 'dev', 'eth0')
      return { network: { prefix, ips: families.map((family) => (family === 6 ? ipv6 : network.address(i))) } }
    })
    const [first, second] = release.pods.all as [Pod, Pod]
    const succeeds = async (line: string) => (await repeatCommand(line, () => first.exec(line).finished)).stdout
    // The kubelet probes the pod's first address, and the preStop hook finds the node through its data directory.
    const host = second.ip.includes(':') ? `[${second.ip}]` : second.ip
    await succeeds(`exec flockmq status --api 'http://${host}:${release.ports.http}'`)
    expect(await succeeds('exec flockmq members -c /etc/flockmq/flockmq.yml')).toContain(`${host}:`)
    for (const [i, ip] of second.ips.entries()) {
      await succeeds(`exec flockmq pub --host ${ip} --port ${release.ports.tcp} -t t/${i} -m ${ip} -q 1 -r`)
      const line = `exec flockmq sub --host ${first.ips[i]} --port ${release.ports.tcp} -t t/${i} -C 1`
      expect(await succeeds(line)).toContain(ip)
    }
  })
})
