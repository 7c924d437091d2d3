/** Loads the example configurations in deploy/ for the tests. */
import { spawnSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { parse, parseAllDocuments } from 'yaml'
import { type Config, loadConfig } from '../../src/config/index.ts'

export const SECRETS = { FLOCKMQ_CLUSTER_SECRET: 'gossip', FLOCKMQ_API_TOKEN: 'token' }

export type Environment = Record<string, string>

// A parsed Compose or Kubernetes document, whose schema this project does not define.
// biome-ignore lint/suspicious/noExplicitAny: their schemas are not ours
export type Document = any

export const textOf = (path: string): string => readFileSync(join('deploy', path), 'utf8')

/** The section of the deployment pages under the given second-level heading. */
export function guideSection(heading: string): string {
  const pages = ['docs/operations/deployment.md', 'docs/operations/docker.md', 'docs/operations/kubernetes.md']
  const sections = pages.flatMap((page) => readFileSync(page, 'utf8').split(/^## /m))
  const section = sections.find((text) => text.startsWith(`${heading}\n`))
  if (section === undefined) throw new Error(`No deployment page has the section "${heading}"`)
  return section
}

export const yamlOf = (path: string): Document => parse(textOf(path), { merge: true })

/** The Kubernetes manifests, keyed by `kind/name`. */
export function manifests(text = textOf('kubernetes/tls/flockmq.yml')): Map<string, Document> {
  const documents = parseAllDocuments(text).map((document): Document => {
    if (document.errors.length > 0) throw document.errors[0]
    return document.toJS()
  })
  return new Map(documents.map((document) => [`${document.kind}/${document.metadata.name}`, document]))
}

/** Type-checks the manifests against the Kubernetes API types, and returns the compiler's errors. */
export function manifestErrors(documents: readonly Document[]): string {
  const lines = documents.map((document, i) => {
    const { apiVersion, kind } = document
    const group = apiVersion.includes('/') ? apiVersion.replace(/\..*\//, '/') : `core/${apiVersion}`
    const types = JSON.stringify(resolve('node_modules/kubernetes-types', group))
    return `export const document${i}: import(${types}).${kind} = ${JSON.stringify(document, null, 2)}`
  })
  writtenAs('manifests.ts', lines.join('\n'))
  const compilerOptions = { strict: true, noEmit: true, types: [], module: 'preserve' }
  const project = writtenAs('tsconfig.json', JSON.stringify({ compilerOptions, files: ['manifests.ts'] }))
  const tsc = ['node_modules/typescript/bin/tsc', '-p', project]
  const { stdout, stderr } = spawnSync(process.execPath, tsc, { encoding: 'utf8' })
  return stdout + stderr
}

let folder = ''

/** Writes a temporary file and returns its path. {@link removeWritten} deletes it. */
export function writtenAs(name: string, content: string): string {
  if (folder === '') folder = mkdtempSync(join(tmpdir(), 'flockmq-deploy-'))
  const file = join(folder, name)
  writeFileSync(file, content)
  return file
}

export function removeWritten(): void {
  if (folder !== '') rmSync(folder, { recursive: true, force: true })
  folder = ''
}

/** Writes the configuration from the Kubernetes ConfigMap to a temporary file and returns its path. */
export function kubernetesFile(all: Map<string, Document>): string {
  return writtenAs('kubernetes.yml', all.get('ConfigMap/flockmq').data['flockmq.yml'])
}

/** The environment of the StatefulSet's container. Values that Kubernetes would supply are taken from `filled`. */
export function podEnvironment(filled: Environment, all: Map<string, Document>): Environment {
  const container = all.get('StatefulSet/flockmq').spec.template.spec.containers[0]
  const entries = (container.env as Document[]).map(({ name, value, valueFrom }): [string, string] => {
    const source = valueFrom?.fieldRef?.fieldPath ?? valueFrom?.secretKeyRef?.key
    return [name, value ?? filled[source] ?? '']
  })
  return Object.fromEntries(entries)
}

/** Loads a broker configuration, and throws if it is invalid. */
export function configOf(file: string | null, environment: Environment): Config {
  const machine = { hostName: 'host', memoryBytes: 8 * 2 ** 30, cores: 4 }
  return loadConfig({ file, settings: [], environment, machine }).config
}

/** The number in a duration such as `20s`. */
export const seconds = (text: string): number => Number(/^(\d+)s$/.exec(text)?.[1])
