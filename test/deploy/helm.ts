import { execFile, spawnSync } from 'node:child_process'
import { dirname } from 'node:path'
import { promisify } from 'node:util'
import { manifests, writtenAs } from './examples.ts'

export const CHART = 'deploy/helm/flockmq'
export const hasHelm = spawnSync('helm', ['version']).status === 0

/** Runs helm without the user's Kubernetes configuration. `server` is the URL of a mock API server. */
export async function helm(args: readonly string[], values: object = {}, server?: string): Promise<string> {
  const kubeconfig = server && {
    clusters: [{ name: 'mock', cluster: { server } }],
    contexts: [{ name: 'mock', context: { cluster: 'mock' } }],
    'current-context': 'mock',
  }
  const file = writtenAs('kubeconfig', JSON.stringify({ apiVersion: 'v1', kind: 'Config', ...kubeconfig }))
  const env = { PATH: process.env.PATH, HOME: dirname(file), KUBECONFIG: file }
  const valuesFile = writtenAs('values.json', JSON.stringify(values))
  return (await promisify(execFile)('helm', [...args, '-f', valuesFile], { env })).stdout
}

export const render = async (values: object = {}, release = 'flockmq') =>
  manifests(await helm(['template', release, CHART], values))
