/**
 * Runs the pods of a rendered chart as local processes. Each pod gets a loopback address in place of 0.0.0.0, and a
 * directory in place of its mounts. A file stands in for the DNS records of the headless services.
 */
import { mkdirSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import type { CliProcess } from '../cli/run-cli.ts'
import { spawnShell } from '../cli/shell.ts'
import type { Document } from './examples.ts'

export interface Pod {
  name: string
  ip: string
  labels: Document
  /** Whether services without `publishNotReadyAddresses` list the pod. */
  isEndpoint: boolean
  start(): CliProcess
  /** Runs a command line in the container. */
  exec(line: string): CliProcess
  preStop(): CliProcess
}

/** Answers every DNS lookup of a process from the file in RECORDS. */
const RESOLVER = `
const dns = require('node:dns')
dns.promises.lookup = async (name, options) => {
  const records = JSON.parse(require('node:fs').readFileSync(process.env.RECORDS, 'utf8'))
  const found = (require('node:net').isIP(name) ? [name] : (records[name] ?? [])).map((address) => ({ address, family: 4 }))
  if (found.length === 0) throw Object.assign(new Error('getaddrinfo ENOTFOUND ' + name), { code: 'ENOTFOUND' })
  return options?.all ? found : found[0]
}
require('node:module').syncBuiltinESMExports()
`

export class Pods {
  readonly all: Pod[] = []
  readonly #documents: Map<string, Document>
  readonly #directory: string

  /** @param path a PATH with `flockmq` */
  constructor(documents: Map<string, Document>, directory: string, path: string) {
    this.#documents = documents
    this.#directory = directory
    writeFileSync(join(directory, 'resolver.cjs'), RESOLVER)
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
    const records = headless.map(({ metadata: { name } }) => [name, this.behind(name).map(({ ip }) => ip)])
    const file = join(this.#directory, 'records.json')
    writeFileSync(`${file}.new`, JSON.stringify(Object.fromEntries(records)))
    renameSync(`${file}.new`, file)
  }

  #create(name: string, { metadata, spec }: Document, path: string): Pod {
    const [container] = spec.containers
    const ip = `127.0.43.${this.all.length + 1}`
    const root = join(this.#directory, name)
    const local = (text: string) => text.replaceAll(/\/(etc|var\/lib)\/flockmq/g, root).replaceAll('0.0.0.0', ip)
    const secret = (key: string) => atob(this.#documents.get('Secret/flockmq').data[key])
    mkdirSync(join(root, 'secret'), { recursive: true })
    writeFileSync(join(root, 'secret/users.yml'), secret('users.yml'))
    writeFileSync(join(root, 'flockmq.yml'), local(this.#documents.get('ConfigMap/flockmq').data['flockmq.yml']))
    const env: Record<string, string> = {
      PATH: path,
      RECORDS: join(this.#directory, 'records.json'),
      NODE_OPTIONS: `--require ${JSON.stringify(join(this.#directory, 'resolver.cjs'))}`,
    }
    const fields: Record<string, string> = { 'metadata.name': name, 'status.podIP': ip }
    for (const { name: variable, value, valueFrom } of container.env) {
      env[variable] = local(value ?? fields[valueFrom.fieldRef?.fieldPath] ?? secret(valueFrom.secretKeyRef.key))
    }
    const exec = (line: string) => spawnShell(local(line), env)
    return {
      name,
      ip,
      labels: metadata.labels,
      isEndpoint: true,
      exec,
      start: () => exec(`exec flockmq ${container.args.join(' ')}`),
      preStop: () => exec(container.lifecycle.preStop.exec.command[2]),
    }
  }
}
