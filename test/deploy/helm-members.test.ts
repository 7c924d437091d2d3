/** Pods of the Helm chart lose their volumes, stay down, and hand their addresses to another release. */
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, test } from 'vitest'
import { type CliProcess, endAll } from '../modules/cli/run-cli.ts'
import { flockmqOnPath } from '../modules/cli/shell.ts'
import { freePorts } from '../support/free-ports.ts'
import { until } from '../support/wait.ts'
import { type Document, removeWritten } from './examples.ts'
import { hasHelm, render } from './helm.ts'
import { type Pod, Pods } from './pods.ts'

const directory = mkdtempSync(join(tmpdir(), 'flockmq-members-'))
const running = new Map<Pod, CliProcess>()
let path: string
let ports: Record<'tcp' | 'ws' | 'api' | 'gossip' | 'rpc', number>

/** One release of the chart. All releases of a test share their ports and their Secret. */
class Release {
  static #count = 0
  readonly #root = join(directory, `release-${++Release.#count}`)
  readonly #documents: Map<string, Document>
  readonly pods: Pods

  private constructor(documents: Map<string, Document>) {
    mkdirSync(this.#root)
    this.#documents = documents
    this.pods = new Pods(documents, this.#root, path)
  }

  static async install(values: object, secretFrom?: Release): Promise<Release> {
    const config = {
      cluster: { port: ports.gossip },
      rpc: { port: ports.rpc },
      api: { port: ports.api },
      mqtt: { listeners: { tcp: { port: ports.tcp }, ws: { port: ports.ws } } },
    }
    const documents = await render({ ...values, config })
    if (secretFrom !== undefined) documents.set('Secret/flockmq', secretFrom.#documents.get('Secret/flockmq'))
    const release = new Release(documents)
    for (const pod of release.pods.all) start(pod)
    return release
  }

  async api({ ip }: Pod, route: string): Promise<Document> {
    const authorization = `Bearer ${atob(this.#documents.get('Secret/flockmq').data['api-token'])}`
    const response = await fetch(`http://${ip}:${ports.api}${route}`, { headers: { authorization } })
    return route === '/metrics' ? await response.text() : await response.json()
  }

  async clusterOf(pod: Pod): Promise<string | null> {
    return (await this.api(pod, '/api/v1/members')).cluster.id
  }

  /** Waits until the pods are ready, and every range has three working voters. */
  async healthy(pods = this.pods.all): Promise<void> {
    await until(async () => {
      for (const pod of pods) {
        expect(await this.api(pod, '/readyz')).toEqual({ ready: true, degraded: false, reasons: [] })
        expect((await this.api(pod, '/api/v1/status')).tolerance.nodeFailures).toBe(1)
      }
    })
  }

  dataPath(pod: Pod, file = ''): string {
    return join(this.#root, pod.name, 'node', file)
  }

  async loseVolume(pod: Pod): Promise<void> {
    await kill(pod)
    rmSync(this.dataPath(pod), { recursive: true })
  }
}

const start = (pod: Pod) => running.set(pod, pod.start())

async function kill(pod: Pod): Promise<void> {
  running.get(pod)!.kill('SIGKILL')
  await running.get(pod)!.finished
}

const canRun = process.platform === 'linux' && hasHelm

describe.skipIf(!canRun && !process.env.CI)('the members of a release (skipped without helm)', () => {
  beforeAll(async () => {
    path = await flockmqOnPath(directory)
  })

  beforeEach(async ({ onTestFailed }) => {
    running.clear()
    const [tcp, ws, api, gossip, rpc] = (await freePorts(5)) as [number, number, number, number, number]
    ports = { tcp, ws, api, gossip, rpc }
    onTestFailed(() => {
      for (const [{ name }, { stdout, stderr }] of running) process.stderr.write(`--- ${name}\n${stdout}${stderr}`)
    })
  })

  afterEach(() => endAll())

  afterAll(() => {
    removeWritten()
    rmSync(directory, { recursive: true, force: true, maxRetries: 5 })
  })

  test("a second release with a copied Secret stays apart on a former pod's address", async () => {
    const production = await Release.install({})
    await production.healthy()
    const [former, other] = production.pods.all as [Pod, Pod]
    await kill(former)
    production.pods.all.shift()
    production.pods.updateDns()

    const second = await Release.install({ replicaCount: 1 }, production)
    const [pod] = second.pods.all as [Pod]
    expect(pod.ip).toBe(former.ip)
    await until(() => {
      const { stdout, stderr } = running.get(pod)!
      expect(stdout + stderr).toContain('Ignoring a cluster named')
    })
    await until(async () => expect(await second.api(pod, '/readyz')).toMatchObject({ ready: true }))
    expect(await second.clusterOf(pod)).not.toBe(await production.clusterOf(other))
    expect((await second.api(pod, '/api/v1/members')).members).toHaveLength(1)
  })

  test('a dead pod stays a member after the others have restarted', async () => {
    const release = await Release.install({})
    await release.healthy()
    const [first, second, dead] = release.pods.all as [Pod, Pod, Pod]
    await Promise.all(release.pods.all.map(kill))
    // Only the cluster metadata is left to name the dead pod.
    rmSync(release.dataPath(first, 'members.json'))
    for (const pod of [first, second]) start(pod)
    await until(async () => {
      expect(await release.api(first, '/readyz')).toMatchObject({ ready: true })
      expect((await release.api(first, '/api/v1/status')).cluster).toMatchObject({ members: 3, alive: 2 })
    })
    await until(async () => {
      const { stdout } = await first.exec('exec flockmq members -c /etc/flockmq/flockmq.yml').finished
      expect(stdout).toContain('3 known, 2 alive')
      expect(stdout).toMatch(
        new RegExp(`^flockmq-2 +\\S+ +dead +\\S+ +${dead.ip}:${ports.gossip} .* mqtt,dist,inbox`, 'm'),
      )
      const metrics = await release.api(first, '/metrics')
      expect(metrics).toContain('flockmq_cluster_hosts{state="alive"} 2\n')
      expect(metrics).toContain('flockmq_cluster_hosts{state="dead"} 1\n')
      expect(metrics).toContain('flockmq_cluster_tolerated_node_failures 0\n')
      expect((await release.api(first, '/api/v1/overview')).sentence).toBe(
        '2 of 3 nodes are up: flockmq-2 is unreachable.',
      )
    })
  })

  test('a pod that returns with an empty volume replaces its namesake, so that the next crash is tolerated', async () => {
    const release = await Release.install({})
    await release.healthy()
    const [first, second, emptied] = release.pods.all as [Pod, Pod, Pod]
    const { hostId: old } = await release.api(emptied, '/api/v1/status')
    await release.loseVolume(emptied)
    start(emptied)
    const message = `Node flockmq-2 has come back with an empty data directory, and has not replaced its former identity ${old.slice(0, 8)} yet`
    await until(async () => {
      expect((await release.api(first, '/readyz')).reasons).toContainEqual({ part: 'members', message })
      expect(await release.api(first, '/metrics')).toContain('flockmq_node_degraded 1\n')
    })
    // The replacement outlasts a restart of the new node.
    await kill(emptied)
    start(emptied)
    await until(async () => {
      const { members } = await release.api(first, '/api/v1/members')
      expect(members.find(({ id }: Document) => id === old).state).toBe('left')
    })
    await release.healthy()
    await until(async () => {
      expect((await release.api(first, '/api/v1/status')).cluster).toMatchObject({ members: 3, alive: 3 })
    })
    expect(
      await first.exec('exec flockmq drain flockmq-2 --cancel -c /etc/flockmq/flockmq.yml').finished,
    ).toMatchObject({
      code: 0,
    })

    await kill(second)
    await until(async () => {
      const { cluster, tolerance, health } = await release.api(emptied, '/api/v1/status')
      expect([cluster.alive, tolerance.rangesWithoutQuorum, health.reasons]).toEqual([2, 0, []])
    })
  })

  test('storage pods that lost all volumes found a new cluster, and the client pod says how to join it', async () => {
    const release = await Release.install({ clientNodes: { replicaCount: 1 } })
    await release.healthy()
    const storage = release.pods.all.slice(0, 3)
    const client = release.pods.all[3]!
    const old = await release.clusterOf(client)
    await Promise.all(storage.map((pod) => release.loseVolume(pod)))
    for (const pod of storage) start(pod)
    await release.healthy(storage)
    expect(await release.clusterOf(storage[0]!)).not.toBe(old)
    // The client pod first has to declare all former storage nodes dead.
    await until(async () => {
      const { ready, reasons } = await release.api(client, '/readyz')
      expect(ready).toBe(false)
      expect(reasons[0].message).toMatch(/^All storage nodes have come back without their data.*empty data directory/)
    })

    await release.loseVolume(client)
    start(client)
    await release.healthy()
    expect(await release.clusterOf(client)).toBe(await release.clusterOf(storage[0]!))
  })
})
