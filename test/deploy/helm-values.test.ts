/** The chart's values for platform teams, and what an upgrade keeps. test/deploy/kubernetes has the real API server. */
import { execFileSync } from 'node:child_process'
import { afterAll, describe, expect, test } from 'vitest'
import { type Document, manifests, removeWritten, writtenAs } from './examples.ts'
import { render } from './helm.ts'
import { upgradeOver } from './helm-upgrade.ts'
import { mountedFiles } from './pods.ts'
import { skipsWithout } from './programs.ts'

afterAll(removeWritten)

/** Returns a resource as the API server shows it after kubectl has written one field. */
function edited(resource: Document, section: string, field: string, value: unknown): Document {
  const managedFields = [{ manager: 'kubectl', fieldsV1: { [`f:${section}`]: { [`f:${field}`]: {} } } }]
  const metadata = { ...resource.metadata, managedFields }
  return { ...resource, metadata, [section]: { ...resource[section], [field]: value } }
}

test.each(['a.svc.plant.internal svc.plant.internal', 'a.svc.plant.internal. svc.plant.internal.'])(
  'with the search domains %s, the preStop hook waits on an absolute name',
  (domains) => {
    const [container] = manifests().get('StatefulSet/flockmq').spec.template.spec.containers
    const file = writtenAs('resolv.conf', `nameserver 127.0.0.1\nsearch ${domains}\noptions ndots:5\n`)
    const hook = container.lifecycle.preStop.exec.command[2].replace('/etc/resolv.conf', file)
    const printed = execFileSync('sh', ['-c', `timeout() { echo "$@"; }; ${hook}`], { encoding: 'utf8' })
    expect(printed).toContain('--while-resolves flockmq-ready.a.svc.plant.internal. -c')
  },
)

describe.skipIf(skipsWithout('helm'))('the Helm chart', () => {
  test('applies the name, labels, priority and security contexts to every pod', async () => {
    const service = {
      type: 'LoadBalancer',
      loadBalancerClass: 'a.example/lb',
      loadBalancerSourceRanges: ['10.0.0.0/8'],
    }
    const values = {
      enabled: true,
      fullnameOverride: 'broker',
      priorityClassName: 'high',
      podLabels: { team: 'iot', 'app.kubernetes.io/instance': 'other' },
      fixedUser: false,
      podSecurityContext: { supplementalGroups: [5] },
      securityContext: { readOnlyRootFilesystem: false },
      service,
      clientNodes: { replicaCount: 1 },
      backup: { enabled: true },
      maintenance: { enabled: true },
    }
    const live = (await render(values)).get('StatefulSet/broker')
    const all = await upgradeOver(live, { ...values, image: { tag: 'next' } })
    for (const key of all.keys()) expect(key).toMatch(/\/broker/)
    expect(all.get('Service/broker').spec).toMatchObject(service)
    const pods = [...all.values()].flatMap(({ spec }) => (spec?.jobTemplate?.spec ?? spec)?.template ?? [])
    expect(pods).toHaveLength(5)
    for (const { metadata, spec } of pods) {
      expect(metadata.labels).toMatchObject({ team: 'iot', 'app.kubernetes.io/instance': 'flockmq' })
      expect(spec).toMatchObject({
        priorityClassName: 'high',
        securityContext: { runAsNonRoot: true, supplementalGroups: [5] },
        containers: [{ securityContext: { readOnlyRootFilesystem: false, allowPrivilegeEscalation: false } }],
      })
      expect(JSON.stringify(spec)).not.toMatch(/"(runAsUser|runAsGroup|fsGroup)"/)
    }
  })

  test('checks a changed configuration before an upgrade, and keeps the one that the pods mount', async () => {
    const installed = await render()
    const live = [...installed.values()]
    expect((await upgradeOver(live, { replicaCount: 5 })).has('Job/flockmq-check')).toBe(false)
    const upgraded = await upgradeOver(live, { config: { log: { levl: 'debug' } } })
    expect(upgraded.get('Job/flockmq-check').metadata.annotations['helm.sh/hook']).toBe('pre-upgrade')
    const fileOf = (podIn: typeof installed, dataIn: typeof installed) =>
      mountedFiles(podIn.get('StatefulSet/flockmq').spec.template.spec, dataIn).get('/etc/flockmq/flockmq.yml')
    expect(fileOf(upgraded, upgraded)).toContain('levl')
    expect(fileOf(installed, upgraded)).toBe(installed.get('ConfigMap/flockmq').data['flockmq.yml'])
  })

  test('keeps what kubectl has changed, and refuses a value that would discard it', async () => {
    const values = { auth: { users: 'anonymous: allow' } }
    const installed = await render(values)
    const live = [
      edited(installed.get('StatefulSet/flockmq'), 'spec', 'replicas', 5),
      edited(installed.get('Secret/flockmq-users'), 'data', 'users.yml', btoa('users: []')),
    ]
    const upgraded = await upgradeOver(live, values)
    expect(upgraded.get('StatefulSet/flockmq').spec.replicas).toBe(5)
    expect(upgraded.get('Secret/flockmq-users').data).toEqual(live[1].data)
    await expect(upgradeOver(live, { ...values, replicaCount: 4 })).rejects.toThrow('Add --set replicaCount=5')
    await expect(upgradeOver(live, { auth: { users: 'anonymous: deny' } })).rejects.toThrow('has changed the users')
  })
})
