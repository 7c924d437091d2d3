import { spawnSync } from 'node:child_process'
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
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
  podEnvironment,
  removeWritten,
  textOf,
  writtenAs,
} from './examples.ts'
import { hasHelm, render } from './helm.ts'

afterEach(endAll)
afterAll(removeWritten)

const FILLED = {
  'metadata.name': 'flockmq-0',
  'status.podIP': '10.1.2.3',
  'cluster-secret': 'gossip',
  'api-token': 'token',
}
const rendered = hasHelm || process.env.CI ? await render() : null

describe('docker', () => {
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
    expect([...new Set(exposed)].sort()).toEqual([...portsOf(null, {}), 8883])
    expect(dockerfile.lastIndexOf('\nUSER 1000:1000\n')).toBeGreaterThan(dockerfile.lastIndexOf('\nFROM '))
    expect(dockerfile).toContain('FLOCKMQ_DEFAULT_DATA=/var/lib/flockmq')
    expect(dockerfile).not.toMatch(/^RUN npm (ci|install)(?! .*--ignore-scripts)/m)
  })
})

describe.skipIf(rendered === null)('the chart with its default values (skipped without helm)', () => {
  if (rendered === null) return test('is rendered')
  const all = rendered
  const { spec } = all.get('StatefulSet/flockmq')
  const pod = spec.template.spec
  const container = pod.containers[0]
  const environment = podEnvironment(FILLED, all)
  const config = configOf(kubernetesFile(all), environment)

  test('its configuration is valid with its secrets, and invalid without the cluster secret', async () => {
    const check = (env: Environment) => runCli(['config', 'check', '-c', kubernetesFile(all), '--no-files'], { env })
    const secrets = { FLOCKMQ_CLUSTER_SECRET: 'c'.repeat(32), FLOCKMQ_API_TOKEN: 't'.repeat(32) }
    expect(await check({ ...environment, ...secrets })).toMatchObject({ code: 0, stderr: '' })
    const { FLOCKMQ_CLUSTER_SECRET: _, ...without } = environment
    expect(await check(without)).toMatchObject({ code: 2, stderr: expect.stringContaining('cluster.secret') })
  })

  test('describes three nodes that accept remote clients with passwords', () => {
    const { cluster, mqtt, api, plugins, dist, inbox, retain } = config
    expect(cluster).toMatchObject({ host: '0.0.0.0', expect: 3, insecure: false, secret: ['gossip'] })
    expect(mqtt.listeners.tcp).toMatchObject({ enabled: true, host: '0.0.0.0' })
    expect(api.token).toBe('token')
    expect(plugins.auth).toBe('file')
    expect([dist.replicas, inbox.replicas, retain.replicas]).toEqual([3, 3, 3])
  })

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
    expect(numbers).toEqual(portsOf(kubernetesFile(all), environment))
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
    expect(all.has(`Secret/${volumes.get('secret').secret.secretName}`)).toBe(true)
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
    const { node } = configOf(null, {})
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
function portsOf(file: string | null, environment: Environment): number[] {
  const { mqtt, api, cluster, rpc } = configOf(file, environment)
  return [...Object.values(mqtt.listeners).map(({ port }) => port), api.port, cluster.port, rpc.port].sort()
}
