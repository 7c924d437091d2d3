/**
 * Runs the pods of a rendered chart as local processes. Each pod gets a loopback address in place of 0.0.0.0, and a
 * directory in place of its mounts. A file stands in for the DNS records of the headless services.
 */
import { mkdirSync, renameSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import type { CliProcess } from '../modules/cli/run-cli.ts'
import { spawnShell } from '../modules/cli/shell.ts'
import type { Document } from './examples.ts'

/** What Kubernetes gives a pod, where a test needs more than a loopback address. */
export interface Placement {
  /** The pod's addresses in a network namespace, and the command prefix that enters it. Its wildcard hosts stay as they are. */
  network?: { ips: readonly string[]; prefix: readonly string[] }
  /** A command prefix for a pod without `network`. */
  prefix?: readonly string[]
  /** The Kubernetes node. */
  machine?: string
  /** Labels that Kubernetes has added to the pod. */
  labels?: Record<string, string>
  /** An API server on 127.0.0.1. */
  apiServer?: { port: number; ca: string; token: string }
}

export interface Pod {
  name: string
  ip: string
  /** `ip`, and with dual stack the address of the other family. */
  ips: readonly string[]
  labels: Document
  /** Whether services without `publishNotReadyAddresses` list the pod. */
  isEndpoint: boolean
  start(): CliProcess
  /** Runs a command line in the container. */
  exec(line: string): CliProcess
  preStop(): CliProcess
}

const DOMAIN = 'default.svc.cluster.local'

/** Answers every DNS lookup of a process from the file in RECORDS. */
const RESOLVER = `
const dns = require('node:dns')
dns.promises.lookup = async (name, options) => {
  const records = JSON.parse(require('node:fs').readFileSync(process.env.RECORDS, 'utf8'))
  name = name.replace('.${DOMAIN}.', '')
  const found = (require('node:net').isIP(name) ? [name] : (records[name] ?? [])).map((address) => ({ address, family: address.includes(':') ? 6 : 4 }))
  if (found.length === 0) throw Object.assign(new Error('getaddrinfo ENOTFOUND ' + name), { code: 'ENOTFOUND' })
  return options?.all ? found : found[0]
}
require('node:module').syncBuiltinESMExports()
`

/** Returns the files that a pod gets from Secrets and ConfigMaps, by their paths in its container. */
export function mountedFiles({ containers, volumes }: Document, documents: Map<string, Document>): Map<string, string> {
  const files = new Map<string, string>()
  for (const { name, mountPath, subPath } of containers[0].volumeMounts) {
    const { secret, configMap } = volumes.find((volume: Document) => volume.name === name) ?? {}
    if (!secret && !configMap) continue
    const { data } = documents.get(secret ? `Secret/${secret.secretName}` : `ConfigMap/${configMap.name}`)
    for (const { key, path } of (secret ?? configMap).items ?? Object.keys(data).map((key) => ({ key, path: key }))) {
      const text = secret ? Buffer.from(data[key], 'base64').toString() : data[key]
      if (subPath === undefined) files.set(join(mountPath, path), text)
      else if (subPath === path) files.set(mountPath, text)
    }
  }
  return files
}

export class Pods {
  readonly all: Pod[] = []
  readonly #documents: Map<string, Document>
  readonly #directory: string
  readonly #place: (name: string, index: number) => Placement

  /** @param path a PATH with `flockmq` */
  constructor(
    documents: Map<string, Document>,
    directory: string,
    path: string,
    place: (name: string, index: number) => Placement = () => ({}),
  ) {
    this.#place = place
    this.#documents = documents
    this.#directory = directory
    writeFileSync(join(directory, 'resolver.cjs'), RESOLVER)
    writeFileSync(join(directory, 'resolv.conf'), `search ${DOMAIN} svc.cluster.local\n`)
    for (const { kind, metadata, spec } of documents.values()) {
      if (kind !== 'StatefulSet') continue
      for (let i = 0; i < spec.replicas; i++) this.all.push(this.#create(`${metadata.name}-${i}`, spec.template, path))
    }
    this.updateDns()
  }

  behind(service: string): Pod[] {
    const { selector, publishNotReadyAddresses } = this.#documents.get(`Service/${service}`).spec
    return this.all.filter(
      (pod) => isDeepStrictEqual(pod.labels, selector) && (publishNotReadyAddresses || pod.isEndpoint),
    )
  }

  updateDns(): void {
    const headless = [...this.#documents.values()].filter(({ spec }) => spec?.clusterIP === 'None')
    const records = headless.map(({ metadata: { name } }) => [name, this.behind(name).flatMap(({ ips }) => ips)])
    const file = join(this.#directory, 'records.json')
    writeFileSync(`${file}.new`, JSON.stringify(Object.fromEntries(records)))
    renameSync(`${file}.new`, file)
  }

  #create(name: string, { metadata, spec }: Document, path: string): Pod {
    const [container] = spec.containers
    const {
      network,
      prefix,
      machine = `machine-${this.all.length}`,
      labels,
      apiServer,
    } = this.#place(name, this.all.length)
    const ips = network?.ips ?? [`127.0.43.${this.all.length + 1}`]
    const ip = ips[0]!
    const root = join(this.#directory, name)
    const local = (text: string) =>
      text.replaceAll(/\/(etc|var\/lib)\/flockmq/g, root).replaceAll('0.0.0.0', network ? '0.0.0.0' : ip)
    const secret = ({ name, key }: Document) => atob(this.#documents.get(`Secret/${name}`).data[key])
    for (const [file, text] of mountedFiles(spec, this.#documents)) {
      mkdirSync(dirname(local(file)), { recursive: true })
      writeFileSync(local(file), file.endsWith('/flockmq.yml') ? local(text) : text, { mode: 0o640 })
    }
    // The root file system is read-only, so the temporary directory exists only if the pod mounts one.
    if (container.volumeMounts.some(({ mountPath }: Document) => mountPath === '/tmp')) {
      mkdirSync(join(root, 'tmp'), { recursive: true })
    }
    const credentials = container.volumeMounts.find(({ name }: Document) => name === 'flockmq-kubernetes')
    if (apiServer && credentials) {
      mkdirSync(local(credentials.mountPath), { recursive: true })
      writeFileSync(local(`${credentials.mountPath}/ca.crt`), apiServer.ca)
      writeFileSync(local(`${credentials.mountPath}/token`), apiServer.token)
    }
    const env: Record<string, string> = {
      PATH: path,
      // Always set, so that no pod finds the API server of a Kubernetes cluster that runs the tests.
      KUBERNETES_SERVICE_HOST: apiServer ? '127.0.0.1' : '',
      KUBERNETES_SERVICE_PORT: String(apiServer?.port ?? ''),
      TMPDIR: join(root, 'tmp'),
      RECORDS: join(this.#directory, 'records.json'),
      NODE_OPTIONS: `--require ${JSON.stringify(join(this.#directory, 'resolver.cjs'))}`,
    }
    const fields: Record<string, string> = { 'metadata.name': name, 'status.podIP': ip, 'spec.nodeName': machine }
    for (const [label, value] of Object.entries(labels ?? {})) fields[`metadata.labels['${label}']`] = value
    for (const { configMapRef } of container.envFrom ?? []) {
      const { data } = this.#documents.get(`ConfigMap/${configMapRef.name}`)
      for (const [variable, value] of Object.entries<string>(data)) env[variable] = local(value)
    }
    for (const { name: variable, value, valueFrom } of container.env) {
      const field = valueFrom?.fieldRef && (fields[valueFrom.fieldRef.fieldPath] ?? '')
      env[variable] = local(value ?? field ?? secret(valueFrom.secretKeyRef))
    }
    const resolvConf = join(this.#directory, 'resolv.conf')
    const exec = (line: string) => spawnShell(local(line), env, network?.prefix ?? prefix)
    return {
      name,
      ip,
      ips,
      labels: metadata.labels,
      isEndpoint: true,
      exec,
      start: () => exec(`exec flockmq ${container.args.join(' ')}`),
      preStop: () => exec(container.lifecycle.preStop.exec.command[2].replace('/etc/resolv.conf', resolvConf)),
    }
  }
}
