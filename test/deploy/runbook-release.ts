/**
 * Carries out the `helm` and `kubectl` commands of the manual on local processes. `helm template` renders each revision,
 * and directories stand in for the volume claims. A command that it does not know fails.
 */
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { json } from 'node:stream/consumers'
import { expect } from 'vitest'
import { openHttp } from '../../src/command/http.ts'
import type { CliProcess, Finished } from '../modules/cli/run-cli.ts'
import { spawnShell } from '../modules/cli/shell.ts'
import { until, WAIT_MS_MAX } from '../support/wait.ts'
import { type Document, manifests } from './examples.ts'
import { CHART, helm } from './helm.ts'
import { mountedFiles, type Placement, type Pod, Pods } from './pods.ts'

/** Replaces the default ports in manifests with those of a configuration. */
function withPorts(text: string, { cluster, rpc, api, mqtt: { listeners } }: Document): string {
  const sections: Document = { 7946: cluster, 7947: rpc, 8091: api, 8883: listeners.tls }
  return text.replaceAll(/\b\d{4}\b/g, (port) => sections[port]?.port ?? port)
}

export class Release {
  /** The processes of the pods that are up. */
  readonly running = new Map<string, CliProcess>()
  pods!: Pods
  placement: Placement = {}
  /** The `$DIR` of the manual, for the files of `flockmq init`. */
  readonly initDirectory: string
  readonly #directory: string
  readonly #path: string
  readonly #values: Document
  /** The `--set` options of all revisions. */
  readonly #flags: string[] = []
  /** The Secrets that outlive a release, like the volumes. */
  readonly #secrets = new Map<string, Document>()
  #documents = new Map<string, Document>()
  #backup = ''
  #job: Promise<Finished> | undefined

  constructor(directory: string, path: string, values: Document) {
    this.#directory = directory
    this.initDirectory = join(directory, 'broker')
    this.#path = path
    this.#values = values
  }

  /** Runs each line of a code block, and returns the output. */
  async follow(step: string): Promise<string> {
    let output = ''
    for (const line of step
      .trim()
      .replaceAll(/\\\n */g, '')
      .split('\n')) {
      const finished = await this.#run(line.replaceAll('$DIR', this.initDirectory).replaceAll('$REGISTRY', 'registry'))
      if (!finished) continue
      // The backup that is salvaged from a member of a cluster never counts as complete.
      expect(finished.code, `${line}\n${finished.stdout}${finished.stderr}`).toBe(line.includes(' salvage ') ? 4 : 0)
      output += finished.stdout
    }
    return output
  }

  async #run(line: string): Promise<Finished | undefined> {
    const commands: [RegExp, (...words: string[]) => unknown][] = [
      [/^flockmq /, () => spawnShell(line, { PATH: this.#path }).finished],
      [
        /^helm install flockmq deploy\/helm\/flockmq(?: -f values.yml)?((?: --set\S* \S+)*)$/,
        (set) => this.#render(set),
      ],
      [/^helm upgrade flockmq deploy\/helm\/flockmq --reuse-values( --set \S+)$/, (set) => this.#render(set)],
      [
        /^kubectl create secret generic (\S+)((?: --from-file=\S+)+)$/,
        (name, files) => this.#createSecret(name, files),
      ],
      [/^sed "s\|image: [^"]+" (\S+) \| kubectl apply -f -$/, (file) => this.#applyFile(file)],
      [/^kubectl delete -f (\S+)$/, (file) => this.#deleteFile(file)],
      [/^kubectl delete statefulset flockmq$/, () => this.#deleteStatefulSet()],
      [/^kubectl delete pvc -l (\S+)=flockmq$/, (label) => this.#deleteClaims(label, label, 'flockmq')],
      [/^kubectl patch (configmap|cronjob) (\S+) -p '(.*)'$/, (kind, name, patch) => this.#patch(kind, name, patch)],
      [/^helm get values flockmq -o yaml > values.yml$/, () => {}],
      [/^helm uninstall flockmq$/, () => this.#uninstall()],
      [/^kubectl delete pvc -l '(\S+)=flockmq,(\S+) in \((\S+)\)'$/, (...words) => this.#deleteClaims(...words)],
      [
        /^kubectl delete statefulset (\S+) --cascade=orphan$/,
        (set) => void this.#documents.delete(`StatefulSet/${set}`),
      ],
      [/^kubectl delete pod (\S+)$/, (name) => this.stop(name, 'SIGTERM')],
      [/^kubectl create job first-backup --from=cronjob\/flockmq-backup$/, () => this.#startJob()],
      [/^kubectl wait --for=condition=complete job\/first-backup /, () => this.#job!],
      [/^kubectl rollout status statefulset(?:\/flockmq| -l app.kubernetes.io\/instance=flockmq)$/, () => this.ready()],
      [/^kubectl rollout status deploy\/(\S+)$/, (name) => void this.#deployment(name)],
      [/^kubectl exec deploy\/(\S+) -- (.*)$/, (name, rest) => this.#exec(this.#deployment(name), rest)],
      [/^kubectl exec (?:-i )?(\S+) -- (.*)$/, (name, rest) => this.pod(name).exec(rest).finished],
      [/^BACKUP=(\S+)$/, (file) => void (this.#backup = file)],
    ]
    const [pattern, run] = commands.find(([each]) => each.test(line)) ?? expect.unreachable(`Unknown command: ${line}`)
    return (await run(...pattern.exec(line)!.slice(1))) as Finished | undefined
  }

  pod(name: string): Pod {
    return this.pods.all.find((each) => each.name === name)!
  }

  get mqttUrl(): string {
    return `mqtt://${this.pods.behind('flockmq')[0]!.ip}:${this.#values.config.mqtt.listeners.tcp.port}`
  }

  async api({ ip, name }: Pod, route: string): Promise<Document> {
    const hasInit = this.#secrets.has('Secret/flockmq-init')
    const token = this.#secret({ name: hasInit ? 'flockmq-init' : 'flockmq', key: 'api-token' }).trim()
    const response = await openHttp(`${hasInit ? 'https' : 'http'}://${ip}:${this.#values.config.api.port}${route}`, {
      method: 'GET',
      headers: { authorization: `Bearer ${token}` },
      body: null,
      signal: AbortSignal.timeout(WAIT_MS_MAX),
      cert: join(this.#directory, name, 'init/tls-cert.pem'),
    })
    return await json(response)
  }

  async ready(pods = this.pods.all): Promise<void> {
    await until(async () => {
      for (const pod of pods) expect(await this.api(pod, '/readyz')).toMatchObject({ ready: true })
    })
  }

  /** Starts the missing pods of the StatefulSets, as their controller does. */
  reconcile(): void {
    for (const pod of this.pods.all) if (!this.running.has(pod.name)) this.running.set(pod.name, pod.start())
  }

  async stop(name: string, signal: NodeJS.Signals = 'SIGKILL'): Promise<void> {
    const process = this.running.get(name)
    this.running.delete(name)
    process?.kill(signal)
    await process?.finished
  }

  async loseVolume(name: string): Promise<void> {
    await this.stop(name)
    rmSync(join(this.#directory, name, 'node'), { recursive: true, force: true, maxRetries: 5 })
  }

  /** Runs the CronJob once, with the attempts that it allows. Returns null if it is suspended. */
  async scheduledBackup(): Promise<Finished | null> {
    const { suspend, jobTemplate } = this.#documents.get('CronJob/flockmq-backup').spec
    const { spec } = jobTemplate.spec.template
    if (suspend) return null
    for (let failures = 0; ; failures++) {
      const finished = await this.#exec(spec, `flockmq ${spec.containers[0].args.join(' ')}`)
      if (finished.code === 0 || failures === jobTemplate.spec.backoffLimit) return finished
    }
  }

  #startJob(): void {
    this.#job = this.scheduledBackup().then((finished) => finished!)
  }

  #createSecret(name: string, flags: string): void {
    const data: Record<string, string> = {}
    for (const [, key, file] of flags.matchAll(/--from-file=(?:([\w.]+)=)?"(\S+)"/g)) {
      data[key ?? basename(file!)] = readFileSync(file!, 'base64')
    }
    this.#secrets.set(`Secret/${name}`, { kind: 'Secret', data })
  }

  async #render(flags: string): Promise<void> {
    this.#flags.push(...flags.replaceAll('"', '').split(' ').slice(1))
    this.#apply(manifests(await helm(['template', 'flockmq', CHART, ...this.#flags], this.#values)))
  }

  /** Applies manifests with the ports of the values. As with `kubectl apply`, the keys that a patch has added stay. */
  #applyFile(file: string): void {
    const applied = manifests(withPorts(readFileSync(file, 'utf8'), this.#values.config))
    for (const [key, document] of applied) document.data &&= { ...this.#documents.get(key)?.data, ...document.data }
    this.#apply(new Map([...this.#documents, ...applied]))
  }

  #deleteFile(file: string): void {
    for (const key of manifests(readFileSync(file, 'utf8')).keys()) expect(this.#documents.delete(key)).toBe(true)
  }

  #patch(kind: string, name: string, patch: string): void {
    const [, document] = [...this.#documents].find(([key]) => key.toLowerCase() === `${kind}/${name}`)!
    for (const [field, value] of Object.entries(JSON.parse(patch))) Object.assign(document[field], value)
  }

  async #deleteStatefulSet(): Promise<void> {
    await Promise.all([...this.running.keys()].map((name) => this.stop(name)))
    this.#documents.delete('StatefulSet/flockmq')
  }

  #apply(documents: Map<string, Document>): void {
    const before = this.#documents
    this.#documents = documents
    for (const [key, document] of this.#documents) {
      const isKept = /helm.sh\/(hook|resource-policy)/.test(JSON.stringify(document.metadata))
      if (document.kind === 'Secret' && isKept && !this.#secrets.has(key)) this.#secrets.set(key, document)
      if (document.kind === 'PersistentVolumeClaim') mkdirSync(this.#claim(document.metadata.name), { recursive: true })
      // No upgrade in the runbook may restart the nodes.
      if (document.kind === 'StatefulSet' && before.has(key)) expect(document).toEqual(before.get(key))
    }
    this.#deleteUnkept(before)
    if (this.running.size === 0)
      this.pods = new Pods(
        new Map([...this.#documents, ...this.#secrets]),
        this.#directory,
        this.#path,
        () => this.placement,
      )
    this.reconcile()
  }

  async #uninstall(): Promise<void> {
    await Promise.all([...this.running.keys()].map((name) => this.stop(name)))
    const before = this.#documents
    this.#documents = new Map()
    this.#deleteUnkept(before)
  }

  #deleteUnkept(before: Map<string, Document>): void {
    for (const [key, { kind, metadata }] of before) {
      if (kind !== 'PersistentVolumeClaim' || this.#documents.has(key)) continue
      if (metadata.annotations?.['helm.sh/resource-policy'] !== 'keep')
        rmSync(this.#claim(metadata.name), { recursive: true })
    }
  }

  /** The claims of a StatefulSet have the labels of its selector. */
  async #deleteClaims(...[instance, label, values]: string[]): Promise<void> {
    for (const { name, labels } of this.pods.all) {
      if (labels[instance!] === 'flockmq' && values!.split(',').includes(labels[label!])) await this.loseVolume(name)
    }
  }

  #deployment(name: string): Document {
    return this.#documents.get(`Deployment/${name}`).spec.template.spec
  }

  #claim(name: string): string {
    return join(this.#directory, name.replace(/^data-/, ''))
  }

  #secret({ name, key }: Document): string {
    return atob(this.#secrets.get(`Secret/${name}`).data[key])
  }

  /** Runs a command line in a pod that is no node, with its environment and its claims. */
  #exec({ containers: [container], volumes }: Document, line: string): Promise<Finished> {
    const mounted = (text: string) => text.replaceAll('/etc/flockmq', join(this.#directory, 'tool'))
    rmSync(mounted('/etc/flockmq'), { recursive: true, force: true })
    for (const [file, text] of mountedFiles({ containers: [container], volumes }, this.#secrets)) {
      mkdirSync(dirname(mounted(file)), { recursive: true })
      writeFileSync(mounted(file), text)
    }
    let local = mounted(line)
    for (const { name, mountPath } of container.volumeMounts) {
      const claim = volumes.find((volume: Document) => volume.name === name).persistentVolumeClaim
      if (claim) local = local.replaceAll(` ${mountPath}`, ` ${this.#claim(claim.claimName)}`)
    }
    // A path that is not mounted must not be used on this machine.
    expect(local.replaceAll(this.#directory, '')).not.toContain('/var/')
    const env: Record<string, string> = { PATH: this.#path, BACKUP: this.#backup }
    for (const { name, value, valueFrom } of container.env)
      env[name] = mounted(value ?? this.#secret(valueFrom.secretKeyRef))
    const api = new URL(env.FLOCKMQ_API_URL!)
    api.hostname = this.pods.behind(api.hostname)[0]!.ip
    return spawnShell(local, { ...env, FLOCKMQ_API_URL: api.origin }).finished
  }
}
