/** Renders the Helm chart with `helm`, and loads the result with the broker's configuration loader. */
import { readFileSync } from 'node:fs'
import { dirname } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { afterAll, describe, expect, test } from 'vitest'
import { runCli } from '../modules/cli/run-cli.ts'
import {
  configOf,
  type Document,
  kubernetesFile,
  manifestErrors,
  manifests,
  podEnvironment,
  removeWritten,
  textOf,
  writtenAs,
  yamlOf,
} from './examples.ts'
import { CHART, hasHelm, helm, render } from './helm.ts'
import { upgradeOver } from './helm-upgrade.ts'

type Manifests = Map<string, Document>

const NAMESPACED = /^(ConfigMap|Job|NetworkPolicy|PodDisruptionBudget|Secret|Service|ServiceAccount|StatefulSet)\//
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

const SPLIT = {
  nodeSelector: { disk: 'ssd' },
  persistence: { storageClass: 'fast' },
  config: { node: { workers: 4, workerPortsFrom: 9000 } },
  clientNodes: {
    replicaCount: 2,
    nodeSelector: {},
    persistence: { size: '2Gi' },
    resources: { limits: { memory: '8Gi' } },
  },
}

const INDEPENDENT = {
  replicaCount: 0,
  clientNodes: { replicaCount: 2 },
  distNodes: { replicaCount: 3, persistence: { size: '1Gi' } },
  inboxNodes: { replicaCount: 5, nodeSelector: { disk: 'ssd' } },
  retainNodes: { replicaCount: 3 },
}

afterAll(removeWritten)

const configIn = (all: Manifests) => configOf(kubernetesFile(all), podEnvironment(FILLED, all))
const podOf = (all: Manifests) => all.get('StatefulSet/flockmq').spec.template
const secretOf = (all: Manifests, name = 'flockmq'): Record<string, string> =>
  Object.fromEntries(Object.entries<string>(all.get(`Secret/${name}`).data).map(([key, value]) => [key, atob(value)]))

describe.skipIf(!hasHelm && !process.env.CI)('the Helm chart (skipped without helm)', () => {
  test('passes helm lint, and has the version of the package', async () => {
    for (const values of [{}, EVERYTHING, SPLIT, INDEPENDENT]) {
      expect(await helm(['lint', '--strict', CHART], values)).toContain('0 chart(s) failed')
    }
    expect(yamlOf('helm/flockmq/Chart.yaml').appVersion).toBe(JSON.parse(readFileSync('package.json', 'utf8')).version)
  })

  test('by default renders the resources of the plain manifests, with a users file', async () => {
    const shared = [...manifests().keys()].filter((key) => key !== 'ConfigMap/flockmq-environment')
    const own = ['ConfigMap/flockmq', 'Secret/flockmq', 'Secret/flockmq-users']
    expect([...(await render()).keys()].sort()).toEqual([...shared, ...own].sort())
  })

  test.each([
    [{ config: { api: { tls: { cert: '/c', key: '/k' } } } }, 'HTTPS'],
    [{ extraEnv: [{ name: 'FLOCKMQ_API_TLS_CERT', value: '/c' }] }, 'HTTPS'],
    [{ config: { api: { tls: null } }, tls: { secretName: 'server' } }, undefined],
  ])('with %j, the scheme of all probes is %s', async (values, scheme) => {
    const all = await render({ ...values, clientNodes: { replicaCount: 1 } })
    const schemes = ['flockmq', 'flockmq-clients'].flatMap((name) => {
      const [container] = all.get(`StatefulSet/${name}`).spec.template.spec.containers
      return ['startupProbe', 'livenessProbe', 'readinessProbe'].map((probe) => container[probe].httpGet.scheme)
    })
    expect(schemes).toEqual(Array(6).fill(scheme))
  })

  test.each([
    [{ service: { type: 'LoadBalancer', externalTrafficPolicy: 'Cluster' } }, 'Cluster'],
    [{ service: { type: 'LoadBalancer' } }, undefined],
    [{ service: { type: 'NodePort' } }, undefined],
    [
      {
        service: { type: 'NodePort', externalTrafficPolicy: 'Cluster' },
        tls: { keepPlaintext: true },
        config: { mqtt: { listeners: { tcp: { proxyProtocol: 'required' }, ws: { trustedProxies: ['10.0.0.1'] } } } },
      },
      undefined,
    ],
  ])('with %j, the traffic policy that nodes warn of is %s', async (values, policy) => {
    const { env } = podOf(await render(values)).spec.containers[0]
    expect(env.find(({ name }: Document) => name === 'K8S_EXTERNAL_TRAFFIC_POLICY')?.value).toBe(policy)
  })

  test('generates secrets and a users file that `config check` accepts', async () => {
    const all = await render()
    const secret = secretOf(all)
    expect(secretOf(await render())['cluster-secret']).not.toBe(secret['cluster-secret'])
    const users = writtenAs('users.yml', secretOf(all, 'flockmq-users')['users.yml']!)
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
    expect(ports(allowed)).toEqual([...ports(container.ports), 7800, 7800].sort())

    const secretAt = (path: string | null) => {
      const mount = container.volumeMounts.find(({ mountPath }: Document) => mountPath === dirname(path!))
      return pod.volumes.find(({ name }: Document) => name === mount.name).secret.secretName
    }
    const files = [mqtt.listeners.tls!.tls.key, mqtt.listeners.tls!.tls.ca, rpc.tls.ca, plugins.authFile.path]
    expect(files.map(secretAt)).toEqual(['server', 'server', 'nodes', 'mine'])
    expect(pod.terminationGracePeriodSeconds).toBeGreaterThan(86_400 + 5 + 100 + 45)
    expect(container.lifecycle.preStop.exec.command[2]).toContain('timeout 105 ')
    expect(container.image).toBe('registry.example/flockmq:1.2')
    expect(pod).toMatchObject({ nodeSelector: { disk: 'ssd' }, imagePullSecrets: [{ name: 'pull' }] })
    expect(all.get('Service/flockmq').metadata.annotations).toEqual(EVERYTHING.service.annotations)
  })

  test('httpDevices adds the HTTP listeners, and their ports to the service', async () => {
    const all = await render({ httpDevices: { enabled: true }, tls: { secretName: 'server', keepPlaintext: true } })
    expect(configIn(all).mqtt.listeners).toMatchObject({ http: { type: 'http' }, https: { type: 'https' } })
    const names = all.get('Service/flockmq').spec.ports.map(({ name }: Document) => name)
    expect(names).toEqual(['http-8080', 'https-8443', 'mqtt', 'mqtts', 'ws', 'wss'])
  })

  test('another authentication provider needs no users file', async () => {
    const all = await render({ config: { plugins: { auth: 'none', authNone: { beyondLoopback: true } } } })
    expect(configIn(all).plugins.auth).toBe('none')
    expect(podOf(all).spec.volumes.map(({ name }: Document) => name)).toEqual([
      'flockmq-tmp',
      'config',
      'flockmq-kubernetes',
    ])
  })

  test.each([
    [SPLIT, 'flockmq-tmp'],
    [{ ...EVERYTHING, clientNodes: SPLIT.clientNodes }, 'scratch'],
  ])('every pod has exactly one writable volume at /tmp (%#)', async (values, name) => {
    const all = await render(values)
    for (const set of ['flockmq', 'flockmq-clients']) {
      const { containers, volumes } = all.get(`StatefulSet/${set}`).spec.template.spec
      const mounts = containers[0].volumeMounts.filter(({ mountPath }: Document) => mountPath === '/tmp')
      expect(mounts).toEqual([{ name, mountPath: '/tmp' }])
      expect(volumes).toContainEqual({ name, emptyDir: {} })
    }
  })

  test('a new configuration restarts the pods, but new users and more replicas do not', async () => {
    const pod = podOf(await render())
    expect(podOf(await render({ replicaCount: 6, auth: { users: 'anonymous: allow' } }))).toEqual(pod)
    expect(podOf(await render({ config: { log: { level: 'debug' } } }))).not.toEqual(pod)
  })

  test('two releases share no name and select only their own pods', async () => {
    const all = await render({}, 'edge')
    for (const name of all.keys()) expect(name).toMatch(/[/:]edge-flockmq/)
    expect(all.get('ConfigMap/edge-flockmq').data['flockmq.yml']).toContain('edge-flockmq-nodes:7946')
    expect(all.get('Service/edge-flockmq-nodes').spec.selector['app.kubernetes.io/instance']).toBe('edge')
  })

  test('the generated secrets are in no revision, so neither an upgrade nor a rollback changes them', async () => {
    const stored = (await render()).get('Secret/flockmq')
    expect(stored.metadata.annotations).toEqual({ 'helm.sh/hook': 'pre-install,pre-upgrade' })
    const upgraded = await upgradeOver(stored, {})
    expect(upgraded.has('Secret/flockmq')).toBe(false)
    for (const value of Object.values(stored.data)) expect(JSON.stringify([...upgraded])).not.toContain(value)
    await expect(upgradeOver({ ...stored, data: { 'api-token': 'YQ==' } }, {})).rejects.toMatchObject({
      stderr: expect.stringContaining('has no key cluster-secret'),
    })
  })

  test('an upgrade keeps the stored users, also those of an earlier chart, unless it has new ones', async () => {
    const all = await render({ auth: { users: 'anonymous: allow' } })
    const [secret, users] = [all.get('Secret/flockmq'), all.get('Secret/flockmq-users')]
    for (const stored of [users, { ...secret, data: { ...secret.data, ...users.data } }]) {
      const upgraded = async (values: object) => secretOf(await upgradeOver(stored, values), 'flockmq-users')
      expect(await upgraded({})).toEqual({ 'users.yml': 'anonymous: allow' })
      expect(await upgraded({ auth: { users: 'users: []' } })).toEqual({ 'users.yml': 'users: []' })
    }
  })

  test('the pods may only get nodes, and the values choose the label, the account, or no lookup', async () => {
    const rbacOf = (all: Manifests) => [...all.keys()].filter((name) => /^(ClusterRole|ServiceAccount)/.test(name))
    const all = await render({
      zone: { label: 'example.com/rack', spread: 'required', serviceAccount: 'mine', rbac: true },
    })
    expect(rbacOf(all)).toEqual(['ClusterRole/flockmq:default:flockmq', 'ClusterRoleBinding/flockmq:default:flockmq'])
    const [role, binding] = rbacOf(all).map((name) => all.get(name))
    expect(role.rules).toEqual([{ apiGroups: [''], resources: ['nodes'], verbs: ['get'] }])
    expect(binding.subjects).toEqual([{ kind: 'ServiceAccount', name: 'mine', namespace: 'default' }])
    expect(podOf(all).spec).toMatchObject({
      serviceAccountName: 'mine',
      topologySpreadConstraints: [{ topologyKey: 'example.com/rack', whenUnsatisfiable: 'DoNotSchedule' }],
    })
    expect(podEnvironment({ "metadata.labels['example.com/rack']": 'r1' }, all)).toMatchObject({
      K8S_ZONE_LABEL: 'example.com/rack',
      K8S_POD_ZONE: 'r1',
    })
    expect(rbacOf(await render({ zone: { rbac: false } }))).toEqual(['ServiceAccount/flockmq'])
    const off = await render({ zone: { enabled: false } })
    expect(rbacOf(off)).toEqual([])
    expect(JSON.stringify(podOf(off))).not.toMatch(/K8S_|serviceAccount/)
  })

  test("a namespace's administrator can install and upgrade, and an upgrade keeps a release's ClusterRole", async () => {
    const clusterScoped = (all: Manifests) => new Map([...all].filter(([name]) => !NAMESPACED.test(name)))
    const plain = manifests(textOf('kubernetes/zones.yml'))
    const granted = await render({ zone: { rbac: true } })
    expect(Object.fromEntries(clusterScoped(granted))).toMatchObject(Object.fromEntries(plain))
    expect(manifestErrors([...plain.values()])).toBe('')
    for (const all of [manifests(), await render(EVERYTHING), await render(INDEPENDENT)])
      expect(clusterScoped(all).size).toBe(0)

    const setOf = (all: Manifests) => all.get('StatefulSet/flockmq')
    const unmarked = (set: Document) => ({ ...set, metadata: { name: 'flockmq' } })
    const [byDefault, withoutZones] = [setOf(await render()), setOf(await render({ zone: { enabled: false } }))]
    for (const [installed, live, values, count] of [
      ['0.3.0', unmarked(withoutZones), {}, 0],
      ['0.4.0', unmarked(byDefault), {}, 2],
      ['0.4.0 without the role', unmarked(byDefault), { zone: { rbac: false } }, 0],
      ['this chart', byDefault, {}, 0],
      ['this chart with the role', setOf(granted), {}, 2],
    ] as const)
      expect(clusterScoped(await upgradeOver(live, values)).size, installed).toBe(count)
  })

  test('each storage role can have its own StatefulSet, and all of them share one budget', async () => {
    const all = await render(INDEPENDENT)
    expect(manifestErrors([...all.values()])).toBe('')
    const rolesOf = (rendered: Manifests, name: string) =>
      rendered
        .get(`StatefulSet/${name}`)
        .spec.template.spec.containers[0].env.find(({ name }: Document) => name === 'FLOCKMQ_NODE_ROLES').value
    const storage = ['flockmq-dist', 'flockmq-inbox', 'flockmq-retain']
    const { selector } = all.get('PodDisruptionBudget/flockmq').spec
    expect(selector.matchExpressions[0].values).toEqual(['flockmq', ...storage])
    expect(all.get('NetworkPolicy/flockmq').spec.podSelector.matchExpressions[0].values).toEqual([
      'flockmq',
      'flockmq-clients',
      ...storage,
    ])
    expect(configIn(all).cluster).toMatchObject({
      expect: 13,
      seeds: ['flockmq-clients', ...storage].map((name) => `${name}:7946`),
    })
    const summaries = storage.map((name) => {
      const { replicas, serviceName, template, volumeClaimTemplates } = all.get(`StatefulSet/${name}`).spec
      const { affinity, containers, nodeSelector } = template.spec
      const ready = /--while-resolves "(\S+)\.\$domain\."/.exec(containers[0].lifecycle.preStop.exec.command[2])![1]
      for (const service of [serviceName, ready])
        expect(all.get(`Service/${service}`).spec.selector).toEqual(template.metadata.labels)
      expect(affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].labelSelector).toEqual(selector)
      return [rolesOf(all, name), replicas, volumeClaimTemplates[0].spec.resources.requests.storage, nodeSelector]
    })
    expect(summaries).toEqual([
      ['dist,api', 3, '1Gi', undefined],
      ['inbox,api', 5, '40Gi', { disk: 'ssd' }],
      ['retain,api', 3, '20Gi', undefined],
    ])
    expect(rolesOf(await render({ inboxNodes: { replicaCount: 3 } }), 'flockmq')).toBe('mqtt,dist,retain,api')
  })

  test('client-facing nodes get their own StatefulSet, budget and values, and the services lead to them', async () => {
    const all = await render(SPLIT)
    expect(manifestErrors([...all.values()])).toBe('')
    const [storage, clients] = ['flockmq', 'flockmq-clients'].map((name) => all.get(`StatefulSet/${name}`).spec)
    const selected = (labels: Document) =>
      [storage, clients].filter(({ template }) => isDeepStrictEqual(template.metadata.labels, labels))
    for (const name of ['flockmq', 'flockmq-api', clients.serviceName]) {
      expect(selected(all.get(`Service/${name}`).spec.selector)).toEqual([clients])
    }
    for (const name of ['flockmq-ready', storage.serviceName]) {
      expect(selected(all.get(`Service/${name}`).spec.selector)).toEqual([storage])
    }
    expect(selected(all.get('PodDisruptionBudget/flockmq').spec.selector.matchLabels)).toEqual([storage])
    expect(selected(all.get('PodDisruptionBudget/flockmq-clients').spec.selector.matchLabels)).toEqual([clients])

    const { podSelector, ingress } = all.get('NetworkPolicy/flockmq').spec
    const names = [storage, clients].map(({ selector }) => selector.matchLabels['app.kubernetes.io/name'])
    expect(podSelector.matchExpressions).toEqual([{ key: 'app.kubernetes.io/name', operator: 'In', values: names }])
    expect(ingress[0].from).toEqual([{ podSelector }])
    expect(ingress[0].ports).toContainEqual({ port: 9000, endPort: 9063, protocol: 'UDP' })

    expect([storage, clients].map(({ template }) => template.spec.nodeSelector)).toEqual([{ disk: 'ssd' }, undefined])
    expect(clients.template.spec.containers[0].resources).toEqual(SPLIT.clientNodes.resources)
    expect(clients.volumeClaimTemplates[0].spec).toMatchObject({
      storageClassName: 'fast',
      resources: { requests: { storage: '2Gi' } },
    })
    const more = await render({ ...SPLIT, clientNodes: { ...SPLIT.clientNodes, replicaCount: 9 } })
    expect(more.get('StatefulSet/flockmq').spec).toEqual(storage)
    expect(more.get('StatefulSet/flockmq-clients').spec).toEqual({ ...clients, replicas: 9 })
  })

  test('an upgrade from the first chart changes no immutable field, and works with --reuse-values', async () => {
    const first = {
      serviceName: 'flockmq-nodes',
      podManagementPolicy: 'Parallel',
      selector: { matchLabels: { 'app.kubernetes.io/name': 'flockmq', 'app.kubernetes.io/instance': 'flockmq' } },
      volumeClaimTemplates: [
        {
          metadata: { name: 'data' },
          spec: { accessModes: ['ReadWriteOnce'], resources: { requests: { storage: '20Gi' } } },
        },
      ],
    }
    const current = (await render()).get('StatefulSet/flockmq')
    const live = { ...current, spec: { ...current.spec, ...first } }
    for (const all of [
      await upgradeOver(live, {}),
      await upgradeOver(live, { clientNodes: SPLIT.clientNodes }),
      await upgradeOver(live, INDEPENDENT),
      // Argo CD renders without the cluster, and needs an existing Secret.
      await render({ auth: { existingSecret: 'mine' } }),
    ]) {
      const { replicas, template, updateStrategy, minReadySeconds, ...immutable } = all.get('StatefulSet/flockmq').spec
      expect(immutable).toEqual(first)
    }
    // --reuse-values leaves out the defaults of newer values, as null does.
    expect(
      podOf(
        await render({
          clientNodes: null,
          quorumWaitSeconds: null,
          zone: null,
          distNodes: null,
          inboxNodes: null,
          retainNodes: null,
        }),
      ),
    ).toEqual(podOf(await render()))
  })

  test('a new volume has 40 GiB, which is enough for a stream that holds 10 GiB', async () => {
    const sizeIn = (all: Manifests, name = 'flockmq') =>
      all.get(`StatefulSet/${name}`).spec.volumeClaimTemplates[0].spec.resources.requests.storage
    const size = '40Gi'
    const split = await render({ clientNodes: { replicaCount: 1 } })
    expect([sizeIn(split), sizeIn(split, 'flockmq-clients')]).toEqual([size, '20Gi'])
    const secret = { apiVersion: 'v1', kind: 'Secret', metadata: { name: 'mine' } }
    expect(sizeIn(await upgradeOver(secret, { auth: { existingSecret: 'mine' } }))).toBe(size)
    expect(sizeIn(await render({ persistence: { size: '7Gi' } }))).toBe('7Gi')
  })

  test('pods without the quorum wait are not upgraded while another pod is down', async () => {
    const current = (await render()).get('StatefulSet/flockmq')
    const old = (await render({ quorumWaitSeconds: 0 })).get('StatefulSet/flockmq')
    const upgrade = (live: Document, readyReplicas?: number, values = {}) =>
      upgradeOver({ ...live, status: { readyReplicas } }, values)
    await expect(upgrade(old, 2)).rejects.toMatchObject({
      stderr: expect.stringContaining('Only 2 of 3 pods are ready'),
    })
    for (const all of [
      await upgrade(old, 3),
      await upgrade(old),
      await upgrade(old, 2, { quorumWaitSeconds: 0 }),
      await upgrade(current, 2),
    ]) {
      expect(all.has('StatefulSet/flockmq')).toBe(true)
    }
  })

  test.each([
    [{ clientNodes: { replicas: 2 } }, 'replicas'],
    [
      { clientNodes: { replicaCount: 2 }, config: { node: { roles: ['mqtt'] } } },
      'cannot be combined with clientNodes',
    ],
    [{ replicaCount: 0 }, 'replicaCount'],
    [{ ...INDEPENDENT, retainNodes: { replicaCount: 0 } }, 'no other nodes have these node roles: retain'],
    [{ zone: { label: "a'b" } }, 'label'],
    [{ replicas: 5 }, 'replicas'],
    [{ config: { mqtt: { rebalance: { noticeSeconds: '1m' } } } }, 'noticeSeconds must be a whole number'],
    [{ fullnameOverride: '1st' }, 'fullnameOverride'],
    [{ tls: { requireClientCert: true } }, 'tls.requireClientCert needs tls.secretName'],
    [{ auth: { users: 'users: []', existingSecret: 'mine' } }, 'only one of auth.users and auth.existingSecret'],
    [{ config: { mqtt: { listeners: { extra: { port: 1884 } } } } }, 'listeners.extra needs a port and a host'],
    [{ config: { node: { stopSecondsMax: '1m' } } }, 'must be a number of seconds'],
  ])('rejects %j', async (values, message) => {
    await expect(render(values)).rejects.toMatchObject({ stderr: expect.stringContaining(message) })
  })
})
