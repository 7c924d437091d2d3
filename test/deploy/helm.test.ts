/** Renders the Helm chart with `helm`, and loads the result with the broker's configuration loader. */
import { execFile, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { dirname } from 'node:path'
import { promisify } from 'node:util'
import { afterAll, describe, expect, test } from 'vitest'
import { runCli } from '../cli/run-cli.ts'
import {
  configOf,
  type Document,
  kubernetesFile,
  manifestErrors,
  manifests,
  podEnvironment,
  removeWritten,
  writtenAs,
  yamlOf,
} from './examples.ts'

type Manifests = Map<string, Document>

const CHART = 'deploy/helm/flockmq'
const FILLED = {
  'metadata.name': 'flockmq-0',
  'status.podIP': '10.1.2.3',
  'cluster-secret': 'gossip',
  'api-token': 'token',
}
/** Values that enable every optional part of the chart. */
const EVERYTHING = {
  replicaCount: 5,
  image: { repository: 'registry.example/flockmq', tag: '1.2' },
  imagePullSecrets: [{ name: 'pull' }],
  auth: { existingSecret: 'mine' },
  tls: { secretName: 'server', requireClientCert: true },
  rpcTls: { secretName: 'nodes' },
  config: {
    cluster: { port: 7000 },
    node: { stopSecondsMax: 45 },
    mqtt: { listeners: { wss: { enabled: false }, internal: { host: '0.0.0.0', port: 1884 } } },
    tenants: { acme: { connectionsMax: 2_000_000 } },
  },
  service: { type: 'LoadBalancer', annotations: { note: 'a: "b"' }, externalTrafficPolicy: 'Local' },
  persistence: { size: '100Gi', storageClass: 'fast' },
  drainSeconds: 100,
  antiAffinity: 'preferred',
  nodeSelector: { disk: 'ssd' },
  tolerations: [{ key: 'dedicated', operator: 'Exists' }],
  podAnnotations: { team: 'iot' },
  extraEnv: [{ name: 'FLOCKMQ_NODE_ZONE', value: 'a' }],
  extraVolumes: [{ name: 'scratch', emptyDir: {} }],
  extraVolumeMounts: [{ name: 'scratch', mountPath: '/tmp' }],
}

const hasHelm = spawnSync('helm', ['version']).status === 0

afterAll(removeWritten)

/** Runs helm without the user's Kubernetes configuration. `server` is the URL of a mock API server. */
async function helm(args: readonly string[], values: object = {}, server?: string): Promise<string> {
  const kubeconfig = server && {
    clusters: [{ name: 'mock', cluster: { server } }],
    contexts: [{ name: 'mock', context: { cluster: 'mock' } }],
    'current-context': 'mock',
  }
  const file = writtenAs('kubeconfig', JSON.stringify({ apiVersion: 'v1', kind: 'Config', ...kubeconfig }))
  const env = { PATH: process.env.PATH, HOME: dirname(file), KUBECONFIG: file }
  const valuesFile = writtenAs('values.json', JSON.stringify(values))
  return (await promisify(execFile)('helm', [...args, '-f', valuesFile], { env })).stdout
}

const render = async (values: object = {}, release = 'flockmq') =>
  manifests(await helm(['template', release, CHART], values))
const configIn = (all: Manifests) => configOf(kubernetesFile(all), podEnvironment(FILLED, all))
const podOf = (all: Manifests) => all.get('StatefulSet/flockmq').spec.template
const secretOf = (all: Manifests): Record<string, string> =>
  Object.fromEntries(Object.entries<string>(all.get('Secret/flockmq').data).map(([key, value]) => [key, atob(value)]))

describe.skipIf(!hasHelm && !process.env.CI)('the Helm chart (skipped without helm)', () => {
  test('passes helm lint, and has the version of the package', async () => {
    for (const values of [{}, EVERYTHING]) {
      expect(await helm(['lint', '--strict', CHART], values)).toContain('0 chart(s) failed')
    }
    expect(yamlOf('helm/flockmq/Chart.yaml').appVersion).toBe(JSON.parse(readFileSync('package.json', 'utf8')).version)
  })

  test('by default renders the plain Kubernetes manifests and a Secret', async () => {
    const [rendered, plain] = [await render(), manifests()]
    expect([...rendered.keys()].sort()).toEqual([...plain.keys(), 'Secret/flockmq'].sort())
    expect(configIn(rendered)).toEqual(configIn(plain))
    plain.delete('ConfigMap/flockmq')
    for (const [name, document] of plain) expect(rendered.get(name)).toMatchObject(document)
  })

  test('generates secrets and a users file that `config check` accepts', async () => {
    const all = await render()
    const secret = secretOf(all)
    expect(secretOf(await render())['cluster-secret']).not.toBe(secret['cluster-secret'])
    const users = writtenAs('users.yml', secret['users.yml']!)
    const paths = ['--set', `plugins.authFile.path=${users}`, '--data', `${dirname(users)}/data`]
    const env = podEnvironment({ ...FILLED, ...secret }, all)
    expect(await runCli(['config', 'check', '-c', kubernetesFile(all), ...paths], { env })).toMatchObject({ code: 0 })
  })

  test('applies every option, and its ports, mounts and grace period follow the configuration', async () => {
    const all = await render(EVERYTHING)
    expect(manifestErrors([...all.values(), ...(await render()).values()])).toBe('')
    expect(all.has('Secret/flockmq')).toBe(false)
    const { cluster, mqtt, rpc, node, plugins, tenants } = configIn(all)
    expect(cluster).toMatchObject({ expect: 5, seeds: ['flockmq-nodes:7000'] })
    expect(node.zone).toBe('a')
    expect(tenants.acme).toMatchObject({ connectionsMax: 2_000_000 })
    expect(mqtt.listeners.tls!.tls.requireClientCert).toBe(true)

    const enabled = Object.values(mqtt.listeners).flatMap(({ enabled, port }) => (enabled ? [port] : []))
    expect(enabled.sort()).toEqual([1884, 8883])
    const pod = podOf(all).spec
    const [container] = pod.containers
    const ports = (list: Document[]) => list.map(({ port, containerPort }) => port ?? containerPort).sort()
    expect(ports(all.get('Service/flockmq').spec.ports)).toEqual(enabled)
    expect(ports(container.ports)).toEqual([1884, 7000, 7000, 7947, 8091, 8883])
    const allowed = all.get('NetworkPolicy/flockmq').spec.ingress.flatMap((rule: Document) => rule.ports)
    expect(ports(allowed)).toEqual(ports(container.ports))

    const secretAt = (path: string | null) => {
      const mount = container.volumeMounts.find(({ mountPath }: Document) => mountPath === dirname(path!))
      return pod.volumes.find(({ name }: Document) => name === mount.name).secret.secretName
    }
    const files = [mqtt.listeners.tls!.tls.key, mqtt.listeners.tls!.tls.ca, rpc.tls.ca, plugins.authFile.path]
    expect(files.map(secretAt)).toEqual(['server', 'server', 'nodes', 'mine'])
    expect(pod.terminationGracePeriodSeconds).toBeGreaterThan(5 + 100 + 45)
    expect(container.lifecycle.preStop.exec.command[2]).toContain('timeout 100 ')
    expect(container.image).toBe('registry.example/flockmq:1.2')
    expect(pod).toMatchObject({ nodeSelector: { disk: 'ssd' }, imagePullSecrets: [{ name: 'pull' }] })
    expect(all.get('Service/flockmq').metadata.annotations).toEqual(EVERYTHING.service.annotations)
  })

  test('another authentication provider needs no users file', async () => {
    const all = await render({ config: { plugins: { auth: 'none', authNone: { beyondLoopback: true } } } })
    expect(configIn(all).plugins.auth).toBe('none')
    expect(podOf(all).spec.volumes.map(({ name }: Document) => name)).toEqual(['config'])
  })

  test('a new configuration restarts the pods, but new users and more replicas do not', async () => {
    const pod = podOf(await render())
    expect(podOf(await render({ replicaCount: 6, auth: { users: 'anonymous: allow' } }))).toEqual(pod)
    expect(podOf(await render({ config: { log: { level: 'debug' } } }))).not.toEqual(pod)
  })

  test('two releases share no name and select only their own pods', async () => {
    const all = await render({}, 'edge')
    for (const name of all.keys()) expect(name).toContain('/edge-flockmq')
    expect(all.get('ConfigMap/edge-flockmq').data['flockmq.yml']).toContain('edge-flockmq-nodes:7946')
    expect(all.get('Service/edge-flockmq-nodes').spec.selector['app.kubernetes.io/instance']).toBe('edge')
  })

  test('an upgrade keeps the stored secrets, and the stored users unless it has new ones', async () => {
    const stored = (await render({ auth: { users: 'anonymous: allow' } })).get('Secret/flockmq')
    const server = await mockApiServer([...manifests().values()], stored)
    const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
    const args = ['template', 'flockmq', CHART, '--is-upgrade', '--dry-run=server', '--disable-openapi-validation']
    const upgraded = async (values: object) => manifests(await helm(args, values, url)).get('Secret/flockmq').data
    try {
      expect(await upgraded({})).toEqual(stored.data)
      expect(await upgraded({ auth: { users: 'users: []' } })).toEqual({
        ...stored.data,
        'users.yml': btoa('users: []'),
      })
    } finally {
      server.close()
    }
  })

  test.each([
    [{ replicaCount: 0 }, 'replicaCount'],
    [{ replicas: 5 }, 'replicas'],
    [{ tls: { requireClientCert: true } }, 'tls.requireClientCert needs tls.secretName'],
    [{ auth: { users: 'users: []', existingSecret: 'mine' } }, 'only one of auth.users and auth.existingSecret'],
    [{ config: { mqtt: { listeners: { extra: { port: 1884 } } } } }, 'listeners.extra needs a port and a host'],
    [{ config: { node: { stopSecondsMax: '1m' } } }, 'must be a number of seconds'],
  ])('rejects %j', async (values, message) => {
    await expect(render(values)).rejects.toMatchObject({ stderr: expect.stringContaining(message) })
  })
})

/** Starts a Kubernetes API server that knows the kinds of `documents`, and stores only `secret`. */
async function mockApiServer(documents: readonly Document[], secret: Document) {
  const pages = new Map<string, Document>([
    ['/version', { major: '1', minor: '30', gitVersion: 'v1.30.0' }],
    ['/api', { kind: 'APIVersions', versions: ['v1'] }],
    ['/apis', { kind: 'APIGroupList', groups: [] }],
    [`/api/v1/namespaces/default/secrets/${secret.metadata.name}`, secret],
  ])
  const kinds = new Map([...documents, secret].map(({ kind, apiVersion }) => [kind, apiVersion]))
  for (const [kind, groupVersion] of kinds) {
    const [name, version] = groupVersion.split('/')
    const path = version === undefined ? '/api/v1' : `/apis/${groupVersion}`
    if (version !== undefined) pages.get('/apis').groups.push({ name, versions: [{ groupVersion, version }] })
    const resources = [
      ...(pages.get(path)?.resources ?? []),
      { kind, name: `${kind.toLowerCase()}s`, namespaced: true },
    ]
    pages.set(path, { kind: 'APIResourceList', groupVersion, resources })
  }
  const server = createServer((request, response) => {
    const page = pages.get(request.url!.split('?')[0]!)
    response.writeHead(page ? 200 : 404, { 'content-type': 'application/json' })
    response.end(
      JSON.stringify(page ?? { apiVersion: 'v1', kind: 'Status', status: 'Failure', reason: 'NotFound', code: 404 }),
    )
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return server
}
