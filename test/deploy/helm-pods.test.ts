/** Runs three storage nodes and a client-facing node with two workers, as the Helm chart configures them. */
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { createConnection } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { connectAsync, type IClientOptions } from 'mqtt'
import { afterAll, beforeEach, describe, expect, onTestFinished, test } from 'vitest'
import { hashPassword } from '../../src/auth/password.ts'
import { type CliProcess, endAll } from '../modules/cli/run-cli.ts'
import { flockmqOnPath } from '../modules/cli/shell.ts'
import { freePorts } from '../support/free-ports.ts'
import { repeatIfAllowed } from '../support/repeat.ts'
import { until } from '../support/wait.ts'
import { type Document, removeWritten } from './examples.ts'
import { hasHelm, render } from './helm.ts'
import { type Pod, Pods } from './pods.ts'
import { unlessClosed } from './unless-closed.ts'

const PERSISTENT = { clientId: 'device', clean: false, properties: { sessionExpiryInterval: 600 } }
const directory = mkdtempSync(join(tmpdir(), 'flockmq-pods-'))
const running = new Map<Pod, CliProcess>()
let pods: Pods
let documents: Map<string, Document>
let ports: Record<'tcp' | 'ws' | 'api' | 'gossip' | 'rpc', number>

afterAll(async () => {
  await endAll()
  removeWritten()
  rmSync(directory, { recursive: true, force: true, maxRetries: 5 })
})

beforeEach(({ onTestFailed }) => {
  onTestFailed(() => {
    for (const [{ name }, { stdout, stderr }] of running) process.stderr.write(`--- ${name}\n${stdout}${stderr}`)
  })
})

const start = (pod: Pod) => running.set(pod, pod.start())
const command = (pod: Pod, words: string) => pod.exec(`exec flockmq ${words} -c /etc/flockmq/flockmq.yml`)

async function stop(pod: Pod, signal: NodeJS.Signals): Promise<void> {
  running.get(pod)!.kill(signal)
  await running.get(pod)!.finished
}

async function api({ ip }: Pod, path: string): Promise<Document> {
  const authorization = `Bearer ${atob(documents.get('Secret/flockmq').data['api-token'])}`
  return await (await fetch(`http://${ip}:${ports.api}${path}`, { headers: { authorization } })).json()
}

async function allReady(): Promise<void> {
  await until(async () => {
    for (const pod of pods.all) expect(await api(pod, '/readyz')).toEqual({ ready: true, degraded: false, reasons: [] })
    for (const { replicas } of (await api(pods.all[0]!, '/api/v1/ranges')).ranges) {
      const voters = replicas.filter(({ kind, note }: Document) => kind === 'voter' && note === 'ok')
      expect(voters.map(({ node }: Document) => node).sort()).toEqual(['flockmq-0', 'flockmq-1', 'flockmq-2'])
    }
  })
}

async function connect({ ip }: Pod, options: IClientOptions = {}) {
  const login = { username: 'alice', password: 'secret', protocolVersion: 5, reconnectPeriod: 0 } as const
  const client = await connectAsync(`mqtt://${ip}:${ports.tcp}`, { ...login, ...options }, false)
  onTestFinished(() => void client.end(true))
  return client.on('error', () => {})
}

/** Publishes a retained message, which the offline persistent session also queues. */
const store = (text: string) =>
  repeatIfAllowed(async () => {
    const client = await connect(pods.behind('flockmq')[0]!)
    await unlessClosed(client, client.publishAsync(`orders/${text}`, text, { qos: 1, retain: true }))
  }, ['DISCONNECTED'])

const canRun = process.platform === 'linux' && hasHelm

describe.skipIf(!canRun && !process.env.CI)('the pods of the chart (skipped without helm)', () => {
  test('form one cluster, in which only the storage nodes vote and only the other accepts clients', async () => {
    const [tcp, ws, http, gossip, rpc] = (await freePorts(5)) as [number, number, number, number, number]
    ports = { tcp, ws, api: http, gossip, rpc }
    documents = await render({
      clientNodes: { replicaCount: 1 },
      auth: { users: JSON.stringify({ users: [{ name: 'alice', password: await hashPassword('secret') }] }) },
      config: {
        node: { workers: 2 },
        cluster: { port: gossip },
        rpc: { port: rpc },
        api: { port: http },
        mqtt: { listeners: { tcp: { port: tcp }, ws: { port: ws } } },
      },
    })
    pods = new Pods(documents, directory, await flockmqOnPath(directory))
    for (const pod of pods.all) start(pod)
    await allReady()
    expect(pods.behind('flockmq').map(({ name }) => name)).toEqual(['flockmq-clients-0'])
    await expect(connect(pods.all[0]!)).rejects.toMatchObject({ code: 'ECONNREFUSED' })

    await repeatIfAllowed(async () => {
      const device = await connect(pods.behind('flockmq')[0]!, PERSISTENT)
      await unlessClosed(device, device.subscribeAsync('orders/#', { qos: 1 }))
      await device.endAsync()
    }, ['DISCONNECTED'])
    await store('first')
  })

  test('the workers listen on ports that the NetworkPolicy opens', async () => {
    const { port } = documents
      .get('NetworkPolicy/flockmq')
      .spec.ingress[0].ports.find(({ endPort }: Document) => endPort)
    const { ip } = pods.behind('flockmq')[0]!
    const listens = (offset: number) => {
      const socket = createConnection({ host: ip, port: port + offset })
      return once(socket, 'connect')
        .then(
          () => true,
          () => false,
        )
        .finally(() => socket.destroy())
    }
    expect(await Promise.all([0, 1, 2, 3, 4].map(listens))).toEqual([true, true, true, true, false])
  })

  test('while pod 0 is down, the hook keeps pod 2 running, and ends when pod 0 is back', async () => {
    const [lowest, , highest] = pods.all as [Pod, Pod, Pod]
    await stop(lowest, 'SIGKILL')
    lowest.isEndpoint = highest.isEndpoint = false
    pods.updateDns()
    const hook = highest.preStop()
    await hook.waitFor(/^Stopping flockmq-2 leaves .* without a quorum/m)
    await store('second')
    expect(await command(highest, 'safe-to-stop').finished).toMatchObject({ code: 4 })
    expect(await command(pods.behind('flockmq')[0]!, 'safe-to-stop').finished).toMatchObject({ code: 0 })
    expect(hook.stdout).not.toContain('can be stopped')

    start(lowest)
    expect((await hook.finished).stdout).toMatch(/^flockmq-2 can be stopped\n(.*\n)*flockmq-2 is drain(ing|ed)/m)
    await stop(highest, 'SIGTERM')
    await store('third')
  })

  test('a restart of all pods ends although one is down, and keeps the data', async () => {
    for (const pod of pods.all) pod.isEndpoint = false
    pods.updateDns()
    const up = pods.all.filter(({ name }) => name !== 'flockmq-2')
    await Promise.all(up.map((pod) => pod.preStop().finished.then(() => stop(pod, 'SIGTERM'))))

    for (const pod of pods.all) {
      pod.isEndpoint = true
      start(pod)
    }
    await allReady()
    const { messages } = await api(pods.behind('flockmq-api')[0]!, '/api/v1/tenants/default/retained')
    expect(messages).toHaveLength(3)
    const queued = new Set<string>()
    const customHandleAcks: IClientOptions['customHandleAcks'] = (_topic, payload, _packet, done) => {
      queued.add(String(payload))
      done(0)
    }
    const resume = () => connect(pods.behind('flockmq')[0]!, { ...PERSISTENT, customHandleAcks })
    const device = await repeatIfAllowed(resume, ['DISCONNECTED'])
    await until(() => expect([...queued]).toEqual(['first', 'second', 'third']))
    await device.endAsync()
  })

  test("the manual's way out stops a node whose hook waits", { tags: 'long' }, async () => {
    const [lowest, , highest] = pods.all as [Pod, Pod, Pod]
    await stop(lowest, 'SIGKILL')
    const hook = highest.preStop()
    await hook.waitFor(/^Stopping flockmq-2 leaves .* without a quorum/m)
    const [, wayOut] = /^kubectl exec flockmq-2 -- (flockmq stop .*)$/m.exec(
      readFileSync('docs/operations/kubernetes.md', 'utf8'),
    )!
    expect(await highest.exec(wayOut!).finished).toMatchObject({ code: 0 })
    await running.get(highest)!.finished
    // In a container, the hook ends with the node. Here it ends once its checks have failed.
    expect((await hook.finished).code).toBe(0)
  })
})
