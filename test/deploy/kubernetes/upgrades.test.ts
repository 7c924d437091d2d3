/** Helm 3 and 4 install and upgrade the chart on a real control plane, whose controllers drive real brokers. */
import { execFileSync } from 'node:child_process'
import { cpSync, mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, beforeEach, describe, expect, test } from 'vitest'
import { isInHistory } from '../../compat/release.ts'
import { Network } from '../../support/network.ts'
import { until } from '../../support/wait.ts'
import type { Document } from '../examples.ts'
import { CHART } from '../helm.ts'
import { skipsWithout } from '../programs.ts'
import { usersFile } from '../runbook.ts'
import { ControlPlane } from './control-plane.ts'

/** The last release whose revisions share one configuration, and that records no previous values. */
const RELEASED = '6a84a155'
/** The nodes stay pending, for the tests that need only the resources. */
const PENDING = '--set=resources.requests.cpu=101'
const NO_USERS = 'users: []'

function skips(): boolean {
  if (skipsWithout('etcd', 'kube-apiserver', 'kube-controller-manager', 'kubectl', 'helm', 'helm3')) return true
  const reason = isInHistory(RELEASED) ? Network.unavailableReason() : 'needs the git history'
  if (reason === null || process.env.CI) return false
  console.warn(`Tests are skipped: ${reason}`)
  return true
}

describe.skipIf(skips())('on a real control plane', { timeout: 900_000 }, () => {
  let plane: ControlPlane
  let released: string
  let users: string
  let withUsers: string
  let namespace = ''
  let count = 0

  const kubectl = (words: string, ...more: string[]) =>
    plane.run('kubectl', '-n', namespace, ...words.split(' '), ...more)
  const get = async (what: string): Promise<Document> => JSON.parse(await kubectl(`get ${what} -o json`))
  const names = async (what: string) => (await kubectl(`get ${what} -o name`)).split('\n').filter(Boolean)
  const storedUsers = async () => atob((await get('secret/flockmq-users')).data['users.yml'])
  const storeUsers = (text: string) =>
    kubectl('patch secret/flockmq-users -p', JSON.stringify({ data: { 'users.yml': btoa(text) } }))
  const replicas = async () => (await get('statefulset/flockmq')).spec.replicas
  const containerOf = async (pod: string) => (await get(`pod/${pod}`)).status.containerStatuses[0]

  async function rolledOut(): Promise<void> {
    for (const updatedReplicas of [1, 2, 3]) {
      await until(async () => {
        const { metadata, status } = await get('statefulset/flockmq')
        expect(status).toMatchObject({ observedGeneration: metadata.generation, availableReplicas: expect.anything() })
        expect(status.updatedReplicas).toBeGreaterThanOrEqual(updatedReplicas)
        if (updatedReplicas === 3) expect(status.availableReplicas).toBe(3)
      })
    }
  }

  beforeAll(async () => {
    plane = new ControlPlane()
    await plane.start()
    execFileSync('tar', ['-xC', plane.directory], { input: execFileSync('git', ['archive', RELEASED, CHART]) })
    released = join(plane.directory, CHART)
    users = await usersFile()
    withUsers = `--set-file=auth.users=${plane.write('users.yml', users)}`
  })

  afterAll(() => plane.stop())

  beforeEach(async ({ onTestFailed }) => {
    namespace = `test-${++count}`
    onTestFailed(() => void process.stderr.write(plane.logs(namespace)))
    await kubectl(`create namespace ${namespace}`)
  })

  describe.each([
    [3, 'helm3'],
    [4, 'helm'],
  ])('Helm %i', (version, program) => {
    const helm = (...words: string[]) => plane.run(program, '-n', namespace, ...words)
    const install = (chart: string, ...flags: string[]) => helm('install', 'flockmq', chart, ...flags)
    const upgrade = (...flags: string[]) => helm('upgrade', 'flockmq', CHART, '--reuse-values', ...flags)
    const unrelated = () => upgrade(`--set-string=podAnnotations.change=${++count}`)

    /** Expects an upgrade to fail before it has changed a resource. */
    async function expectRefusal(message: string, ...flags: string[]): Promise<void> {
      const state = async () => [(await get('statefulset/flockmq')).spec, (await get('service/flockmq')).metadata]
      const before = await state()
      await expect(upgrade('--set=service.annotations.change=made', ...flags)).rejects.toThrow(message)
      expect(await state()).toEqual(before)
    }

    beforeAll(async () => expect(await plane.run(program, 'version', '--short')).toMatch(new RegExp(`^v${version}\\.`)))

    test('values change the users and the number of pods, until kubectl does', async () => {
      await install(CHART, PENDING, `--set=auth.users=${NO_USERS}`)
      await upgrade(withUsers, '--set=replicaCount=4')
      await upgrade('--set=replicaCount=3')
      expect([await storedUsers(), await replicas()]).toEqual([users, 3])

      await storeUsers(NO_USERS)
      await kubectl('scale statefulset/flockmq --replicas=5')
      for (let i = 0; i < 2; i++) {
        expect(await unrelated()).toMatch(/have been edited, and were kept[\s\S]*has been scaled to 5 pods/)
        expect([await storedUsers(), await replicas()]).toEqual([NO_USERS, 5])
      }

      await expectRefusal('Add --set replicaCount=5', '--set=replicaCount=4')
      await kubectl('scale statefulset/flockmq --replicas=4')
      await upgrade('--set=replicaCount=4')
      await expectRefusal('first write the same file to the Secret', '--set=auth.users=anonymous: allow')
      await storeUsers('anonymous: allow')
      await upgrade('--set=auth.users=anonymous: allow')
      expect([await storedUsers(), await replicas()]).toEqual(['anonymous: allow', 4])
    })

    test('an upgrade from the released chart says how to keep the changes of kubectl', async () => {
      await install(released, PENDING, withUsers)
      await kubectl('scale statefulset/flockmq --replicas=5')
      await expectRefusal('Add --set replicaCount=5')
      await storeUsers(NO_USERS)
      await expectRefusal('add --set auth.users=', '--set=replicaCount=5')
      await upgrade('--set=replicaCount=5,auth.users=')
      expect([await storedUsers(), await replicas()]).toEqual([NO_USERS, 5])
    })

    test('an upgrade names a mistake in the file of init, and keeps a configuration while pods mount it', async () => {
      const files = join(plane.directory, namespace)
      await plane.run('flockmq', 'init', files, '--tls')
      const fromFiles = ['api-token', 'cluster-secret', 'tls-cert.pem', 'tls-key.pem']
      await kubectl('create secret generic flockmq-init', ...fromFiles.map((name) => `--from-file=${files}/${name}`))
      await install(
        released,
        PENDING,
        '--set=init.secretName=flockmq-init',
        `--set-file=init.config=${files}/flockmq.yml`,
      )
      const { data } = await get('secret/flockmq-config')
      await expectRefusal('did you mean log.level?', '--set=config.log.levl=debug')
      await expectRefusal(
        'must be one of error, warn',
        '--set=extraEnv[0].name=FLOCKMQ_LOG_LEVEL,extraEnv[0].value=loud',
      )
      // The check does not mount the Secret of `tls`.
      await upgrade('--set=config.log.level=debug,tls.secretName=later')
      expect((await get('secret/flockmq-config')).data).toMatchObject(data)
      expect(await names('job')).toEqual([])
      // It has the variables of the nodes, and leaves a Secret that does not exist yet to them.
      const reference = 'extraEnv[0].valueFrom.secretKeyRef'
      await upgrade(
        `--set=config.node.zone=$\{LATER},extraEnv[0].name=LATER,${reference}.name=later,${reference}.key=zone`,
      )
      await upgrade(`--set=config.node.zone=$\{K8S_NODE_NAME}`, '--set-json=extraEnv=[]')

      // A rollout does not proceed past a pending pod.
      await kubectl('delete pod -l app.kubernetes.io/name=flockmq')
      await expectRefusal('did you mean log.level?', '--set=config.log.levl=debug')
      await helm('rollback', 'flockmq')
      await unrelated()
      const texts = Object.values((await get('secret/flockmq-config')).data)
      expect(texts).not.toContain(data['flockmq.yml'])
    })

    test('the chart installs as a dependency with a condition, and keeps its name', async () => {
      const parent = join(plane.directory, namespace)
      mkdirSync(parent)
      cpSync(CHART, join(parent, 'charts/flockmq'), { recursive: true })
      const dependencies = [{ name: 'flockmq', version: '*', condition: 'flockmq.enabled' }]
      const chart = { apiVersion: 'v2', name: 'plant', version: '1.0.0', dependencies }
      plane.write(`${namespace}/Chart.yaml`, JSON.stringify(chart))
      const flockmq = {
        enabled: true,
        fullnameOverride: 'broker',
        fixedUser: false,
        podLabels: { team: 'iot' },
        resources: { requests: { cpu: '101' } },
        service: {
          type: 'LoadBalancer',
          loadBalancerClass: 'example.com/lb',
          loadBalancerSourceRanges: ['10.0.0.0/8'],
        },
      }
      plane.write(`${namespace}/values.yaml`, JSON.stringify({ flockmq }))
      await kubectl(`label namespace ${namespace} pod-security.kubernetes.io/enforce=restricted`)
      await helm('install', 'plant', parent)
      await until(async () => expect(await names('pod -l team=iot')).toHaveLength(3))
      expect((await get('service/broker')).spec).toMatchObject(flockmq.service)
      await helm('upgrade', 'plant', parent, '--set=flockmq.config.log.level=debug')
      await expect(helm('upgrade', 'plant', parent, '--set=flockmq.fullnameOverride=other')).rejects.toThrow(
        'fullnameOverride cannot change',
      )
    })

    test('brokers under load survive an upgrade from the released chart and a mistyped key, and end on uninstall', async () => {
      await install(released, withUsers)
      await rolledOut()
      const load = plane.spawn(process.execPath, 'test/deploy/kubernetes/load.js')
      await load.waitFor(/started/)
      await upgrade()
      await rolledOut()

      const mistake = '--set=config.log.levl=debug'
      await expectRefusal('did you mean log.level?', mistake)
      await upgrade(mistake, '--no-hooks')
      await until(async () => expect((await containerOf('flockmq-2')).restartCount).toBeGreaterThan(0))
      await kubectl('annotate pod/flockmq-0 crash=1')
      await until(async () => expect(await containerOf('flockmq-0')).toMatchObject({ restartCount: 1, ready: true }))

      await helm('rollback', 'flockmq', '2')
      await kubectl('delete pod/flockmq-2 --wait=false')
      await rolledOut()
      load.kill('SIGTERM')
      await until(() => expect(load.stdout).toMatch(/^[1-9]\d* of \d+ acknowledged, and all received/m))

      await helm('uninstall', 'flockmq')
      await until(async () => expect(await names('pod -l app.kubernetes.io/name=flockmq')).toEqual([]))
      expect(plane.logs(namespace)).toMatch(
        /Stopped waiting: flockmq-ready\.\S+\.svc\.plant\.internal\. has no address/,
      )
    })
  })
})
