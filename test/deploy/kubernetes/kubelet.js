// Stands in for the scheduler, the kubelet, the cluster's DNS and kube-proxy. It runs inside the namespace of
// control-plane.ts, and polls the API server. A container is a local process with a loopback address in place of 0.0.0.0,
// and directories in place of its mounts. Only the readiness probe runs, and only over HTTP.
import { spawn } from 'node:child_process'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { appendFileSync, existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { createServer, request } from 'node:https'
import { connect, createServer as createTcpServer } from 'node:net'
import { dirname, join } from 'node:path'
import { pipeline } from 'node:stream'
import { json } from 'node:stream/consumers'
import { setTimeout as delay } from 'node:timers/promises'

const [directory, token] = process.argv.slice(2)
const POLL_MS = 1_000
const RESTART_MS = 5_000
const MACHINE = { name: 'machine', cpus: 100, port: 10_250 }
/** Not Kubernetes' default, which the chart must not assume. */
const DOMAIN = 'svc.plant.internal'
const RCODE = { ok: 0, servfail: 2, nxdomain: 3 }
const [cert, key] = ['crt', 'key'].map((type) => readFileSync(join(directory, `apiserver.${type}`)))

/** The pods on this machine, by uid. */
const pods = new Map()
let services = []
/** The data of the Secrets and ConfigMaps, by `kind/namespace/name`. */
let sources = new Map()
let addressCount = 0

async function api(method, path, body) {
  const type = method === 'PATCH' ? 'application/merge-patch+json' : 'application/json'
  const text = JSON.stringify(body) ?? ''
  const headers = { authorization: `Bearer ${token}`, 'content-type': type, 'content-length': Buffer.byteLength(text) }
  const sent = request(`https://127.0.0.1:6443/api/v1/${path}`, { method, headers, ca: cert }).end(text)
  const result = await json((await once(sent, 'response'))[0])
  if (result.status === 'Failure') throw new Error(`${method} ${path}: ${result.message}`)
  return result
}

const pathOf = ({ metadata }) => `namespaces/${metadata.namespace}/pods/${metadata.name}`
const logOf = (namespace, name) => join(directory, `${namespace}.${name}.log`)

class Pod {
  ip = `127.0.43.${++addressCount}`
  isReady = false
  #process = null
  #hook = null
  #exitCode = null
  #startsAtMs = 0
  #starts = 0
  #crashes
  #reported = ''

  constructor(manifest) {
    this.manifest = manifest
    this.container = manifest.spec.containers[0]
    this.root = join(directory, 'pods', manifest.metadata.uid)
    const { namespace } = manifest.metadata
    mkdirSync(this.root, { recursive: true })
    const search = `search ${namespace}.${DOMAIN} ${DOMAIN} factory.example`
    writeFileSync(join(this.root, 'resolv.conf'), `${search}\nnameserver 127.0.0.1\noptions ndots:5\n`)
  }

  async sync() {
    const { metadata, spec } = this.manifest
    if (metadata.deletionTimestamp) return await this.#terminate()
    // A test crashes the container by changing this annotation.
    const crashes = metadata.annotations?.crash
    if (crashes !== this.#crashes) this.#process?.kill('SIGKILL')
    this.#crashes = crashes
    const hasEnded = spec.restartPolicy === 'Never' && this.#exitCode !== null
    if (!hasEnded && this.#mount() && !this.#process && Date.now() >= this.#startsAtMs) this.#start()
    this.isReady = this.#process !== null && (await this.#probe())
    await this.#report(hasEnded ? (this.#exitCode === 0 ? 'Succeeded' : 'Failed') : 'Running')
  }

  kill() {
    this.#process?.kill('SIGKILL')
    if (this.#hook?.exitCode === null && this.#hook.signalCode === null) process.kill(-this.#hook.pid, 'SIGKILL')
  }

  #local(text) {
    const { namespace, name } = this.manifest.metadata
    const claim = join(directory, 'claims', namespace, name)
    return text
      .replaceAll('/etc/flockmq', this.root)
      .replaceAll('/var/lib/flockmq', claim)
      .replaceAll('0.0.0.0', this.ip)
  }

  #source(kind, name) {
    return sources.get(`${kind}/${this.manifest.metadata.namespace}/${name}`)
  }

  /** Writes the files of the Secrets and ConfigMaps. Returns false if one is missing. */
  #mount() {
    for (const { name, mountPath, subPath } of this.container.volumeMounts) {
      const { secret, configMap } = this.manifest.spec.volumes.find((volume) => volume.name === name)
      if (!secret && !configMap) continue
      const data = secret ? this.#source('secrets', secret.secretName) : this.#source('configmaps', configMap.name)
      if (!data && !(secret ?? configMap).optional) return false
      const { items = Object.keys(data ?? {}).map((key) => ({ key, path: key })) } = secret ?? configMap
      for (const { key, path: entry } of items) {
        const text = data[key]
        if (text === undefined) return false
        if (subPath && subPath !== entry) continue
        const file = this.#local(subPath ? mountPath : join(mountPath, entry))
        const content = subPath ? this.#local(text) : text
        if (existsSync(file) && readFileSync(file, 'utf8') === content) continue
        mkdirSync(dirname(file), { recursive: true })
        writeFileSync(`${file}.new`, content, { mode: 0o640 })
        renameSync(`${file}.new`, file)
      }
    }
    return true
  }

  #spawn(command) {
    const { namespace, name } = this.manifest.metadata
    const fields = { 'metadata.name': name, 'status.podIP': this.ip, 'spec.nodeName': MACHINE.name }
    const env = { PATH: process.env.PATH }
    for (const { name: variable, value, valueFrom: { fieldRef, secretKeyRef } = {} } of this.container.env) {
      const secret = secretKeyRef && this.#source('secrets', secretKeyRef.name)?.[secretKeyRef.key]
      env[variable] = this.#local(value ?? secret ?? fields[fieldRef?.fieldPath] ?? '')
    }
    const enter = ['--mount', 'sh', '-c', 'mount --bind "$0" /etc/resolv.conf && exec "$@"', `${this.root}/resolv.conf`]
    const child = spawn('unshare', [...enter, ...command.map((word) => this.#local(word))], { env, detached: true })
    for (const output of [child.stdout, child.stderr]) {
      output.on('data', (text) => appendFileSync(logOf(namespace, name), text))
    }
    return child
  }

  #start() {
    const { command = ['flockmq'], args = [] } = this.container
    this.#starts++
    this.#process = this.#spawn([...command, ...args]).on('close', (code) => {
      this.#process = null
      this.#exitCode = code ?? 137
      this.#startsAtMs = Date.now() + RESTART_MS
    })
  }

  async #probe() {
    const probe = this.container.readinessProbe?.httpGet
    if (!probe) return true
    const { containerPort } = this.container.ports.find(({ name }) => name === probe.port)
    const signal = AbortSignal.timeout(2_000 * this.container.readinessProbe.failureThreshold)
    return await fetch(`http://${this.ip}:${containerPort}${probe.path}`, { signal }).then(
      (response) => response.text().then(() => response.ok),
      () => false,
    )
  }

  async #report(phase) {
    const { name, image } = this.container
    const state = this.#process ? { running: {} } : { terminated: { exitCode: this.#exitCode ?? 0 } }
    const container = {
      name,
      image,
      imageID: '',
      ready: this.isReady,
      restartCount: Math.max(this.#starts - 1, 0),
      state,
    }
    const summary = JSON.stringify([phase, container])
    if (summary === this.#reported) return
    const ready = { type: 'Ready', status: this.isReady ? 'True' : 'False', lastTransitionTime: new Date() }
    const status = { phase, podIP: this.ip, conditions: [ready], containerStatuses: [container] }
    await api('PATCH', `${pathOf(this.manifest)}/status`, { metadata: { uid: this.manifest.metadata.uid }, status })
    this.#reported = summary
  }

  /** Runs the preStop hook, then sends SIGTERM, and removes the pod once its container has exited. */
  async #terminate() {
    this.isReady = false
    const stop = () => this.#process?.kill('SIGTERM')
    const preStop = this.container.lifecycle?.preStop.exec.command
    if (!this.#process) {
      this.kill()
      const preconditions = { uid: this.manifest.metadata.uid }
      await api('DELETE', pathOf(this.manifest), { gracePeriodSeconds: 0, preconditions })
    } else if (preStop) this.#hook ??= this.#spawn(preStop).on('exit', stop)
    else stop()
  }
}

async function sync() {
  const found = new Map()
  for (const kind of ['secrets', 'configmaps']) {
    const { items } = await api('GET', `${kind}?labelSelector=owner!=helm`)
    for (const { metadata, data = {} } of items) {
      const entries = Object.entries(data).map(([name, value]) => [name, kind === 'secrets' ? atob(value) : value])
      found.set(`${kind}/${metadata.namespace}/${metadata.name}`, Object.fromEntries(entries))
    }
  }
  sources = found
  services = (await api('GET', 'services')).items
  const { items } = await api('GET', 'pods')
  for (const [uid, pod] of pods) {
    if (items.some(({ metadata }) => metadata.uid === uid)) continue
    pod.kill()
    pods.delete(uid)
  }
  await Promise.all(items.map((manifest) => syncPod(manifest).catch(({ message }) => console.error(message))))
}

async function syncPod(manifest) {
  const { metadata, spec } = manifest
  if (spec.nodeName) {
    if (!pods.has(metadata.uid)) pods.set(metadata.uid, new Pod(manifest))
    await Object.assign(pods.get(metadata.uid), { manifest }).sync()
  } else if (!(Number(spec.containers[0].resources.requests?.cpu) > MACHINE.cpus)) {
    await api('POST', `${pathOf(manifest)}/binding`, {
      metadata: { name: metadata.name },
      target: { name: MACHINE.name },
    })
  }
}

/** The addresses of a service's pods. Kubernetes' own controller refuses loopback addresses as endpoints. */
function endpoints({ metadata, spec }) {
  const isSelected = ({ namespace, labels }) =>
    namespace === metadata.namespace && Object.entries(spec.selector).every(([name, value]) => labels[name] === value)
  return [...pods.values()]
    .filter(({ manifest, isReady }) => isSelected(manifest.metadata) && (isReady || spec.publishNotReadyAddresses))
    .map(({ ip }) => ip)
}

/** Answers for the headless services. As in a closed network, every name outside the cluster gets SERVFAIL. */
function answer(query) {
  const labels = []
  let at = 12
  for (; query[at] > 0; at += query[at] + 1) labels.push(query.toString('latin1', at + 1, at + 1 + query[at]))
  const name = labels.join('.')
  const service = services.find(({ metadata }) => name === `${metadata.name}.${metadata.namespace}.${DOMAIN}`)
  const addresses = service?.spec.clusterIP === 'None' ? endpoints(service) : []
  const code = addresses.length > 0 ? RCODE.ok : name.endsWith(DOMAIN) ? RCODE.nxdomain : RCODE.servfail
  const isTypeA = query.readUInt16BE(at + 1) === 1
  const records = (isTypeA ? addresses : []).map((ip) => [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, ...ip.split('.')])
  const header = [query[0], query[1], 0x85, 0x80 | code, 0, 1, 0, records.length, 0, 0, 0, 0]
  return Buffer.from([...header, ...query.subarray(12, at + 5), ...records.flat()])
}

const dns = createSocket('udp4').bind(53, '127.0.0.1')
dns.on('message', (query, { port, address }) => dns.send(answer(query), port, address))

// Leads to the ready pods of every service named flockmq.
createTcpServer((client) => {
  const addresses = services.filter(({ metadata }) => metadata.name === 'flockmq').flatMap(endpoints)
  if (addresses.length === 0) return void client.destroy()
  const host = addresses[Math.floor(Math.random() * addresses.length)]
  pipeline(client, connect({ host, port: 1883 }), client, () => {})
}).listen(1883, '127.0.0.1')

// Serves /containerLogs/NAMESPACE/POD/CONTAINER to the API server.
createServer({ cert, key }, ({ url }, response) => {
  const file = logOf(...url.split('/').slice(2, 4))
  response.end(existsSync(file) ? readFileSync(file) : '')
}).listen(MACHINE.port, '127.0.0.1')

const addresses = [{ type: 'InternalIP', address: '127.0.0.1' }]
const daemonEndpoints = { kubeletEndpoint: { Port: MACHINE.port } }
await api('POST', 'nodes', { metadata: { name: MACHINE.name }, status: { addresses, daemonEndpoints } })
console.log('ready')
for (;;) {
  await sync().catch(({ message }) => console.error(message))
  await delay(POLL_MS)
}
