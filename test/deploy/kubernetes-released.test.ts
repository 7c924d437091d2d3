/** Upgrades installations from the released charts, which must keep their authentication and ports. */
import { execFileSync } from 'node:child_process'
import { cpSync, mkdirSync, mkdtempSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { afterAll, afterEach, describe, expect, test } from 'vitest'
import { parse } from 'yaml'
import { isFirst, isInHistory, obtainRelease, RELEASES, type Release } from '../compat/release.ts'
import { endAll } from '../modules/cli/run-cli.ts'
import { flockmqOnPath } from '../modules/cli/shell.ts'
import { freePorts } from '../support/free-ports.ts'
import { until } from '../support/wait.ts'
import { type Document, manifests, removeWritten } from './examples.ts'
import { CHART, hasHelm, helm, render } from './helm.ts'
import { upgradeOver } from './helm-upgrade.ts'
import { mountedFiles, type Pod, Pods } from './pods.ts'
import { connect, expectOrders, order, subscribeDevice, usersFile } from './runbook.ts'

type Manifests = Map<string, Document>

const directory = mkdtempSync(join(tmpdir(), 'flockmq-released-'))
const users = await usersFile()
const data = { 'users.yml': btoa(users), 'cluster-secret': btoa('c'.repeat(32)), 'api-token': btoa('t'.repeat(32)) }
const secret = (name: string) =>
  [`Secret/${name}`, { apiVersion: 'v1', kind: 'Secret', metadata: { name }, data }] as const

afterEach(endAll)
afterAll(() => {
  removeWritten()
  rmSync(directory, { recursive: true, force: true, maxRetries: 5 })
})

/** Returns a directory with the release's deploy/. */
function checkOut(release: Release): string {
  const root = mkdtempSync(join(directory, 'files-'))
  execFileSync('tar', ['-xC', root], { input: execFileSync('git', ['archive', release, 'deploy']) })
  return root
}

const install = async (root: string, values: object): Promise<Manifests> =>
  new Map([...manifests(await helm(['template', 'flockmq', join(root, CHART)], values)), secret('mine')])

/** Everything that decides who can connect, and where. */
function accessOf(all: Manifests) {
  const pod = all.get('StatefulSet/flockmq').spec.template.spec
  const files = mountedFiles(pod, all)
  const { plugins, mqtt, api, rpc } = parse(files.get('/etc/flockmq/flockmq.yml')!)
  const references = pod.containers[0].env.flatMap(({ valueFrom }: Document) => valueFrom?.secretKeyRef ?? [])
  return {
    config: { plugins, mqtt, api, rpc },
    users: files.get(plugins.authFile?.path),
    secrets: references.map(({ name, key }: Document) => all.get(`Secret/${name}`).data[key]),
    ports: all.get('Service/flockmq').spec.ports,
  }
}

const canRun = process.platform === 'linux' && hasHelm && RELEASES.every(isInHistory)

describe.skipIf(!canRun)('a released installation (skipped without helm or the history)', { timeout: 900_000 }, () => {
  test.each(RELEASES.filter((each) => !isFirst(each)))('from the chart of %s keeps its access', async (release) => {
    const root = checkOut(release)
    // `--reuse-values` renders the new templates with the defaults of the installed chart.
    const reusing = join(root, 'reusing')
    cpSync(CHART, reusing, { recursive: true })
    cpSync(join(root, CHART, 'values.yaml'), join(reusing, 'values.yaml'))
    const generated = { auth: { users } }
    const existing = {
      auth: { existingSecret: 'mine' },
      tls: { secretName: 'mine', requireClientCert: true },
      rpcTls: { secretName: 'mine' },
    }
    for (const values of [generated, existing, { config: { plugins: { auth: 'builtin' } } }]) {
      const installed = await install(root, values)
      const live = [...installed.values()]
      const upgrades = [await upgradeOver(live, values), await upgradeOver(live, values, reusing)]
      if (values === generated) upgrades.push(await upgradeOver(live, {}))
      if (values === existing) upgrades.push(await render(values))
      for (const upgraded of upgrades)
        expect(accessOf(new Map([...installed, ...upgraded]))).toEqual(accessOf(installed))
    }
  })

  test('keeps its user and its messages while the pods of the last release are replaced', async () => {
    const released = obtainRelease(RELEASES.at(-1)!, undefined, directory)
    mkdirSync(join(directory, 'released'))
    symlinkSync(released.program, join(directory, 'released/flockmq'))
    const path = await flockmqOnPath(directory)
    const installed = await install(released.root, { auth: { users } })
    const after = new Map([...installed, ...(await upgradeOver([...installed.values()], {}))])
    const [tcp, ws, api, cluster, rpc] = await freePorts(5)
    const ports = { MQTT_LISTENERS_TCP: tcp, MQTT_LISTENERS_WS: ws, API: api, CLUSTER: cluster, RPC: rpc }
    const variables = Object.entries(ports).map(([key, port]) => `FLOCKMQ_${key}_PORT=${port}`)
    const place = () => ({ prefix: ['env', ...variables, `FLOCKMQ_CLUSTER_SEEDS=flockmq-nodes:${cluster}`] })
    const ready = ({ ip }: Pod) => until(async () => (await fetch(`http://${ip}:${api}/readyz`)).ok)
    const urlOf = ({ ip }: Pod) => `mqtt://${ip}:${tcp}`
    const volumes = mkdtempSync(join(directory, 'pods-'))
    const old = new Pods(installed, volumes, join(directory, 'released') + delimiter + path, place).all
    const running = old.map((pod) => pod.start())
    await Promise.all(old.map(ready))
    await subscribeDevice(urlOf(old[0]!))

    for (const [i, pod] of new Pods(after, volumes, path, place).all.entries()) {
      running[i]!.kill('SIGTERM')
      await running[i]!.finished
      pod.start()
      await ready(pod)
      await order(urlOf(pod), pod.name)
      await expect(connect(urlOf(pod), { password: 'wrong' })).rejects.toMatchObject({ code: 0x86 })
      await expect(connect(urlOf(pod), { username: '', password: '' })).rejects.toThrow(/Not authorized|Bad User Name/)
    }
    await expectOrders(
      urlOf(old[0]!),
      old.map(({ name }) => name),
    )
  })
})
