import { spawnSync } from 'node:child_process'
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, dirname, join } from 'node:path'
import { afterAll, afterEach, describe, expect, onTestFinished, test } from 'vitest'
import { WORKERS_MAX } from '../../src/config/schema.ts'
import { ANY_PORTS, endAll, runCli, spawnCommand } from '../modules/cli/run-cli.ts'
import { builtMain } from '../support/build.ts'
import {
  configOf,
  type Document,
  type Environment,
  guideSection,
  kubernetesFile,
  manifests,
  podEnvironment,
  removeWritten,
  SECRETS,
  seconds,
  textOf,
  writtenAs,
  yamlOf,
} from './examples.ts'

afterEach(endAll)
afterAll(removeWritten)

const FILLED = {
  'metadata.name': 'flockmq-0',
  'status.podIP': '10.1.2.3',
  'cluster-secret': 'gossip',
  'api-token': 'token',
}
const files: [string, () => string, Environment][] = [
  ['docker', () => 'deploy/docker/flockmq.yml', SECRETS],
  ['three-hosts', () => 'deploy/three-hosts/flockmq.yml', SECRETS],
  ['kubernetes', kubernetesFile, podEnvironment(FILLED)],
]

describe.each(files)('the configuration of %s', (_name, fileOf, environment) => {
  const check = async (env: Environment) => runCli(['config', 'check', '-c', fileOf(), '--no-files'], { env })

  test('is valid with its secrets, and invalid without the cluster secret', async () => {
    const secrets = { FLOCKMQ_CLUSTER_SECRET: 'c'.repeat(32), FLOCKMQ_API_TOKEN: 't'.repeat(32) }
    expect(await check({ ...environment, ...secrets })).toMatchObject({ code: 0, stderr: '' })
    const { FLOCKMQ_CLUSTER_SECRET: _, ...without } = environment
    const refused = await check(without)
    expect(refused.code).toBe(2)
    expect(refused.stderr).toContain('cluster.secret')
  })

  test('describes three nodes that accept remote clients with passwords', () => {
    const { cluster, mqtt, api, plugins, dist, inbox, retain } = configOf(fileOf(), environment)
    expect(cluster).toMatchObject({ host: '0.0.0.0', expect: 3, insecure: false, secret: ['gossip'] })
    expect(cluster.seeds.length).toBeGreaterThan(0)
    expect(mqtt.listeners.tcp).toMatchObject({ enabled: true, host: '0.0.0.0' })
    expect(api.token).toBe('token')
    expect(plugins.auth).toBe('file')
    expect([dist.replicas, inbox.replicas, retain.replicas]).toEqual([3, 3, 3])
  })
})

test('the commented-out keys in the three-hosts example are valid', () => {
  const text = textOf('three-hosts/flockmq.yml')
  const taken = text.replaceAll(/^(\s+)#(\w+:|\s+\w+:)/gm, '$1$2')
  expect(taken.match(/\n/g)).toHaveLength(text.match(/\n/g)!.length)
  const file = writtenAs('taken.yml', taken)
  const { node, mqtt } = configOf(file, SECRETS)
  expect(node.zone).toBe('rack-1')
  expect(mqtt.listeners.tls).toMatchObject({ type: 'tls', host: '0.0.0.0', port: 8883 })
})

describe('docker', () => {
  const compose = yamlOf('docker/compose.yml')
  const config = configOf('deploy/docker/flockmq.yml', SECRETS)
  const nodes = Object.keys(compose.services).filter((name) => name.startsWith('node-'))

  test('compose.yml, the seeds and haproxy.cfg name the same nodes', () => {
    expect(nodes).toHaveLength(config.cluster.expect!)
    expect(config.cluster.seeds).toEqual(nodes.map((name) => `${name}:${config.cluster.port}`))
    const { tcp, ws } = config.mqtt.listeners
    const servers = [...textOf('docker/haproxy.cfg').matchAll(/^ +server (\S+) (\S+) check$/gm)]
    expect(servers.map(([, name, address]) => [name, address])).toEqual(
      [tcp!, ws!].flatMap(({ port }) => nodes.map((name) => [name, `${name}:${port}`])),
    )
  })

  test('HAProxy checks the API port, and sends the PROXY header that the listeners require', () => {
    const defaults = textOf('docker/haproxy.cfg').match(/^ +default-server .*/gm)!
    expect(defaults).toHaveLength(2)
    for (const line of defaults) expect(line).toMatch(new RegExp(` port ${config.api.port} .*send-proxy-v2`))
    for (const name of ['tcp', 'ws']) expect(config.mqtt.listeners[name]!.proxyProtocol).toBe('required')
    const bound = [...textOf('docker/haproxy.cfg').matchAll(/^ +bind :(\d+)$/gm)].map(([, port]) => `${port}:${port}`)
    expect(compose.services.haproxy.ports).toEqual(bound)
  })

  test('every mounted volume exists, and the manual shows how to set each secret', () => {
    const guide = guideSection('The Compose file of earlier releases')
    for (const name of nodes) {
      const { environment, volumes, stop_grace_period: grace, read_only: readOnly } = compose.services[name]
      expect(environment.FLOCKMQ_NODE_NAME).toBe(name)
      for (const variable of Object.keys(SECRETS)) {
        expect(environment[variable]).toContain(`\${${variable}:?`)
        expect(guide).toContain(`${variable}=`)
      }
      expect(seconds(grace)).toBeGreaterThan(config.node.stopSecondsMax)
      expect(readOnly).toBe(true)
      for (const volume of volumes as string[]) {
        const source = volume.split(':')[0]!
        const made = existsSync(join('deploy/docker', source))
        expect([source, made || Object.hasOwn(compose.volumes, source)]).toEqual([source, true])
      }
    }
  })

  test('the nodes see a replaced users file: it is in a mounted directory', () => {
    const { path } = config.plugins.authFile
    expect(guideSection('The Compose file of earlier releases')).toContain(`passwd ${basename(path!)}`)
    for (const name of nodes) {
      const targets = (compose.services[name].volumes as string[]).map((volume) => volume.split(':')[1])
      expect(targets).toContain(dirname(path!))
      expect(targets).not.toContain(path)
    }
  })

  test('the image copies only files that are in the build context, and exposes the configured ports', () => {
    const dockerfile = textOf('docker/Dockerfile')
    const ignored = readFileSync('.dockerignore', 'utf8').split('\n')
    for (const [, sources] of dockerfile.matchAll(/^COPY (?!--from)(.+) \S+$/gm)) {
      for (const source of sources!.split(' ')) {
        expect([source, existsSync(source), ignored.includes(`!${source}`)]).toEqual([source, true, true])
      }
    }
    const exposed = /^EXPOSE (.*)$/m
      .exec(dockerfile)![1]!
      .split(' ')
      .map((port) => Number.parseInt(port, 10))
    expect([...new Set(exposed)].sort()).toEqual([...portsOf('deploy/docker/flockmq.yml', SECRETS), 8883])
    expect(dockerfile.lastIndexOf('\nUSER 1000:1000\n')).toBeGreaterThan(dockerfile.lastIndexOf('\nFROM '))
    expect(dockerfile).toContain('FLOCKMQ_DEFAULT_DATA=/var/lib/flockmq')
    expect(dockerfile).not.toMatch(/^RUN npm (ci|install)(?! .*--ignore-scripts)/m)
  })
})

describe('kubernetes', () => {
  const all = manifests()
  const { spec } = all.get('StatefulSet/flockmq')
  const pod = spec.template.spec
  const container = pod.containers[0]
  const config = configOf(kubernetesFile(), podEnvironment(FILLED))

  test('every selector matches the pods', () => {
    const { labels } = spec.template.metadata
    const chosen = [
      spec.selector.matchLabels,
      all.get('PodDisruptionBudget/flockmq').spec.selector.matchLabels,
      all.get('NetworkPolicy/flockmq').spec.podSelector.matchLabels,
      all.get('NetworkPolicy/flockmq').spec.ingress[0].from[0].podSelector.matchLabels,
      pod.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].labelSelector.matchLabels,
      pod.topologySpreadConstraints[0].labelSelector.matchLabels,
      ...services().map((service) => service.spec.selector),
    ]
    for (const selector of chosen) expect(labels).toMatchObject(selector)
    expect(chosen.every((selector) => Object.keys(selector).length > 0)).toBe(true)
  })

  test('the container, the services and the network policy use the configured ports', () => {
    const ports = container.ports as Document[]
    const numbers = [...new Set(ports.map(({ containerPort }) => containerPort))].sort()
    expect(numbers).toEqual(portsOf(kubernetesFile(), podEnvironment(FILLED)))
    for (const service of services()) {
      for (const { port, targetPort, protocol } of service.spec.ports) {
        const target = ports.find(({ name }) => name === targetPort)
        expect(target).toMatchObject({ containerPort: port, protocol })
      }
    }
    const allowed = all.get('NetworkPolicy/flockmq').spec.ingress.flatMap(({ ports }: Document) => ports)
    const both = ({ port, protocol }: Document) => `${port}/${protocol}`
    const open = ports.map(({ containerPort: port, protocol }) => ({ port, protocol }))
    const workers = ['UDP', 'TCP'].map((protocol) => ({ port: config.node.workerPortsFrom, protocol }))
    expect(allowed.map(both).sort()).toEqual([...open, ...workers].map(both).sort())
    const ends = all
      .get('NetworkPolicy/flockmq')
      .spec.ingress[0].ports.flatMap(({ endPort }: Document) => endPort ?? [])
    expect(ends).toEqual(workers.map(({ port }) => port! + 2 * WORKERS_MAX - 1))
  })

  test('the nodes find each other by the headless service, before they are ready', () => {
    const headless = all.get(`Service/${spec.serviceName}`)
    expect(headless.spec).toMatchObject({ clusterIP: 'None', publishNotReadyAddresses: true })
    expect(config.cluster.seeds).toEqual([`${spec.serviceName}:${config.cluster.port}`])
    expect(config.cluster.advertise).toBe('10.1.2.3')
    expect(config.cluster.expect).toBe(spec.replicas)
    expect(spec.podManagementPolicy).toBe('Parallel')
  })

  test('every mount has a volume, and the data directory is on the persistent one', () => {
    const claims = (spec.volumeClaimTemplates as Document[]).map(({ metadata }) => metadata.name)
    const volumes = new Map<string, Document>((pod.volumes as Document[]).map((volume) => [volume.name, volume]))
    const mounts = container.volumeMounts as Document[]
    for (const { name } of mounts) expect(claims.includes(name) || volumes.has(name)).toBe(true)
    expect(all.has(`ConfigMap/${volumes.get('config').configMap.name}`)).toBe(true)
    const data = mounts.find(({ name }) => name === 'data').mountPath
    expect(config.node.data.startsWith(`${data}/`)).toBe(true)
    const secret = mounts.find(({ name }) => name === 'secret').mountPath
    const users = volumes.get('secret').secret.items[0]
    expect(config.plugins.authFile.path).toBe(`${secret}/${users.path}`)
    const guide = guideSection('Installations without init')
    expect(guide).toContain(`create secret generic ${volumes.get('secret').secret.secretName}`)
    for (const key of [users.key, ...secretKeys()]) expect(guide).toContain(`${key}=`)
    expect(mounts.find(({ name }) => name === 'config').mountPath).toBe(container.args[2])
  })

  test('the grace period covers the drain and the stop, service links are off, and the probes use the right paths', () => {
    const script =
      /^domain=\$\(.*\); timeout (\d+) flockmq safe-to-stop --wait --while-resolves "(\S+)\.\$domain\." -c (\S+); sleep (\d+); timeout (\d+) flockmq drain -c \3; true$/
    const [, wait, service, file, sleep, drain] = script.exec(container.lifecycle.preStop.exec.command[2])!
    expect(file).toBe(container.args[2])
    expect(all.get(`Service/${service}`).spec.clusterIP).toBe('None')
    expect(all.get(`Service/${service}`).spec.publishNotReadyAddresses).toBeUndefined()
    expect(container.livenessProbe.terminationGracePeriodSeconds).toBe(pod.terminationGracePeriodSeconds - Number(wait))
    const before = Number(wait) + Number(sleep) + Number(drain)
    expect(pod.terminationGracePeriodSeconds).toBeGreaterThan(before + config.node.stopSecondsMax)
    expect(pod.enableServiceLinks).toBe(false)
    for (const probe of ['startupProbe', 'livenessProbe', 'readinessProbe']) {
      expect((container.ports as Document[]).map(({ name }) => name)).toContain(container[probe].httpGet.port)
    }
    expect(container.livenessProbe.httpGet.path).toBe('/healthz')
    expect(container.readinessProbe.httpGet.path).toBe('/readyz')
  })

  function services(): Document[] {
    return [...all].filter(([key]) => key.startsWith('Service/')).map(([, service]) => service)
  }

  function secretKeys(): string[] {
    return (container.env as Document[]).flatMap(({ valueFrom }) => valueFrom?.secretKeyRef?.key ?? [])
  }
})

const hasSystemd = spawnSync('systemd-analyze', ['--version']).status === 0

test('a build without the development dependencies fails before it deletes the installed program', () => {
  const installed = writtenAs('build', '')
  const { scripts } = JSON.parse(readFileSync('package.json', 'utf8'))
  expect(spawnSync(scripts.build, { cwd: dirname(installed), shell: true }).status).not.toBe(0)
  expect(existsSync(installed)).toBe(true)
})

describe('systemd', () => {
  const unit = textOf('systemd/flockmq.service')
  const lines = (name: string) => [...unit.matchAll(new RegExp(`^${name}=(.*)$`, 'gm'))].map(([, value]) => value!)

  test('the stop timeouts exceed node.stopSecondsMax', () => {
    const { node } = configOf('deploy/three-hosts/flockmq.yml', SECRETS)
    const waits = Number(/--timeout (\d+)$/.exec(lines('ExecStop')[0]!)![1])
    expect(waits).toBeGreaterThan(node.stopSecondsMax)
    expect(Number(lines('TimeoutStopSec')[0])).toBeGreaterThan(waits)
  })

  test.each(['flockmq.service', 'flockmq-backup.service'])("the commands of %s can see the node's process", (name) => {
    expect(textOf(`systemd/${name}`)).not.toMatch(/^(ProtectProc|ProcSubset|PrivatePIDs)=/m)
  })

  test('the start command is valid, and a configuration error prevents a restart', async () => {
    const args = lines('ExecStart')[0]!.split('/opt/flockmq/build/main.js ')[1]!.split(' ')
    expect(args).toEqual(['start', '-c', '/etc/flockmq/flockmq.yml'])
    expect(lines('RestartPreventExitStatus')).toEqual(['2'])
    expect(await runCli(['start', '-c', '/nonexistent/flockmq.yml'])).toMatchObject({ code: 2 })
  })

  test('the service comes back from any number of failed starts, and from SIGHUP', () => {
    expect([lines('StartLimitIntervalSec'), lines('RestartForceExitStatus')]).toEqual([['0'], ['SIGHUP']])
  })

  test.runIf(process.platform === 'linux')('reloads at any moment of the start leave the node running', async () => {
    const data = mkdtempSync(join(tmpdir(), 'flockmq-reload-'))
    onTestFinished(() => endAll().then(() => rmSync(data, { recursive: true })))
    const node = spawnCommand([await builtMain(), 'start', '--data', data, ...ANY_PORTS])
    const [, script] = /^\/bin\/sh -c '(.*)'$/.exec(lines('ExecReload')[0]!)!
    const env = { MAINPID: String(node.child.pid) }
    while (node.exitReport === null && !node.stdout.includes('SIGHUP ignored'))
      expect(await spawnCommand(['sh', '-c', script!], { env }).finished).toMatchObject({ code: 0 })
    expect(node.exitReport).toBeNull()
  })

  test.skipIf(!hasSystemd)(
    'systemd-analyze accepts the unit and rates it as hardened (skipped without systemd)',
    () => {
      // systemd-analyze requires the executable to exist, so use this machine's Node.js.
      const file = writtenAs('flockmq.service', unit.replaceAll(/(?<=^Exec(Start|Stop)=-?)\/\S+/gm, process.execPath))
      const { status, output } = run('verify', file)
      // Ignore messages about other units on this machine.
      expect(output.split('\n').filter((line) => line.includes('flockmq'))).toEqual([])
      expect(status).toBe(0)
      expect(run('security', '--offline=true', '--threshold=15', file).status).toBe(0)
      expect(run('security', '--offline=true', '--threshold=5', file).status).not.toBe(0)
    },
  )

  function run(...args: string[]): { status: number | null; output: string } {
    const { status, stderr } = spawnSync('systemd-analyze', args, { encoding: 'utf8' })
    return { status, output: stderr }
  }
})

/** All ports that a node with this configuration listens on. */
function portsOf(file: string, environment: Environment): number[] {
  const { mqtt, api, cluster, rpc } = configOf(file, environment)
  return [...Object.values(mqtt.listeners).map(({ port }) => port), api.port, cluster.port, rpc.port].sort()
}
