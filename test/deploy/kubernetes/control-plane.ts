/**
 * The real etcd, API server and controllers, in a network namespace that has only loopback. Every command runs in that
 * namespace with its own kubeconfig, so none can reach another cluster. kubelet.js runs the pods.
 */
import { generateKeyPairSync, randomUUID } from 'node:crypto'
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type CliProcess, endAll, spawnCommand } from '../../modules/cli/run-cli.ts'
import { flockmqOnPath } from '../../modules/cli/shell.ts'
import { until } from '../../support/wait.ts'

const CONTROLLERS = 'statefulset,job,garbagecollector,serviceaccount'

export class ControlPlane {
  readonly directory = mkdtempSync(join(tmpdir(), 'flockmq-kubernetes-'))
  readonly #kubeconfig = join(this.directory, 'kubeconfig')
  readonly #servers: CliProcess[] = []
  #enter: string[] = []
  #path = ''

  async start(): Promise<void> {
    const { directory } = this
    this.#path = await flockmqOnPath(directory)
    const holder = spawnCommand(['unshare', '--net', 'sh', '-c', 'ip link set lo up && echo up && exec sleep infinity'])
    await holder.waitFor(/up/)
    this.#enter = ['nsenter', `--net=/proc/${holder.child.pid}/ns/net`]

    const token = randomUUID()
    const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' })
    const key = this.write('accounts.key', String(privateKey.export({ type: 'sec1', format: 'pem' })))
    const cluster = { server: 'https://127.0.0.1:6443', 'certificate-authority': join(directory, 'apiserver.crt') }
    const kubeconfig = {
      clusters: [{ name: 'test', cluster }],
      users: [{ name: 'test', user: { token } }],
      contexts: [{ name: 'test', context: { cluster: 'test', user: 'test' } }],
      'current-context': 'test',
    }
    this.write('kubeconfig', JSON.stringify({ apiVersion: 'v1', kind: 'Config', ...kubeconfig }))

    const etcd = 'http://127.0.0.1:2379'
    this.#serve('etcd', {
      'data-dir': join(directory, 'etcd'),
      'listen-client-urls': etcd,
      'advertise-client-urls': etcd,
      'listen-peer-urls': 'http://127.0.0.1:2380',
    })
    this.#serve('kube-apiserver', {
      'etcd-servers': etcd,
      'bind-address': '127.0.0.1',
      'advertise-address': '127.0.0.1',
      'endpoint-reconciler-type': 'none',
      'cert-dir': directory,
      'token-auth-file': this.write('tokens.csv', `${token},admin,admin,system:masters\n`),
      'service-account-issuer': 'test',
      'service-account-key-file': key,
      'service-account-signing-key-file': key,
      'service-cluster-ip-range': '10.96.0.0/16',
      'kubelet-preferred-address-types': 'InternalIP',
      // Both need progress notifications, which conda-forge's etcd lacks.
      'watch-cache': 'false',
      'feature-gates': 'WatchList=false',
    })
    await until('the API server is ready', async () => {
      for (const { exitReport } of this.#servers) if (exitReport) throw new Error(exitReport)
      return (await this.spawn('kubectl', 'get', '--raw=/readyz').finished).code === 0
    })
    this.#serve('kube-controller-manager', {
      kubeconfig: this.#kubeconfig,
      controllers: CONTROLLERS,
      'leader-elect': 'false',
      'secure-port': '0',
    })
    // The pods end with the stand-in, because it is the first process of their namespace.
    const isolate = ['--pid', '--kill-child', '--mount-proc']
    const kubelet = this.spawn(
      'unshare',
      ...isolate,
      process.execPath,
      'test/deploy/kubernetes/kubelet.js',
      directory,
      token,
    )
    this.#servers.push(kubelet)
    await kubelet.waitFor(/ready/)
  }

  async stop(): Promise<void> {
    await endAll()
    rmSync(this.directory, { recursive: true, force: true, maxRetries: 5 })
  }

  write(name: string, content: string): string {
    writeFileSync(join(this.directory, name), content)
    return join(this.directory, name)
  }

  spawn(...words: string[]): CliProcess {
    const env = { PATH: this.#path, HOME: this.directory, KUBECONFIG: this.#kubeconfig }
    const clean = ['env', '-i', ...Object.entries(env).map((entry) => entry.join('='))]
    return spawnCommand(words, { prefix: [...this.#enter, ...clean] })
  }

  /** Returns the output of a command, or throws it if the command fails. */
  async run(...words: string[]): Promise<string> {
    const { code, stdout, stderr } = await this.spawn(...words).finished
    if (code !== 0) throw new Error(`${stdout}${stderr}`)
    return stdout
  }

  /** The last lines of the servers, and of the pods in a namespace. */
  logs(namespace: string): string {
    const files = readdirSync(this.directory).filter((name) => name.startsWith(`${namespace}.`))
    const pods = files.map((name) => `--- ${name}\n${readFileSync(join(this.directory, name), 'utf8').slice(-3_000)}`)
    return [...this.#servers.map(({ stderr }) => `---\n${stderr.slice(-1_000)}`), ...pods].join('\n')
  }

  #serve(program: string, flags: Record<string, string>): void {
    this.#servers.push(this.spawn(program, ...Object.entries(flags).map(([name, value]) => `--${name}=${value}`)))
  }
}
