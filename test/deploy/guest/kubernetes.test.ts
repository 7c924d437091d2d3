/** Runs the chart and the image under a real kubelet, in the guest. The tests are the steps of one scenario. */
import { cpSync } from 'node:fs'
import { join } from 'node:path'
import { connectAsync, type IClientOptions } from 'mqtt'
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest'
import { shellQuote } from '../../../src/base/text/shell-quote.ts'
import { flockmqOnPath } from '../../modules/cli/shell.ts'
import { until } from '../../support/wait.ts'
import { skipsWithout } from '../programs.ts'
import { LOGIN, usersFile } from '../runbook.ts'
import { Guest } from './guest.ts'
import { buildImages } from './images.ts'
import { commandsOf, endpointOf, expectLimitedNode, MEMORY_MIB, TLS_PORT } from './recipe.ts'
import { GUEST_MS_MAX, onHost, skipsGuest } from './tools.ts'

const CONTROL_PLANE = ['etcd', 'kube-apiserver', 'kube-controller-manager', 'kube-scheduler', 'coredns']
const PROGRAMS = [...CONTROL_PLANE, 'kubelet', 'kube-proxy', 'kubectl', 'helm']
/** These let three pods share the guest's one core. */
const SMALL = `--set antiAffinity=preferred,resources.requests.cpu=100m,resources.requests.memory=${MEMORY_MIB}Mi,resources.limits.memory=${MEMORY_MIB}Mi`
/** In the guest's time, and far below the day for which the preStop hook may wait. */
const TIMEOUT = '--timeout=5m'
const PERSISTENT = { clean: false, properties: { sessionExpiryInterval: 86_400 } }

describe.skipIf(skipsGuest() || skipsWithout(...PROGRAMS))('under a real kubelet', { timeout: GUEST_MS_MAX }, () => {
  let guest: Guest
  const shell = (script: string) => guest.shell(`cd /mnt; DIR=/mnt/init REGISTRY=localhost\n${script}`)
  const manual = (heading: string) => commandsOf('operations/kubernetes', heading)[0]
  const flockmq = (words: string) => shell(`kubectl exec flockmq-0 -- flockmq ${words}`)
  const ofPods = (path: string) => shell(`kubectl get pods -o jsonpath='{.items[*].${path}}'`)

  beforeAll(async () => {
    guest = new Guest()
    await buildImages(guest.files)
    cpSync('deploy', join(guest.files, 'deploy'), { recursive: true })
    cpSync('test/deploy/guest/start-kubernetes', join(guest.files, 'start-kubernetes'))
    for (const name of PROGRAMS) {
      cpSync(await onHost('sh', '-c', `command -v ${name}`), join(guest.files, 'bin', name), { dereference: true })
    }
    // The manual runs this command on the operator's machine.
    const path = await flockmqOnPath(join(guest.files, '..'))
    await onHost('env', `PATH=${path}`, `DIR=${guest.files}/init`, 'sh', '-c', manual('Create the files'))
    await guest.boot([TLS_PORT])
    const [, image] = /docker push (.*)/.exec(manual('Install'))!
    await shell(`./start-kubernetes\nctr --namespace k8s.io images tag docker.io/library/flockmq:latest ${image}`)
  }, GUEST_MS_MAX)

  afterEach(async ({ task }) => {
    if (task.result?.state !== 'fail') return
    const logs = 'kubectl get pods,events; journalctl -n 30 -u kubelet; tail -n 30 /var/log/containers/*'
    console.error((await guest.run(`set +e; ${logs}`)).stdout)
  })

  afterAll(() => guest.end())

  test("the manual's installation gives three ready pods, which know their zone", async () => {
    await shell(manual('Store the files in a Secret'))
    const options = `${SMALL} --set service.type=NodePort,zone.rbac=true`
    await shell(manual('Start with Helm').replace('\nkubectl rollout status', ` ${options}$& ${TIMEOUT}`))
    expect(await ofPods('status.containerStatuses[0].ready')).toBe('true true true')
    expect(await shell('kubectl logs flockmq-0')).toMatch(/"zone":"zone-a".*"from":"machine"/)
  })

  test('a node runs without privileges, and detects its memory limit', async () => {
    const pid = await shell("pgrep --oldest --full 'main.js start'")
    await expectLimitedNode(guest, pid)
    const status = await shell(`cat /proc/${pid}/status`)
    for (const line of ['Uid:\t1000\t', 'CapBnd:\t0000000000000000', 'NoNewPrivs:\t1', 'Seccomp:\t2']) {
      expect(status).toContain(line)
    }
    expect(await shell(`grep '^overlay / ' /proc/${pid}/mounts`)).toContain(' ro,')
  })

  test('a message reaches its subscriber through the service, after a pod has been replaced', async () => {
    const { url, ...tls } = await endpointOf(guest, '/mnt/init/tls-ca.pem')
    const password = await flockmq('users add app --role backend --generate')
    const connect = (options: IClientOptions) =>
      connectAsync(
        url,
        { ...tls, username: 'app', password, protocolVersion: 5, reconnectPeriod: 0, ...options },
        false,
      )
    const subscriber = { clientId: 'subscriber', ...PERSISTENT }
    const before = await connect(subscriber)
    await before.subscribeAsync('devices/#', { qos: 1 })
    await before.endAsync()
    const publisher = await connect({})
    await publisher.publishAsync('devices/1', 'stored', { qos: 1 })
    await publisher.endAsync()

    await shell(`kubectl delete pod flockmq-1 ${TIMEOUT}\nkubectl rollout status statefulset/flockmq ${TIMEOUT}`)

    const received: string[] = []
    const after = await connect({
      ...subscriber,
      customHandleAcks(_topic, payload, _packet, done) {
        received.push(String(payload))
        done(0)
      },
    })
    await until('the message arrives', () => received.includes('stored')).finally(() => after.endAsync(true))
    expect(await ofPods('status.containerStatuses[0].restartCount')).toBe('0 0 0')
  })

  test('the preStop hooks end on uninstall, when the ready service no longer resolves', async () => {
    // A finalizer keeps the status of a deleted pod.
    const setFinalizers = (list: string) =>
      shell(`kubectl patch pod flockmq-{0..2} --type=merge -p '{"metadata":{"finalizers":${list}}}'`)
    await setFinalizers('["flockmq/test"]')
    await shell(`helm uninstall flockmq
      kubectl wait pods --all --for=jsonpath='{.status.containerStatuses[0].state.terminated.reason}' ${TIMEOUT}`)
    expect(await ofPods('status.containerStatuses[0].state.terminated.exitCode')).toBe('0 0 0')
    expect(await shell('kubectl get events')).not.toContain('FailedPreStopHook')
    const lookups = await shell("journalctl -o cat -u coredns | grep ' flockmq-ready'")
    expect(lookups).toMatch(/ flockmq-ready\.default\.svc\.cluster\.local\. .* NXDOMAIN/)
    expect(lookups).not.toContain('SERVFAIL')
    await setFinalizers('null')
  })

  test('without `init`, a pod reads its ConfigMap and the users in its Secret', async () => {
    await shell(`echo ${shellQuote(await usersFile())} > users.yml
      helm install plain deploy/helm/flockmq ${SMALL} --set-file auth.users=users.yml \\
        --set fullnameOverride=plain,replicaCount=1,image.repository=$REGISTRY/flockmq
      kubectl rollout status statefulset/plain ${TIMEOUT}`)
    const client = (verb: string) =>
      `kubectl exec plain-0 -- flockmq ${verb} --url mqtt://127.0.0.1:1883 -u ${LOGIN.username} -P ${shellQuote(LOGIN.password)} -t note --qos 1`
    expect(await shell(`${client('pub')} --retain -m hello\n${client('sub')} --count 1`)).toContain('hello')
  })
})
