/** Runs six pods of the chart through the loss of a zone, and then scales between five and three as the manual says. */
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { connectAsync } from 'mqtt'
import { afterAll, beforeEach, describe, expect, test } from 'vitest'
import { type CliProcess, endAll } from '../modules/cli/run-cli.ts'
import { flockmqOnPath } from '../modules/cli/shell.ts'
import { freePorts } from '../support/free-ports.ts'
import { repeatCommand, repeatIfAllowed } from '../support/repeat.ts'
import { until } from '../support/wait.ts'
import { type Document, removeWritten } from './examples.ts'
import { hasHelm, render } from './helm.ts'
import { type Pod, Pods } from './pods.ts'
import { unlessClosed } from './unless-closed.ts'

const READ_TOKEN = 'read-9b1deb4d3b7d4bad'
const MANUAL = /^### Scale down\n[\s\S]*?```sh\n([\s\S]*?)```/m.exec(
  readFileSync('docs/operations/kubernetes.md', 'utf8'),
)![1]!
/** How a decommission is refused while another node does not respond. */
const NODE_UNREACHABLE = /no reachable replica|live node|requires --yes/
const directory = mkdtempSync(join(tmpdir(), 'flockmq-scaling-'))
const running = new Map<string, CliProcess>()
const published: string[] = []
let ports: Record<'tcp' | 'ws' | 'api' | 'gossip' | 'rpc', number>
let path: string
let secret: Document
let pods: Pods

afterAll(async () => {
  await endAll()
  removeWritten()
  rmSync(directory, { recursive: true, force: true, maxRetries: 5 })
})

beforeEach(({ onTestFailed }) => {
  onTestFailed(() => {
    for (const [name, { stdout, stderr }] of running) process.stderr.write(`--- ${name}\n${stdout}${stderr}`)
  })
})

/** Upgrades the release, which keeps its Secret. Returns the pods that Kubernetes now terminates. */
async function scaleTo(replicaCount: number): Promise<Pod[]> {
  const documents = await render({
    replicaCount,
    drainSeconds: 60,
    config: {
      plugins: { auth: 'none' },
      cluster: { port: ports.gossip },
      rpc: { port: ports.rpc },
      api: { port: ports.api, tokens: { viewer: { token: READ_TOKEN, role: 'read' } } },
      mqtt: { listeners: { tcp: { port: ports.tcp }, ws: { port: ports.ws } } },
    },
  })
  documents.set('Secret/flockmq', (secret ??= documents.get('Secret/flockmq')))
  const removed = pods?.all.slice(replicaCount) ?? []
  pods = new Pods(documents, directory, path)
  return removed
}

const indexOf = ({ name }: Pod) => Number(name.split('-')[1])
const command = (pod: Pod, words: string) => pod.exec(`exec flockmq ${words} -c /etc/flockmq/flockmq.yml`).finished
const deleteClaim = ({ name }: Pod) => rmSync(join(directory, name, 'node'), { recursive: true })

function start(pod: Pod): CliProcess {
  const started = pod.exec(`exec flockmq start -c /etc/flockmq/flockmq.yml --set node.zone=zone-${indexOf(pod) % 3}`)
  running.set(pod.name, started)
  return started
}

async function stop({ name }: Pod, signal: NodeJS.Signals): Promise<void> {
  running.get(name)!.kill(signal)
  await running.get(name)!.finished
}

/** Does what the kubelet does with a deleted pod. */
async function terminate(pod: Pod, hook = pod.preStop()): Promise<Pod> {
  await hook.finished
  await stop(pod, 'SIGTERM')
  return pod
}

async function succeed(words: string, ...expected: RegExp[]): Promise<string> {
  const { stdout, stderr } = await repeatCommand(words, () => command(pods.all[0]!, words), expected)
  expect(stderr).toBe('')
  return stdout
}

async function get({ ip }: Pod, route: string): Promise<Response> {
  return await fetch(`http://${ip}:${ports.api}${route}`, { headers: { authorization: `Bearer ${READ_TOKEN}` } })
}
const api = async (route: string, pod = pods.all[0]!): Promise<Document> => (await get(pod, `/api/v1${route}`)).json()
const metrics = async () => (await get(pods.all[0]!, '/metrics')).text()

async function votersOf(range: string): Promise<string[]> {
  const { replicas } = (await api('/ranges')).ranges.find(({ id }: Document) => id === range)
  return replicas.flatMap(({ kind, node }: Document) => (kind === 'voter' ? [node] : []))
}

/** Waits until the cluster consists of exactly the release's pods, and tolerates the loss of a node or a zone. */
const settled = () =>
  until(async () => {
    for (const pod of pods.all) {
      expect(await api('/status', pod)).toMatchObject({
        health: { ready: true, degraded: false },
        cluster: { alive: pods.all.length },
        tolerance: { nodeFailures: 1, zones: { count: 3, failures: 1 } },
        balancing: { finished: true },
      })
    }
    expect((await api('/stores')).stores.map(({ node }: Document) => node)).toEqual(pods.all.map(({ name }) => name))
    for (const { replicas } of (await api('/ranges')).ranges) for (const { note } of replicas) expect(note).toBe('ok')
  })

/** Makes the pods vote in a range, each in place of the voter in its zone. */
async function place(range: string, indexes: number[]): Promise<void> {
  for (const index of indexes) {
    const [to, from] = [`flockmq-${index}`, `flockmq-${(index + 3) % 6}`]
    const words = `ranges move ${range} --from ${from} --to ${to}`
    const votes = async () => (await votersOf(range)).includes(to)
    // A move that has timed out may still take effect.
    const move = async () => ((await votes()) ? { code: 0, stdout: '', stderr: '' } : command(pods.all[0]!, words))
    expect((await repeatCommand(words, move, [/does not respond|in progress|Cannot transfer leadership/])).stderr).toBe(
      '',
    )
    await until(`${to} votes in ${range}`, votes)
  }
}

/** Writes to every range, and checks that the retained messages of all earlier calls are still there. */
async function expectService(): Promise<void> {
  const topic = `orders/${published.length}`
  await repeatIfAllowed(async () => {
    // Only MQTT 5 has reason codes that say whether a request may be repeated.
    const session = { clientId: 'device', clean: false, properties: { sessionExpiryInterval: 86_400 } }
    const url = `mqtt://${pods.all[0]!.ip}:${ports.tcp}`
    const client = await connectAsync(url, { ...session, protocolVersion: 5, reconnectPeriod: 0 }, false)
    client.on('error', () => {})
    try {
      await unlessClosed(client, client.subscribeAsync(topic, { qos: 1 }))
      await unlessClosed(client, client.publishAsync(topic, 'x', { qos: 1, retain: true }))
    } finally {
      client.end(true)
    }
  }, ['DISCONNECTED'])
  published.push(topic)
  const { messages }: Document = await (
    await repeatIfAllowed(() => get(pods.all[0]!, '/api/v1/tenants/default/retained'))
  ).json()
  expect(messages.map((message: Document) => message.topic).sort()).toEqual([...published].sort())
  await until(async () => expect((await api('/status')).tolerance.rangesWithoutQuorum).toBe(0))
}

async function expectRefusedStart(pod: Pod, cause: RegExp): Promise<void> {
  const { code, stdout, stderr } = await start(pod).finished
  expect(code).not.toBe(0)
  expect(stdout + stderr).toMatch(cause)
}

const canRun = process.platform === 'linux' && hasHelm

describe.skipIf(!canRun && !process.env.CI)('scaling the chart (skipped without helm)', () => {
  test('six pods in three zones survive the loss of one', async () => {
    const [tcp, ws, http, gossip, rpc] = (await freePorts(5)) as [number, number, number, number, number]
    ports = { tcp, ws, api: http, gossip, rpc }
    path = await flockmqOnPath(directory)
    await scaleTo(6)
    for (const pod of pods.all) start(pod)
    await succeed('balancers set coolDownMs 1000')
    await settled()
    await until(async () => {
      expect(await succeed('status')).toMatch(
        /^ +1 zone failure of 3 zones, limited by the replicas of settings, routes/m,
      )
      expect(await metrics()).toMatch(/^flockmq_cluster_tolerated_zone_failures 1$/m)
    })
    await expectService()

    await Promise.all([2, 5].map((index) => stop(pods.all[index]!, 'SIGKILL')))
    await until(async () => expect(await metrics()).toMatch(/^flockmq_cluster_tolerated_zone_failures 0$/m))
    await expectService()

    start(pods.all[2]!)
    await scaleTo(5)
    await succeed('decommission flockmq-5', NODE_UNREACHABLE)
    // The following tests place the data ranges by hand, and need a meta range that survives any two pods.
    await succeed('balancers off range-spread')
    await succeed('balancers set services.cluster.voters 5')
    await settled()
  })

  test('a check reserves nothing, and neither does a token that may only read', async () => {
    const pod = pods.all[3]!
    expect(JSON.parse((await command(pod, 'safe-to-stop --json')).stdout)).toMatchObject({ reserved: false })
    const url = `--api http://${pod.ip}:${ports.api}`
    const wait = () => pod.exec(`FLOCKMQ_API_TOKEN=${READ_TOKEN} exec flockmq safe-to-stop --wait ${url}`).finished
    // While another voter is briefly behind or silent, the command first prints that the stop is not safe.
    await until('the stop is safe at the first check', async () => {
      const { stdout, stderr } = await repeatCommand('safe-to-stop --wait', wait)
      expect(stderr).toBe(
        'The stop is not reserved, because the API token lacks the API role operate: stop one node at a time\n',
      )
      return stdout === 'flockmq-3 can be stopped\n'
    })
  })

  test('of two pods that share a quorum, one waits until the other is decommissioned', async () => {
    await place('inbox-1', [3, 4])
    await settled()
    const removed = await scaleTo(3)
    const hooks = removed.map((pod) => pod.preStop())
    const terminations = removed.map((pod, at) => terminate(pod, hooks[at]))
    const first = await Promise.race(terminations)
    const second = removed.find((pod) => pod !== first)!
    const waiting = hooks[removed.indexOf(second)]!
    await waiting.waitFor(/^Stopping flockmq-\d leaves .*inbox-1.* without a quorum/m)
    await expectService()
    expect(waiting.stdout).not.toContain('can be stopped')

    await succeed(`decommission ${first.name}`, NODE_UNREACHABLE)
    await Promise.all(terminations)
    expect(waiting.stdout).toContain(`${second.name} can be stopped`)
    await expectService()

    // A kept volume resumes, unless its node was decommissioned.
    await scaleTo(5)
    start(second)
    await expectRefusedStart(first, /decommissioned.*empty/)
    deleteClaim(first)
    start(first)
    await settled()
  })

  test("the manual's commands remove two pods, and new ones take their names", async () => {
    const lines = [...MANUAL.matchAll(/^kubectl exec flockmq-0 -- (.*)$/gm)].map((match) => match[1]!)
    expect(lines).toHaveLength(2)
    for (const line of lines) {
      expect((await repeatCommand(line, () => pods.all[0]!.exec(line).finished, [NODE_UNREACHABLE])).stderr).toBe('')
    }
    const removed = await scaleTo(3)
    for (const { name } of removed) await running.get(name)!.finished
    // The kubelet restarts a container that has exited.
    await Promise.all(removed.map((pod) => expectRefusedStart(pod, /has left cluster .* permanently.*empty/)))
    await settled()
    await expectService()

    await scaleTo(5)
    for (const pod of removed) {
      deleteClaim(pod)
      start(pod)
    }
    await settled()
  })

  test('two pods that share no quorum stop together, and return without their volumes', async () => {
    await place('dist-1', [3, 1])
    await place('inbox-1', [0, 4])
    await place('retain-1', [0, 1])
    await settled()
    const removed = await Promise.all((await scaleTo(3)).map((pod) => terminate(pod)))
    await expectService()

    await scaleTo(5)
    for (const pod of removed) {
      deleteClaim(pod)
      start(pod)
    }
    await settled()
    await expectService()
  })
})
