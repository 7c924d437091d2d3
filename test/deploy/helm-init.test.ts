/** Compares the chart and the manifests in deploy/kubernetes/tls with what `flockmq init` writes. */
import { dirname } from 'node:path'
import { afterAll, describe, expect, test } from 'vitest'
import { parse } from 'yaml'
import { hashPassword } from '../../src/auth/password.ts'
import { configText } from '../../src/cli/init/config-text.ts'
import { planConfigs } from '../../src/cli/init/plan.ts'
import {
  configOf,
  type Document,
  manifestErrors,
  manifests,
  podEnvironment,
  removeWritten,
  textOf,
  writtenAs,
} from './examples.ts'
import { CHART, hasHelm, helm, render } from './helm.ts'
import { upgradeOver } from './helm-upgrade.ts'

const passwordHash = await hashPassword('secret')
const written = configText(
  { directory: '/home/anna/broker', seeds: [], plaintext: false, user: 'anna', passwordHash },
  planConfigs([], [])[0]!,
)
const init = { secretName: 'flockmq-init', config: written }
const configIn = (all: Map<string, Document>) => atob(all.get('Secret/flockmq-config').data['flockmq.yml'])
const plainManifests = () =>
  manifests(
    ['flockmq', 'backup', 'maintenance']
      .map((name) => textOf(`kubernetes/tls/${name}.yml`))
      .join('---\n')
      .replaceAll(/#(?=- | {2})/g, ''),
  )
const TOOLS = { backup: { enabled: true }, maintenance: { pod: 'flockmq-0' } }

afterAll(removeWritten)

/** Loads a pod's configuration, with a temporary directory in place of the mounted Secret. */
function load(text: string, all: Map<string, Document>) {
  writtenAs('api-token', 'token\n')
  const local = (each: string) => each.replaceAll('/etc/flockmq/init', dirname(writtenAs('cluster-secret', 'gossip\n')))
  const own = podEnvironment({ 'metadata.name': 'flockmq-0', 'status.podIP': '10.1.2.3' }, all)
  const environment = JSON.stringify({ ...all.get('ConfigMap/flockmq-environment')?.data, ...own })
  const config = configOf(writtenAs('flockmq.yml', local(text)), JSON.parse(local(environment)))
  const listeners = Object.values(config.mqtt.listeners).filter(({ enabled }) => enabled)
  return { ...config, mqtt: { ...config.mqtt, listeners } }
}

describe.skipIf(!hasHelm && !process.env.CI)('the chart with the files of init (skipped without helm)', () => {
  test('runs their settings over TLS only, exactly as the manifests do', async () => {
    const [rendered, plain] = [await render({ init, ...TOOLS }), plainManifests()]
    const config = load(configIn(rendered), rendered)
    const { plugins, tenants } = parse(init.config)
    expect(config).toMatchObject({ plugins, tenants, mqtt: { listeners: [{ type: 'tls', port: 8883 }] } })
    expect(JSON.stringify(config)).not.toContain('/home/anna')
    expect(load(init.config, plain)).toEqual(config)

    rendered.delete('Secret/flockmq-config')
    expect(JSON.stringify([...rendered])).not.toContain(passwordHash)
    plain.delete('ConfigMap/flockmq-environment')
    delete plain.get('StatefulSet/flockmq').spec.template.spec.containers[0].envFrom
    expect([...rendered.keys()].sort()).toEqual([...plain.keys()].sort())
    for (const [key, document] of plain) expect(rendered.get(key)).toMatchObject(document)
  })

  test('renders valid resources, and says that new volumes are empty', { tags: 'long' }, async () => {
    const values = { init, ...TOOLS, clientNodes: { replicaCount: 1 } }
    expect(await helm(['lint', '--strict', CHART], values)).toContain('0 chart(s) failed')
    expect(manifestErrors([...(await render(values)).values(), ...plainManifests().values()])).toBe('')
    expect(await helm(['install', 'flockmq', CHART, '--dry-run=client'], values)).toContain('new volumes are EMPTY')
  })

  test('tls.secretName replaces only the certificate of MQTT, and config overrides the file', {
    tags: 'long',
  }, async () => {
    const tenants = { default: { groupRequireAcks: false } }
    const all = await render({ init, ...TOOLS, tls: { secretName: 'public' }, config: { tenants } })
    const listener = { tls: { cert: '/etc/flockmq/tls/tls.crt' } }
    expect(parse(configIn(all))).toMatchObject({
      tenants,
      api: { tls: { cert: '/etc/flockmq/init/tls-cert.pem' } },
      mqtt: { listeners: { tls: listener, wss: listener } },
    })
    expect(all.get('CronJob/flockmq-backup')).toMatchObject(plainManifests().get('CronJob/flockmq-backup'))
  })

  test('an edited file restarts the pods, and more replicas do not', { tags: 'long' }, async () => {
    const podOf = async (values: object) => (await render({ init, ...values })).get('StatefulSet/flockmq').spec.template
    const pod = await podOf({})
    expect(await podOf({ replicaCount: 5 })).toEqual(pod)
    expect(await podOf({ init: { ...init, config: `${init.config}log: { level: debug }\n` } })).not.toEqual(pod)
  })

  test('refuses an upgrade that omits them, or that changes the cluster secret', { tags: 'long' }, async () => {
    const live = (await render({ init })).get('StatefulSet/flockmq')
    await expect(upgradeOver(live, {})).rejects.toThrow('Upgrade with --reuse-values')
    expect((await upgradeOver(live, { init })).get('StatefulSet/flockmq')).toEqual(live)

    const without = await render()
    const generated = without.get('Secret/flockmq')
    const addInit = (secret: string) => {
      const own = { ...generated, metadata: { name: init.secretName }, data: { 'cluster-secret': btoa(`${secret}\n`) } }
      return upgradeOver([...without.values(), own], { init })
    }
    await expect(addInit('another')).rejects.toThrow('differ in cluster-secret')
    expect((await addInit(atob(generated.data['cluster-secret']))).get('StatefulSet/flockmq')).toEqual(live)
  })

  test('refuses incomplete and conflicting values', { tags: 'long' }, async () => {
    for (const [values, message] of [
      [{ init: { secretName: 'mine' } }, 'Set both'],
      [{ init: { config: init.config } }, 'Set both'],
      [{ init: { ...init, config: 'broker/flockmq.yml' } }, 'Pass it with --set-file'],
      [{ init: { ...init, config: 'plugins: { auth: builtin }' } }, 'from `flockmq init`'],
      [{ init, auth: { users: 'users: []' } }, 'cannot be combined with init'],
      [{ init, auth: { existingSecret: 'mine' } }, 'cannot be combined with init'],
    ] as const)
      await expect(render(values)).rejects.toThrow(message)
  })
})
